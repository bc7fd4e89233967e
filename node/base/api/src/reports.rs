//! Statistics over time. docs/sell/reports.md defines every figure.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// The length of a report's periods, in the time zone of billing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Interval {
    /// Kept for 62 days.
    Hour = 0,
    /// Kept for 1100 days.
    #[default]
    Day = 1,
    /// Kept forever.
    Month = 2,
}

/// The periods, groups and filters of a report.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ReportQuery {
    /// The length of a period. Default: day.
    #[param(inline)]
    pub interval: Option<Interval>,
    /// A time in the first period: `2026-03`, `2026-03-01`, `2026-03-01T08:00` in the time zone of billing, or RFC 3339.
    /// Default: 24 hours, 31 days or 12 months are shown.
    pub from: Option<String>,
    /// The month, day or time with which the report ends, inclusive. Default: now.
    pub to: Option<String>,
    /// Whether to merge all periods into one.
    pub total: Option<bool>,
    /// What to group by, separated by commas: region, city, enterprise, pool, class, chip, access_mode, project, user,
    /// buyer, partner.
    pub by: Option<String>,
    /// Only this providing region.
    pub region: Option<String>,
    /// Only this city code.
    pub city: Option<String>,
    /// Only this enterprise code.
    pub enterprise: Option<String>,
    /// Only pools of this name.
    pub pool: Option<String>,
    /// Only this compute class: GC, IC, SC, EC or HC.
    pub class: Option<String>,
    /// Only servers with this accelerator model.
    pub chip: Option<String>,
    /// Only this access mode: deep_integration, cloud_native or static_flow.
    pub access_mode: Option<String>,
    /// On the provider's side: only the pools of this partner.
    pub partner: Option<String>,
    /// Only this project.
    pub project: Option<String>,
    /// For usage and cost: what this region bought (the default), or provided.
    #[param(inline)]
    pub side: Option<crate::billing::ReceiptSide>,
    /// Leaves out this region: as the buyer on the provider's side, and otherwise as the provider.
    pub except_region: Option<String>,
    /// For cost: keeps so many groups of each currency, those with the largest amounts over all periods. The others are
    /// added up in rows whose `group` is empty.
    pub top: Option<usize>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// The period of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct PeriodView {
    /// `2026-03`, `2026-03-01`, `2026-03-01T08:00+08:00` or `total`.
    pub name: String,
    /// Its start, in RFC 3339.
    pub start: String,
    /// Its end, exclusive.
    pub end: String,
}

/// The value of each dimension that a report is grouped by; empty if a row has none, as the chip of servers without one.
pub type Group = BTreeMap<String, String>;

/// Mean capacity over the time in which this node was running. A rate is null if its divisor is 0.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct CapacityRow {
    /// The period.
    pub period: PeriodView,
    /// The value of each dimension in `by`.
    #[schema(value_type = BTreeMap<String, String>)]
    pub group: Group,
    /// The part of the period that this node sampled.
    pub sampled_ms: i64,
    /// Connected cores.
    pub cores: f64,
    /// Those in pools that accept tasks.
    pub cores_pooled: f64,
    /// Those of the pooled ones that are not free.
    pub cores_allocated: f64,
    /// Pooled cores per connected core.
    pub core_pooling_rate: Option<f64>,
    /// Allocated cores per pooled core.
    pub core_utilisation: Option<f64>,
    /// Connected accelerators.
    pub chips: f64,
    /// Those in pools that accept tasks.
    pub chips_pooled: f64,
    /// Those of the pooled ones that are not free.
    pub chips_allocated: f64,
    /// Pooled chips per connected chip.
    pub chip_pooling_rate: Option<f64>,
    /// Allocated chips per pooled chip.
    pub chip_utilisation: Option<f64>,
    /// Connected memory.
    pub memory_bytes: i64,
    /// The FP16 peak of the connected accelerators, in millionths of a PFLOPS; null if a model has none.
    pub pflops_fp16_micro: Option<i64>,
    /// For each figure that is null because a part of it is missing, the part that is known.
    pub known: BTreeMap<String, i64>,
}

/// This region's tasks that ended in a period.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct TasksRow {
    /// The period.
    pub period: PeriodView,
    /// The value of each dimension in `by`.
    #[schema(value_type = BTreeMap<String, String>)]
    pub group: Group,
    /// Tasks that succeeded.
    pub succeeded: i64,
    /// Tasks that failed.
    pub failed: i64,
    /// Tasks that were cancelled.
    pub cancelled: i64,
    /// Succeeded per succeeded or failed; null without either.
    pub success_rate: Option<f64>,
    /// Tasks whose start this node saw.
    pub started: i64,
    /// Their mean time from submission to start.
    pub wait_mean_ms: Option<i64>,
    /// The longest such time.
    pub wait_max_ms: Option<i64>,
}

/// Usage according to the receipts that both parties signed. A figure is null if a part of it is missing.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct UsageRow {
    /// The period.
    pub period: PeriodView,
    /// The value of each dimension in `by`.
    #[schema(value_type = BTreeMap<String, String>)]
    pub group: Group,
    /// Runs that ended.
    pub runs: i64,
    /// Allocated cores times the time charged, in millionths.
    pub core_hours_micro: i64,
    /// Allocated accelerators times the time charged, in millionths.
    pub chip_hours_micro: i64,
    /// General computing, in millionths.
    pub normalised_core_hours_micro: Option<i64>,
    /// Intelligent computing, in millionths.
    pub pflops_hours_fp16_micro: Option<i64>,
    /// Supercomputing, in millionths.
    pub tflops_hours_fp64_micro: Option<i64>,
    /// Energy at design power, in milliwatt-hours.
    pub energy_mwh: Option<i64>,
    /// Emissions of that energy, in milligrams of CO2e.
    pub co2e_mg: Option<i64>,
    /// For each figure that is null, the part that is known.
    pub known: BTreeMap<String, i64>,
}

/// What both parties signed, in one currency.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct CostRow {
    /// The period.
    pub period: PeriodView,
    /// The value of each dimension in `by`.
    #[schema(value_type = BTreeMap<String, String>)]
    pub group: Group,
    /// The amount, in millionths. Refunds are negative.
    #[schema(value_type = i64)]
    pub amount_micro: i128,
    /// ISO 4217 currency code.
    pub currency: String,
}

/// The months of a partner's statements.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct PartnerStatementQuery {
    /// The first month, as in `2026-03`. Default: 12 months are shown.
    pub from: Option<String>,
    /// The last month. Default: the current one.
    pub to: Option<String>,
    /// Months in the page, 1 to 1000. Default 50. An export has all.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// What a partner's pools earned in one month, according to the receipts that buyer and sponsor signed.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct PartnerStatement {
    /// The partner.
    pub partner: String,
    /// The month, in the time zone of billing.
    pub period: PeriodView,
    /// One line for each pool and currency.
    pub lines: Vec<PartnerStatementLine>,
    /// The sum of the lines in each currency.
    pub totals: Vec<PartnerStatementTotal>,
}

/// What one pool earned in one currency.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct PartnerStatementLine {
    /// The pool.
    pub pool: String,
    /// Runs that ended.
    pub runs: i64,
    /// Allocated cores times the time charged, in millionths.
    pub core_hours_micro: i64,
    /// Allocated accelerators times the time charged, in millionths.
    pub chip_hours_micro: i64,
    /// The amount before tax and volume rebates, in millionths. Refunds are negative.
    #[schema(value_type = i64)]
    pub amount_micro: i128,
    /// ISO 4217 currency code.
    pub currency: String,
}

/// What all of a partner's pools earned in one currency.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct PartnerStatementTotal {
    /// The amount, in millionths.
    #[schema(value_type = i64)]
    pub amount_micro: i128,
    /// ISO 4217 currency code.
    pub currency: String,
}
