//! What a task buys: its amounts, its time limit and its price.

use super::{PlanView, ReasonView};
use cpi::task::job::Amount;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What one run of a task buys. For an array, one run of one element.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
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
    /// Why no region can accept the task, however long it waits. Null if one can, or if that is not known.
    pub refusal: Option<ReasonView>,
}

/// The price of a run over all its ranks, in millionths of the currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PurchasePrice {
    /// For one hour.
    pub hour_micro: u64,
    /// For the whole time limit.
    pub max_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
}

impl PurchasePrice {
    /// The price of a run that may take `max_runtime_ms`.
    pub fn new(hour_micro: u64, currency: &str, max_runtime_ms: u64) -> Self {
        let most = (u128::from(hour_micro) * u128::from(max_runtime_ms)).div_ceil(3_600_000);
        Self { hour_micro, max_micro: u64::try_from(most).unwrap_or(u64::MAX), currency: currency.to_owned() }
    }
}

/// A plan, with what its choice buys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PricedPlanView {
    /// The offers and refusals.
    #[serde(flatten)]
    pub plan: PlanView,
    /// What a task made from the plan buys.
    pub purchase: Option<PurchaseView>,
}

impl PricedPlanView {
    /// Joins the two.
    pub fn new(plan: PlanView, purchase: Option<PurchaseView>) -> Self {
        Self { plan, purchase }
    }
}
