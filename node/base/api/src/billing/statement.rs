//! Monthly statements. One function renders a signed statement and verifies a rendered one, so that every figure of a
//! verified statement is a signed one.

use super::ReceiptSide;
use super::evidence::first_difference;
use crate::time::rfc3339;
use consensus_base::codec;
use consensus_billing::period::{Period, Sums};
use consensus_billing::proof::Hash;
use consensus_billing::receipt::MESSAGE_BYTES_MAX;
use consensus_billing::statement::{Invoice, Line, Party, Response, SignedStatement, Summary};
use cpi::ids::MemberId;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use utoipa::ToSchema;

const VERSION: u8 = 1;

/// Names a statement, as in `m2-m1-202601`. An invoice's number adds the currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatementId {
    /// The region that is paid.
    pub provider: MemberId,
    /// The region that pays.
    pub buyer: MemberId,
    /// The month.
    pub period: Period,
}

impl StatementId {
    /// Reads the id at the start of `text`, and returns it with the currency that follows it in an invoice's number.
    pub fn parse(text: &str) -> Option<(Self, Option<&str>)> {
        let mut parts = text.splitn(4, '-');
        let (provider, buyer) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let (year, month) = parts.next()?.split_at_checked(4)?;
        Some((Self { provider, buyer, period: format!("{year}-{month}").parse().ok()? }, parts.next()))
    }
}

impl std::fmt::Display for StatementId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (year, month) = self.period.year_month();
        write!(f, "{}-{}-{year}{month:02}", self.provider, self.buyer)
    }
}

/// How far the parties have got with a month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StatementState {
    /// Both have signed, and the invoices are issued.
    Agreed,
    /// The provider has not closed the month. The figures are this region's own, without rebates and tax.
    Open,
    /// The provider has signed, and the buyer has not responded.
    Proposed,
    /// The buyer has refused to sign.
    Disputed,
}

/// One provider's charges to one buyer for one month.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatementView {
    /// Provider, buyer and month. The same at both parties.
    #[schema(example = "m2-m1-202601")]
    pub id: String,
    /// The month, such as `2026-01`.
    pub period: String,
    /// This region's part.
    pub side: ReceiptSide,
    /// How far the parties have got.
    pub state: StatementState,
    /// The region that is paid, such as `dalian`.
    pub provider: String,
    /// Its member id, such as `m2`.
    pub provider_member: String,
    /// The region that pays, such as `beijing`.
    pub buyer: String,
    /// Its member id, such as `m1`.
    pub buyer_member: String,
    /// One for each currency.
    pub totals: Vec<StatementTotal>,
    /// The charges. Lists omit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<StatementLine>,
    /// Absent while the month is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<StatementTerms>,
    /// The buyer's refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dispute: Option<StatementDispute>,
    /// The signed statement in Base64, for `causeway statement verify`. Lists omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<String>,
}

/// The sums of a statement in one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatementTotal {
    /// ISO 4217 currency code.
    pub currency: String,
    /// The sum of the lines.
    pub usage_micro: i64,
    /// The sum of their rebates.
    pub rebate_micro: i64,
    /// The tax on the usage less the rebates.
    pub tax_micro: i64,
    /// Usage less rebates, plus tax.
    pub total_micro: i64,
}

/// The runs of one pool and class. A figure is negative if it revises an earlier month.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatementLine {
    /// The provider's pool; empty if lines were merged.
    pub pool: String,
    /// The server class; empty if lines were merged.
    pub class: String,
    /// The number of runs.
    pub runs: i64,
    /// The time that is charged.
    pub billed_ms: i64,
    /// The time that is not charged, by the reasons of a receipt.
    pub free_ms: BTreeMap<String, i64>,
    /// The amount before the rebate.
    pub amount_micro: i64,
    /// The volume rebate.
    pub rebate_micro: i64,
    /// ISO 4217 currency code.
    pub currency: String,
}

/// The dates, tax rate and parties of a statement and its invoices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatementTerms {
    /// The provider's time zone, such as `Asia/Shanghai`.
    pub time_zone: String,
    /// The month's first instant there, in RFC 3339.
    pub from: String,
    /// The first instant after the month, in RFC 3339.
    pub until: String,
    /// When the provider signed.
    pub issued_at: String,
    /// When payment is due.
    pub due_at: String,
    /// The tax rate, in parts per million.
    pub tax_ppm: u32,
    /// The provider's details.
    pub issuer: PartyView,
    /// The buyer's details, once it has countersigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<PartyView>,
}

/// A party as it describes itself. Any detail may be empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct PartyView {
    /// Its legal name.
    #[schema(example = "Dalian Computing Centre")]
    pub name: String,
    /// Its tax number, such as `91210231MA00CP027A`.
    pub tax_id: String,
    /// Its postal address.
    pub address: String,
    /// The account that it is paid into.
    pub bank_account: String,
}

/// A buyer's signed refusal of a statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatementDispute {
    /// `totals`, `tax` or `period`.
    pub ground: String,
    /// The buyer's own figures. Lists omit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<StatementLine>,
}

/// The month to close.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClosePeriod {
    /// The month, such as `2026-01`. Earlier months are closed too.
    pub period: String,
}

/// The buyer's consent to a disputed statement.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StatementApproval {
    /// The `issued_at` of the statement that was reviewed. The provider may have replaced it since.
    pub issued_at: String,
}

/// Why a statement does not verify.
#[derive(Debug, thiserror::Error)]
pub enum StatementError {
    /// There is nothing to verify.
    #[error("it has no signatures: it is from a list, or the month is still open")]
    Unsigned,
    /// The field is damaged.
    #[error("`evidence` is not a signed statement")]
    Malformed,
    /// A signature is not valid.
    #[error("a signature does not match the statement")]
    Signature,
    /// A field was changed.
    #[error("`{0}` differs from what was signed")]
    Altered(String),
}

/// Limits a sum to what JSON readers hold. The figures of a statement are within that range.
pub fn saturate(sum: i128) -> i64 {
    sum.clamp((-i64::MAX).into(), i64::MAX.into()) as i64
}

/// The free time of `sums`, by reason.
pub fn free_time(sums: &Sums) -> BTreeMap<String, i64> {
    sums.free().map(|(reason, ms)| (reason.name().to_owned(), saturate(ms))).collect()
}

fn lines(summary: &Summary) -> Vec<StatementLine> {
    let line = |Line { item, sums, rebate_micro, .. }: &Line| StatementLine {
        pool: item.pool.to_string(),
        class: item.class.to_string(),
        runs: saturate(sums.runs),
        billed_ms: saturate(sums.billed_ms),
        free_ms: free_time(sums),
        amount_micro: saturate(sums.amount_micro),
        rebate_micro: saturate((*rebate_micro).into()),
        currency: item.currency.to_string(),
    };
    summary.lines.iter().map(line).collect()
}

fn party(party: &Party) -> PartyView {
    let Party { name, tax_id, address, bank_account } = party.clone();
    PartyView { name, tax_id, address, bank_account }
}

fn total(invoice: &Invoice) -> StatementTotal {
    StatementTotal {
        currency: invoice.currency.to_string(),
        usage_micro: saturate(invoice.usage_micro),
        rebate_micro: saturate(invoice.rebate_micro),
        tax_micro: saturate(invoice.tax_micro),
        total_micro: saturate(invoice.total_micro),
    }
}

impl StatementView {
    /// Renders a region's own totals of an open month. `regions` are the names of the provider and the buyer.
    pub fn of_summary(id: StatementId, side: ReceiptSide, regions: [String; 2], summary: &Summary) -> Self {
        let mut sums: BTreeMap<String, i128> = BTreeMap::new();
        for line in &summary.lines {
            *sums.entry(line.item.currency.to_string()).or_default() += line.sums.amount_micro;
        }
        let total = |(currency, sum)| {
            let usage_micro = saturate(sum);
            StatementTotal { currency, usage_micro, rebate_micro: 0, tax_micro: 0, total_micro: usage_micro }
        };
        let [provider, buyer] = regions;
        Self {
            id: id.to_string(),
            period: id.period.to_string(),
            side,
            state: StatementState::Open,
            provider,
            provider_member: id.provider.to_string(),
            buyer,
            buyer_member: id.buyer.to_string(),
            totals: sums.into_iter().map(total).collect(),
            lines: lines(summary),
            terms: None,
            dispute: None,
            evidence: None,
        }
    }

    /// Renders a signed statement. No signature covers `side` and `regions`.
    pub fn of_signed(signed: &SignedStatement, side: ReceiptSide, regions: [String; 2]) -> Self {
        let statement = &signed.statement;
        let (state, recipient, dispute) = match &signed.response {
            None => (StatementState::Proposed, None, None),
            Some((Response::Accept(buyer), _)) => (StatementState::Agreed, Some(party(buyer)), None),
            Some((Response::Refuse(ground, own), _)) => {
                let dispute = StatementDispute { ground: ground.name().to_owned(), lines: lines(own) };
                (StatementState::Disputed, None, Some(dispute))
            }
        };
        let terms = Some(StatementTerms {
            time_zone: statement.time_zone.to_string(),
            from: rfc3339(statement.from),
            until: rfc3339(statement.until),
            issued_at: rfc3339(statement.issued_at),
            due_at: rfc3339(statement.due_at),
            tax_ppm: statement.tax_ppm,
            issuer: party(&statement.issuer),
            recipient,
        });
        let id = StatementId { provider: statement.provider, buyer: statement.buyer, period: statement.period };
        let totals = statement.invoices().iter().map(total).collect();
        Self { state, totals, terms, dispute, ..Self::of_summary(id, side, regions, &statement.summary) }
    }

    /// Attaches the signatures.
    pub fn attach(&mut self, federation: &Hash, signed: &SignedStatement) {
        let bytes = codec::encode(VERSION, &(federation, signed)).expect("a statement has only plain fields");
        self.evidence = Some(BASE64.encode(&bytes));
    }

    /// Checks the signatures, and that the other fields show what was signed. The caller must check who owns the keys.
    pub fn verify(&self) -> Result<SignedStatement, StatementError> {
        let text = self.evidence.as_ref().ok_or(StatementError::Unsigned)?;
        let bytes = BASE64.decode(text.as_bytes()).map_err(|_| StatementError::Malformed)?;
        let (federation, signed): (Hash, SignedStatement) =
            codec::decode(VERSION, &bytes, MESSAGE_BYTES_MAX).map_err(|_| StatementError::Malformed)?;
        if !signed.verify(&federation) {
            return Err(StatementError::Signature);
        }
        let expected = Self::of_signed(&signed, self.side, [self.provider.clone(), self.buyer.clone()]);
        match first_difference(&json!(Self { evidence: self.evidence.clone(), ..expected }), &json!(self)) {
            Some(name) => Err(StatementError::Altered(name)),
            None => Ok(signed),
        }
    }
}
