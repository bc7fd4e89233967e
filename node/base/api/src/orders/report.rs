//! The time that work orders spend in each step: `/v1/reports/orders`.

use super::OrderKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A step of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OrderStep {
    /// From opening to approval.
    Approval,
    /// From opening or approval to the first claim.
    Pickup,
    /// From the first claim until the task runs, or the machine is handed over or torn down.
    Work,
    /// The sum of the three steps above.
    LeadTime,
    /// While the task runs or the machine is in use.
    Use,
}

/// The elapsed times of the orders that have finished one step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StepTimes {
    /// The partner. Null for the region's own pools, or if the report is not grouped.
    pub partner: Option<String>,
    /// The pool, if the report is grouped by pool.
    pub pool: Option<String>,
    /// The kind of order.
    pub kind: OrderKind,
    /// The step.
    pub step: OrderStep,
    /// The number of orders.
    pub count: u64,
    /// How many of them a script handled.
    pub scripted: u64,
    /// The median.
    pub median_s: f64,
    /// The 90th percentile.
    pub p90_s: f64,
    /// The longest time.
    pub max_s: f64,
}

/// Time per step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OrderReport {
    /// One row for each group, kind and step that has orders.
    pub items: Vec<StepTimes>,
}
