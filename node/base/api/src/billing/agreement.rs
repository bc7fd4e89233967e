//! A provider's signed offer, acceptance and outcome of one run. One function renders and verifies them, so that every
//! figure shown is a signed one.

use super::charging::ChargingTermsView;
use super::evidence::{first_difference, receipt_id};
use consensus_base::codec;
use consensus_core::negotiation::{Message, OpenFrameError, SignedStatement};
use data_encoding::{BASE64, HEXLOWER};
use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::ToSchema;

const VERSION: u8 = 1;

/// What a provider signed about one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgreementView {
    /// The offer if there was one, the acceptance, and the outcome once it has arrived.
    pub items: Vec<SignedStepView>,
}

/// One signed statement of a provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedStepView {
    /// The id of the run's receipt.
    pub id: String,
    /// `offer`, `acceptance` or `outcome`.
    pub kind: String,
    /// The member that it is addressed to.
    pub holder_member: String,
    /// The pool.
    pub pool: Option<String>,
    /// The server class.
    pub class: Option<String>,
    /// Thousandths of cores.
    pub cpu_milli: Option<u64>,
    /// Memory.
    pub memory_bytes: Option<u64>,
    /// Thousandths of chips.
    pub chip_milli: Option<u64>,
    /// Price per hour, in millionths.
    pub price_hour_micro: Option<u64>,
    /// ISO 4217.
    pub currency: Option<String>,
    /// The terms by which the run is charged. Without them, an interrupted run is free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub charging: Option<ChargingTermsView>,
    /// The terms on which the run may be preempted. Without them, its capacity is guaranteed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spot: Option<crate::spot::SpotView>,
    /// The time until the start that an offer promised.
    pub start_in_ms: Option<u64>,
    /// The running time that an outcome reports.
    pub wall_ms: Option<u64>,
    /// `succeeded`, or the reason code of an outcome.
    pub result: Option<String>,
    /// The federation's id, in hexadecimal.
    pub federation: String,
    /// The key that signed, in hexadecimal.
    pub provider_key: String,
    /// The signed bytes and their signature in Base64, for `causeway receipt verify`.
    pub evidence: String,
}

/// Why an agreement does not verify.
#[derive(Debug, thiserror::Error)]
pub enum AgreementError {
    /// The evidence is missing or damaged.
    #[error("it does not hold the signed offer, acceptance or outcome of one run")]
    Malformed,
    /// A signature is not valid.
    #[error("the provider's signature does not match")]
    Signature(#[from] OpenFrameError),
    /// A field was changed.
    #[error("`{0}` differs from what was signed")]
    Altered(String),
}

impl SignedStepView {
    /// The `kind` of an outcome.
    pub const OUTCOME: &str = "outcome";

    fn of(signed: &SignedStatement) -> Result<Self, AgreementError> {
        let (message, envelope) = signed.verify()?;
        let (run, holder) = message.attempt().zip(message.addressee()).ok_or(AgreementError::Malformed)?;
        let base = Self {
            id: receipt_id(run),
            holder_member: holder.to_string(),
            federation: HEXLOWER.encode(&envelope.federation.id),
            provider_key: HEXLOWER.encode(&envelope.key),
            evidence: BASE64.encode(&codec::encode(VERSION, signed).expect("a statement is plain bytes")),
            ..Self::default()
        };
        let (kind, target, quantity, price, currency, start_in_ms) = match message {
            Message::Offer(it) => {
                ("offer", it.target, it.quantity, it.price_hour_micro, it.currency, Some(it.start_in_ms))
            }
            Message::Accepted(it) => ("acceptance", it.target, it.quantity, it.price_hour_micro, it.currency, None),
            Message::Ended(it) => {
                let result = Some(it.outcome.reason.map_or("succeeded", |reason| reason.code.code()).to_owned());
                return Ok(Self { kind: Self::OUTCOME.to_owned(), wall_ms: Some(it.outcome.wall_ms), result, ..base });
            }
            _ => return Err(AgreementError::Malformed),
        };
        Ok(Self {
            kind: kind.to_owned(),
            pool: Some(target.pool.into()),
            class: Some(target.class.into()),
            cpu_milli: Some(quantity.cpu_milli),
            memory_bytes: Some(quantity.memory_bytes),
            chip_milli: Some(quantity.chip_milli),
            price_hour_micro: Some(price),
            currency: Some(currency.into()),
            charging: signed.charging_terms().map(|terms| ChargingTermsView::of(&terms, price)),
            spot: signed.spot_terms().map(Into::into),
            start_in_ms,
            ..base
        })
    }
}

impl AgreementView {
    /// Verifies and renders a run's statements.
    pub fn of(statements: &[SignedStatement]) -> Result<Self, AgreementError> {
        Ok(Self { items: statements.iter().map(SignedStepView::of).collect::<Result<_, _>>()? })
    }

    /// Checks the signatures, and that the other fields show what was signed. The caller must check who owns the keys.
    pub fn verify(&self) -> Result<(), AgreementError> {
        let first = self.items.first().ok_or(AgreementError::Malformed)?;
        for item in &self.items {
            let bytes = BASE64.decode(item.evidence.as_bytes()).map_err(|_| AgreementError::Malformed)?;
            let signed =
                codec::decode(VERSION, &bytes, codec::FRAME_BYTES_MAX).map_err(|_| AgreementError::Malformed)?;
            if let Some(name) = first_difference(&json!(SignedStepView::of(&signed)?), &json!(item)) {
                return Err(AgreementError::Altered(name));
            }
            if (&item.id, &item.federation) != (&first.id, &first.federation) {
                return Err(AgreementError::Malformed);
            }
        }
        Ok(())
    }
}
