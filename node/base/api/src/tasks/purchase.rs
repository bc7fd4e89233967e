//! What a task buys: its amounts, its time limit and its price.

use super::ReasonView;
use crate::spot::SpotView;
use consensus_core::negotiation::{ListPrice, MaxCost, TaskPrice};
use cpi::task::TaskDocument;
use cpi::task::job::Amount;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What one run of a task buys. For an array, one run of one element.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurchaseView {
    /// Thousandths of cores for each rank.
    pub cpu_milli: u64,
    /// Memory for each rank.
    pub memory_bytes: u64,
    /// Scratch storage for each rank, without volumes.
    pub storage_bytes: u64,
    /// Thousandths of chips for each rank.
    pub chip_milli: u64,
    /// The chips' model or family, if the document names one.
    pub chip_model: Option<String>,
    /// Whether the chips are only declared: they are counted and charged, but the run gets no device.
    #[serde(default)]
    pub declared_chips: bool,
    /// Number of servers.
    pub ranks: u32,
    /// The amounts that a task with chips left out: `cpu`, `memory` or `storage`.
    #[schema(value_type = Vec<String>)]
    pub defaults: Vec<Amount>,
    /// The time limit of a run.
    pub max_runtime_s: u64,
    /// Whether these are the amounts of a run. Otherwise the `defaults` and the price are estimates.
    pub placed: bool,
    /// The region of the run, or of the best offer.
    pub region: Option<String>,
    /// The price there.
    pub price: Option<PurchasePrice>,
    /// The spot terms of the run or the offer, whose discount is in the price. Null for guaranteed capacity.
    #[serde(default)]
    pub spot: Option<SpotView>,
    /// How many of the task's runs were preempted.
    #[serde(default)]
    pub preemptions: u32,
    /// Why no region can accept the task, however long it waits. Null if one can, or if that is not known.
    pub refusal: Option<ReasonView>,
}

/// The price of a run over all its ranks, in millionths of the currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurchasePrice {
    /// For one hour.
    pub hour_micro: u64,
    /// The most for one run: its time limit, its grace period, the time that it needs to stop, and egress.
    pub max_micro: u64,
    /// The most runs that the task can have: its attempts, and the interruptions that use none.
    #[serde(default)]
    pub runs_max: u32,
    /// The total for the task at this price, with the restarts that it asks for, or its budget if that is lower.
    #[serde(default)]
    pub task_max_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
}

impl PurchasePrice {
    /// What `task` can cost at this price, with at most `egress_micro` for the results of each run.
    pub fn new(hour_micro: u64, egress_micro: u64, currency: &str, task: &TaskDocument) -> Self {
        let price = TaskPrice::of(task, &ListPrice::offered(currency, hour_micro, egress_micro));

        Self {
            hour_micro,
            max_micro: price.run_micro,
            runs_max: MaxCost::of(task, hour_micro, egress_micro).runs,
            task_max_micro: price.total_micro,
            currency: price.currency,
        }
    }
}
