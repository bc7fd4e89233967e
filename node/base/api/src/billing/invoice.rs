//! Invoices, and the charges that they sum.

use super::ReceiptSide;
use super::statement::{StatementLine, StatementTerms, StatementTotal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Whether an invoice is still to be paid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InvoiceState {
    /// Some of it is unpaid.
    Open,
    /// Some of it is unpaid after its due date.
    Overdue,
    /// Payments and invoices in the opposite direction cover it, apart from a remainder that is too small to pay.
    Settled,
    /// Its total is negative, and reduces what the buyer owes.
    CreditNote,
    /// It is for runs in the buyer's own pools, and is not paid.
    Internal,
}

/// The part of an agreed statement that is in one currency.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct InvoiceView {
    /// Provider, buyer, month and currency. The same at both parties.
    #[schema(example = "m2-m1-202601-CNY")]
    pub number: String,
    /// The id of its statement.
    #[schema(example = "m2-m1-202601")]
    pub statement: String,
    /// The month, such as `2026-01`.
    pub period: String,
    /// This region's part.
    pub side: ReceiptSide,
    /// Whether it is still to be paid.
    pub state: InvoiceState,
    /// The region that is paid, such as `dalian`.
    pub provider: String,
    /// The region that pays, such as `beijing`.
    pub buyer: String,
    /// Its sums.
    #[serde(flatten)]
    pub total: StatementTotal,
    /// The part of the total that is unpaid.
    pub outstanding_micro: i64,
    /// Its dates, tax rate and parties.
    pub terms: StatementTerms,
    /// The charges. Lists omit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<StatementLine>,
}

/// The language of a printed invoice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InvoiceLanguage {
    /// Chinese and English together.
    #[default]
    Both,
    /// Simplified Chinese.
    Zh,
    /// English.
    En,
}

/// What a charge is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChargeKind {
    /// A run's use in the month.
    Usage,
    /// A change to what a closed month charged for a run.
    Correction,
    /// The difference between an approved statement and this region's own receipts.
    Adjustment,
    /// A volume rebate; negative.
    Rebate,
    /// The tax of an invoice.
    Tax,
}

/// One row of a month's charges. The rows with one invoice number sum to that invoice's total.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ChargeView {
    /// What it is for.
    pub kind: ChargeKind,
    /// The month, such as `2026-01`.
    pub period: String,
    /// The month's first instant, in RFC 3339. Until there is a statement, by this region's time zone.
    pub period_from: String,
    /// The first instant after the month, in RFC 3339.
    pub period_until: String,
    /// The start of the time covered, in RFC 3339.
    pub from: String,
    /// Its end, in RFC 3339.
    pub until: String,
    /// The invoice's number, once both have signed the statement.
    pub invoice: Option<String>,
    /// The region that is paid, such as `dalian`.
    pub provider: String,
    /// Its member id, such as `m2`.
    pub provider_member: String,
    /// The region that pays, such as `beijing`.
    pub buyer: String,
    /// Its member id, such as `m1`.
    pub buyer_member: String,
    /// The provider's pool, for a run or a rebate.
    pub pool: Option<String>,
    /// The server class, for a run or a rebate.
    pub class: Option<String>,
    /// The amount. It can be negative.
    pub amount_micro: i64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The run, for usage and corrections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<ChargedRun>,
    /// The time zone of its month, such as `Asia/Shanghai`. Until there is a statement, this region's.
    #[serde(default)]
    pub time_zone: Option<String>,
    /// Who submitted the task or ordered the machine. Only the buyer knows it.
    #[serde(default)]
    pub user: Option<String>,
    /// The task's name. Only the buyer knows it.
    #[serde(default)]
    pub task_name: Option<String>,
    /// The dictionary code of the run's chips, such as `NVH800S80`.
    #[serde(default)]
    pub chip_model: Option<String>,
    /// Allocated chips times the time charged, in millionths of an hour.
    #[serde(default)]
    pub chip_hours_micro: Option<i64>,
    /// The buyer's discount on the run together with that of spot capacity, in millionths of a percent. The amount includes it.
    #[serde(default)]
    pub discount_percent_micro: Option<u64>,
    /// The run's amount before that discount and any credit; null if the discount is 100 %.
    #[serde(default)]
    pub list_amount_micro: Option<i64>,
    /// For usage and corrections: the product, its quantity and its price. A run's egress has a row of its own.
    #[serde(default)]
    pub pricing: Option<crate::products::Pricing>,
}

/// A run's part in a month.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ChargedRun {
    /// The id of its receipt.
    pub receipt: String,
    /// `task`, `machine` or `reservation`.
    pub kind: String,
    /// The task.
    pub task: String,
    /// The project that is charged. Only the buyer knows it.
    pub project: Option<String>,
    /// The time that is charged.
    pub billed_ms: i64,
    /// The time that is not charged, by the reasons of a receipt.
    pub free_ms: BTreeMap<String, i64>,
    /// Allocated thousandths of cores.
    pub cpu_milli: u64,
    /// Allocated memory.
    pub memory_bytes: u64,
    /// Allocated thousandths of chips.
    pub chip_milli: u64,
    /// The unit of the pool's compute class, such as `pflops_hours_fp16`.
    pub measure_unit: Option<String>,
    /// The time that is charged, in millionths of that unit; null if the dictionary lacks a figure.
    pub measure_micro: Option<i64>,
    /// The provider's reason, if it has corrected the run's amount.
    pub note: Option<String>,
}
