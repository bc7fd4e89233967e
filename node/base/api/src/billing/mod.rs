//! Receipts, costs and the ledger. Amounts are integer millionths of their currency.

pub mod agreement;
pub mod budgets;
pub mod charging;
pub mod credit_notes;
mod evidence;
pub mod invoice;
mod measure;
pub mod payment;
pub mod prepaid;
pub mod statement;
pub mod tariffs;

pub use evidence::{EvidenceError, Parties, parse_receipt_id, receipt_id};
pub use measure::{FiguresView, MeasureView};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How far the parties have got with a run's receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReceiptState {
    /// Both have signed the amount for the whole run.
    Confirmed,
    /// The latest receipt is an interim one.
    Interim,
    /// The run is open and has no receipt yet.
    Running,
    /// The run has ended, but the other party has not signed.
    Unconfirmed,
    /// The buyer objects, or has not responded in time.
    Disputed,
}

impl ReceiptState {
    /// The name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Confirmed => "confirmed",
            Self::Interim => "interim",
            Self::Running => "running",
            Self::Unconfirmed => "unconfirmed",
            Self::Disputed => "disputed",
        }
    }
}

/// This region's part in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReceiptSide {
    /// It pays.
    Buyer,
    /// It ran the task.
    Provider,
}

/// The charge for one run: its latest receipt or, without one, this region's own record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReceiptView {
    /// The task and the fence of the run. The same at both parties.
    pub id: String,
    /// `task`, `machine` or `reservation`.
    pub kind: String,
    /// The task. All periods of a machine or reservation share an id that no task has.
    pub task: String,
    /// The machine or reservation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// This region's part.
    pub side: ReceiptSide,
    /// How far the parties have got.
    pub state: ReceiptState,
    /// The project that is charged. Only the buyer knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The region that pays, such as `beijing`.
    pub buyer: String,
    /// Its member id, such as `m1`.
    pub buyer_member: String,
    /// The region that ran the task, such as `dalian`.
    pub provider: String,
    /// Its member id, such as `m2`.
    pub provider_member: String,
    /// The provider's pool.
    pub pool: String,
    /// The server class.
    pub class: String,
    /// The highest price of the lease per hour.
    pub price_hour_micro: u64,
    /// The time that is charged.
    pub billed_ms: u64,
    /// The total for the run so far.
    pub amount_micro: u64,
    /// The total that both have signed, which is what the ledger holds.
    pub agreed_micro: u64,
    /// ISO 4217 currency code; XXX if the pool has no prices.
    pub currency: String,
    /// The time that is not charged, and why.
    pub free: Vec<FreeTimeView>,
    /// What the provider metered. Absent without a receipt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metered: Option<MeteredView>,
    /// The usage in the unit of its compute class. Absent without a receipt, or if the provider did not know its servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measure: Option<MeasureView>,
    /// The provider's reason, if the receipt is a correction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub correction: Option<String>,
    /// The open dispute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dispute: Option<DisputeView>,
    /// The signed receipts in Base64, for `causeway receipt verify`. Lists omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<String>,
    /// How the charging rule applied, from this region's own record; the signatures do not cover it. Absent in lists,
    /// and without charging terms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub charging: Option<charging::ChargingView>,
}

/// Time that is not charged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FreeTimeView {
    /// `staging`, `frozen`, `unmetered`, `superseded` or `provider_fault`.
    pub reason: String,
    /// Its length.
    pub duration_ms: u64,
}

/// The provider's meter. The allocated capacity was held for the running time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeteredView {
    /// The end of the time covered, in RFC 3339.
    pub until: String,
    /// Time in which the program ran.
    pub running_ms: u64,
    /// Allocated thousandths of cores.
    pub cpu_milli: u64,
    /// Allocated memory.
    pub memory_bytes: u64,
    /// Allocated thousandths of chips.
    pub chip_milli: u64,
    /// Allocated storage, including volumes.
    pub storage_bytes: u64,
    /// Allocated cores times the running time.
    pub core_ms: u64,
    /// Allocated GiB of memory times the running time.
    pub memory_gib_ms: u64,
    /// Allocated chips times the running time.
    pub chip_ms: u64,
    /// Allocated GiB of storage times the running time.
    pub storage_gib_ms: u64,
    /// Processor time used; 0 before the end.
    pub cpu_ms: u64,
    /// Peak memory use; 0 before the end.
    pub memory_peak_bytes: u64,
    /// Size of the outputs and logs; 0 before the end.
    pub result_bytes: u64,
    /// Bytes of outputs and logs that the provider sent to other regions; 0 for a run in the buyer's own region.
    pub egress_bytes: u64,
}

/// A dispute, with the buyer's signed record of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DisputeView {
    /// `terms`, `amount`, `time`, `run_lost`, `unknown_run`, `needs_approval`, `period` or `unanswered`.
    pub ground: String,
    /// The price per hour of the award.
    pub price_hour_micro: Option<u64>,
    /// The currency of the award.
    pub currency: Option<String>,
    /// When the buyer awarded the run.
    pub awarded_at: Option<String>,
    /// When it recorded the end.
    pub ended_at: Option<String>,
    /// The elapsed time that the provider reported with the result.
    pub reported_ms: Option<u64>,
}

/// An amount for a disputed or wrong receipt.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Correction {
    /// The new total for the run.
    pub amount_micro: u64,
    /// The currency of the run's price.
    pub currency: String,
    /// The reason, 1 to 400 bytes. Both parties sign it.
    pub note: String,
}

/// The buyer's consent to a disputed amount.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReceiptApproval {
    /// The total that the provider claims.
    pub amount_micro: u64,
    /// Its currency.
    pub currency: String,
}

/// What a task has cost so far, over all its runs.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TaskCostView {
    /// One total for each currency. Empty before the first run, and at other regions than the task's origin.
    pub totals: Vec<CostView>,
}

/// A total in one currency.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CostView {
    /// The agreed amounts of confirmed runs, and this region's own estimate for the others.
    pub amount_micro: i64,
    /// The part that both parties have signed.
    pub agreed_micro: i64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The state of the least settled run.
    pub state: ReceiptState,
}

/// The totals of one account in one currency.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BalanceView {
    /// The account, such as `project:default`.
    pub account: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The sum of its debits.
    #[schema(value_type = i64)]
    pub debits_micro: i128,
    /// The sum of its credits.
    #[schema(value_type = i64)]
    pub credits_micro: i128,
    /// Debits minus credits.
    #[schema(value_type = i64)]
    pub balance_micro: i128,
}

/// One entry of the ledger.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LedgerEntryView {
    /// Counts this region's entries from 1, without gaps.
    pub number: u64,
    /// When it was written.
    pub written_at: String,
    /// The time that it belongs to: that of its receipt, statement or payment, if it has one.
    pub effective_at: String,
    /// What caused it: the id of a run's receipt, `statement:MONTH` or `payment:REFERENCE`.
    pub source: String,
    /// The account that is debited, such as `project:default`.
    pub debit: String,
    /// The account that is credited, such as `partner:dalian`.
    pub credit: String,
    /// The amount; always positive.
    pub amount_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The day of `effective_at` in the time zone of billing, such as `2026-01-31`. If the provider's month ends at
    /// another hour, it is the nearest day of the month that the provider charges.
    #[serde(default)]
    pub date: String,
}
