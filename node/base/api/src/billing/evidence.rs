//! Renders signed receipts, and verifies a rendered one without a node. Both use one function, so that every figure of
//! a verified receipt is a signed one.

use super::{DisputeView, FreeTimeView, MeasureView, MeteredView, ReceiptSide, ReceiptState, ReceiptView};
use crate::time::rfc3339;
use consensus_base::codec;
use consensus_billing::allocation::Subject;
use consensus_billing::money::MICRO_MAX;
use consensus_billing::proof::Hash;
use consensus_billing::rating::{FreeReason, Terms, Usage};
use consensus_billing::receipt::{Objection, Receipt, SignedReceipt, VerifyError};
use consensus_billing::rental::{MACHINE_COUNTER, RENTAL, VOLUME, VOLUME_COUNTER, is_rented_machine, kind_of};
use consensus_billing::run::Receipts;
use cpi::ids::{Epoch, Fence, MemberId};
use cpi::resource::GIB;
use cpi::run::RunId;
use data_encoding::BASE64;
use serde_json::{Value, json};

const VERSION: u8 = 1;
const EVIDENCE_BYTES_MAX: usize = 64 << 10;

/// A receipt's id: `TASK-FENCE`. For a machine, reservation or volume, that word replaces the fence's counter.
pub fn receipt_id(run: RunId) -> String {
    match Subject::of(run) {
        Subject::Task => format!("{}-{}", run.task, run.fence),
        _ if is_rented_machine(run) => {
            format!("{}-{RENTAL}.{}.{}", run.task, run.fence.epoch.member, run.fence.attempt)
        }
        _ => format!("{}-{}.{}.{}", run.task, kind_of(run), run.fence.epoch.member, run.fence.attempt),
    }
}

/// The inverse of [`receipt_id`].
pub fn parse_receipt_id(text: &str) -> Option<RunId> {
    let (task, fence) = text.split_once('-')?;
    let (counter, rest) = fence.split_once('.')?;
    let (member, attempt) = rest.split_once('.')?;
    let subject = [Subject::Machine, Subject::Reservation].into_iter().find(|subject| subject.name() == counter);
    let other = || match counter {
        VOLUME => Some(VOLUME_COUNTER),
        RENTAL => Some(MACHINE_COUNTER),
        _ => counter.parse().ok(),
    };
    let counter = subject.map_or_else(other, Subject::counter)?;
    let epoch = Epoch { counter, member: member.parse().ok()? };
    Some(RunId { task: task.parse().ok()?, fence: Fence { epoch, attempt: attempt.parse().ok()? } })
}

/// The parties of a [`ReceiptView`] as this region knows them. No signature covers these fields.
#[derive(Debug, Clone)]
pub struct Parties {
    /// This region's part.
    pub side: ReceiptSide,
    /// The buyer's project.
    pub project: Option<String>,
    /// The buyer's region name.
    pub buyer: String,
    /// The provider's region name.
    pub provider: String,
}

/// Why a receipt does not verify.
#[derive(Debug, thiserror::Error)]
pub enum EvidenceError {
    /// There is nothing to verify.
    #[error("it has no signatures: it is from a list, or no receipt has been issued for the run")]
    Unsigned,
    /// The field is damaged.
    #[error("`evidence` is not a signed receipt")]
    Malformed,
    /// A signature is not valid.
    #[error(transparent)]
    Signature(#[from] VerifyError),
    /// A field was changed.
    #[error("`{0}` differs from what was signed")]
    Altered(String),
}

impl ReceiptState {
    /// The state of the latest of `receipts`, if there is one.
    pub fn of(receipts: &Receipts) -> Option<Self> {
        let latest = receipts.latest()?;
        Some(match (latest.receipt.is_closing(), latest.is_agreed()) {
            _ if receipts.is_disputed() => Self::Disputed,
            (false, _) => Self::Interim,
            (true, false) => Self::Unconfirmed,
            (true, true) => Self::Confirmed,
        })
    }
}

impl ReceiptView {
    /// Renders a region's own record of a run. `members` are the buyer and the provider.
    pub fn of_record(run: RunId, parties: Parties, members: [MemberId; 2], terms: &Terms, usage: &Usage) -> Self {
        let free =
            |(reason, duration_ms): (FreeReason, u64)| FreeTimeView { reason: reason.name().to_owned(), duration_ms };
        Self {
            id: receipt_id(run),
            kind: kind_of(run).to_owned(),
            task: run.task.to_string(),
            resource: (Subject::of(run) != Subject::Task).then(|| terms.lease.to_string()),
            side: parties.side,
            state: ReceiptState::Running,
            project: parties.project,
            buyer: parties.buyer,
            buyer_member: members[0].to_string(),
            provider: parties.provider,
            provider_member: members[1].to_string(),
            pool: terms.pool.to_string(),
            class: terms.class.to_string(),
            price_hour_micro: terms.price_hour_micro,
            billed_ms: usage.billed_ms(),
            amount_micro: terms.rate(usage).map_or(MICRO_MAX, |amount| amount.micro()),
            agreed_micro: 0,
            currency: terms.currency.to_string(),
            free: usage.free().map(free).collect(),
            metered: None,
            measure: None,
            correction: None,
            dispute: None,
            evidence: None,
            charging: None,
        }
    }

    /// Renders the latest of `receipts`, if there is one.
    pub fn of_receipts(receipts: &Receipts, parties: Parties) -> Option<Self> {
        let latest = receipts.latest()?;
        let receipt = &latest.receipt;
        Some(Self {
            state: ReceiptState::of(receipts)?,
            amount_micro: receipt.amount.micro(),
            agreed_micro: receipts.agreed().map_or(0, |agreed| agreed.amount.micro()),
            currency: receipt.amount.currency().to_string(),
            metered: Some(metered(receipt)),
            measure: MeasureView::of(receipt),
            correction: receipt.kind.note().map(str::to_owned),
            dispute: receipts.is_disputed().then(|| dispute(latest.objection.as_deref())),
            ..Self::of_record(receipt.run, parties, [receipt.buyer, receipt.provider], &receipt.terms, &receipt.usage)
        })
    }

    /// Attaches the signatures, if there are any.
    pub fn attach(&mut self, federation: &Hash, receipts: &Receipts) {
        let encode = |_| codec::encode(VERSION, &(federation, receipts)).expect("receipts have only plain fields");
        self.evidence = receipts.latest().map(encode).map(|bytes| BASE64.encode(&bytes));
    }

    /// Checks the signatures, and that the other fields except `charging` show what was signed. Returns the signed
    /// receipts, the latest last. The caller must check who owns their keys.
    pub fn verify(&self) -> Result<Vec<SignedReceipt>, EvidenceError> {
        let text = self.evidence.as_ref().ok_or(EvidenceError::Unsigned)?;
        let bytes = BASE64.decode(text.as_bytes()).map_err(|_| EvidenceError::Malformed)?;
        let (federation, receipts): (Hash, Receipts) =
            codec::decode(VERSION, &bytes, EVIDENCE_BYTES_MAX).map_err(|_| EvidenceError::Malformed)?;
        let signed: Vec<SignedReceipt> = receipts.agreed.iter().chain(&receipts.open).cloned().collect();
        signed.iter().try_for_each(|receipt| receipt.verify(&federation))?;
        let subject = |signed: &SignedReceipt| (signed.receipt.run, signed.receipt.buyer, signed.receipt.provider);
        if receipts.agreed.as_ref().is_some_and(|agreed| !agreed.is_agreed())
            || signed.first().map(subject) != signed.last().map(subject)
        {
            return Err(EvidenceError::Malformed);
        }
        let Self { side, project, buyer, provider, evidence, charging, .. } = self.clone();
        let expected = Self::of_receipts(&receipts, Parties { side, project, buyer, provider });
        let expected = json!(Self { evidence, charging, ..expected.ok_or(EvidenceError::Malformed)? });
        match first_difference(&expected, &json!(self)) {
            Some(name) => Err(EvidenceError::Altered(name)),
            None => Ok(signed),
        }
    }
}

/// The first field in which two objects differ.
pub(super) fn first_difference(expected: &Value, found: &Value) -> Option<String> {
    let mut names = [expected, found].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
    names.find(|name| expected[name.as_str()] != found[name.as_str()]).cloned()
}

fn metered(receipt: &Receipt) -> MeteredView {
    let Receipt { usage, quantity, .. } = receipt;
    let storage_bytes = quantity.storage_bytes.saturating_add(usage.volume_bytes);
    let time = |amount: u64, unit: u64| {
        u64::try_from(u128::from(amount) * u128::from(usage.running_ms) / u128::from(unit)).unwrap_or(u64::MAX)
    };
    MeteredView {
        until: rfc3339(receipt.until),
        running_ms: usage.running_ms,
        cpu_milli: quantity.cpu_milli,
        memory_bytes: quantity.memory_bytes,
        chip_milli: quantity.chip_milli,
        storage_bytes,
        core_ms: time(quantity.cpu_milli, 1000),
        memory_gib_ms: time(quantity.memory_bytes, GIB),
        chip_ms: time(quantity.chip_milli, 1000),
        storage_gib_ms: time(storage_bytes, GIB),
        cpu_ms: usage.cpu_ms,
        memory_peak_bytes: usage.memory_peak_bytes,
        result_bytes: usage.result_bytes,
        egress_bytes: usage.egress_bytes,
    }
}

fn dispute(objection: Option<&Objection>) -> DisputeView {
    let award = objection.and_then(|objection| objection.award.as_ref());
    let ending = objection.and_then(|objection| objection.ending);
    DisputeView {
        ground: objection.map_or("unanswered", |objection| objection.ground.name()).to_owned(),
        price_hour_micro: award.map(|award| award.terms.price_hour_micro),
        currency: award.map(|award| award.terms.currency.to_string()),
        awarded_at: award.map(|award| rfc3339(award.at)),
        ended_at: ending.map(|ending| rfc3339(ending.at)),
        reported_ms: ending.and_then(|ending| ending.wall_ms),
    }
}
