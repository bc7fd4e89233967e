//! Budgets: limits on what a project spends.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A new budget, or a replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BudgetLimit {
    /// The limit, in millionths of the currency.
    pub limit_micro: u64,
    /// Whether reaching it stops the project's work. A soft budget only raises alerts.
    pub hard: bool,
}

/// A budget and its use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BudgetView {
    /// The project.
    pub project: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// `month` or `total`.
    pub span: String,
    /// The current month of a monthly budget, as in `2027-01`.
    pub month: Option<String>,
    /// Whether reaching it stops the project's work.
    pub hard: bool,
    /// The limit.
    pub limit_micro: u64,
    /// What counts against it: signed amounts, and this region's estimate of the rest.
    pub spent_micro: u64,
    /// `ok`, `warning` from 80 %, or `used_up`.
    pub state: String,
    /// What is set aside in its span for bookings, storage and open runs.
    pub committed_micro: u64,
    /// What is left for new work.
    pub available_micro: u64,
    /// For a monthly budget, what is committed in later months.
    pub later_micro: u64,
    /// For a monthly budget, the time zone in which its months end. Invoices and costs use each provider's.
    #[serde(default)]
    pub time_zone: Option<String>,
}
