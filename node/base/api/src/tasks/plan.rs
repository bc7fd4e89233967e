//! Response types of `/v1/plans`.

use super::ReasonView;
use super::explain::{ClauseCount, RefusalView, TermsView};
use super::purchase::PurchaseView;
use crate::spot::StartsView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A plan: every offer and every refusal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlanView {
    /// The plan id. `task run --plan ID` places the task exactly as planned.
    pub id: String,
    /// Creation time, RFC 3339 UTC.
    pub at: String,
    /// Whether any region would take the task now.
    pub feasible: bool,
    /// The main reason, if the plan is not feasible.
    pub reason: Option<ReasonView>,
    /// Offers, best first.
    pub offers: Vec<OfferView>,
    /// Regions that cannot run the task, ordered by member.
    pub refusals: Vec<RefusalView>,
    /// Number of regions that each clause excluded.
    pub clauses: Vec<ClauseCount>,
    /// The current weight of each term for this task's objective. A score is ten times the weighted mean of its terms;
    /// `credit` counts in the sum but not in the divisor, and `external` only if the term is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights: Option<std::collections::BTreeMap<String, u32>>,
    /// Number of regions that appeared to fit but were not asked, because enough better ones were.
    #[serde(default)]
    pub unasked: u32,
    /// Seconds for which the chosen offer is held; 0 if nothing is held.
    pub held_for_s: u64,
    /// Time from the request to the result.
    pub took_ms: u64,
    /// What a task made from the plan buys.
    pub purchase: Option<PurchaseView>,
    /// The regions whose offers have chips that are only declared.
    #[serde(default)]
    pub declared_chips: Vec<String>,
    /// Starting now, compared with the best start. Null if no pool suits the task.
    #[serde(default)]
    pub starts: Option<StartsView>,
}

/// An offer in a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OfferView {
    /// The region.
    pub region: String,
    /// The region's member id.
    pub member: String,
    /// Pool.
    pub pool: String,
    /// Server class.
    pub class: String,
    /// The variant that would run: 0 for the main specification, n for `variants[n - 1]`.
    pub variant: u16,
    /// Price per hour, in millionths of the currency.
    pub price_hour_micro: u64,
    /// The most that one run costs, with its grace period, in millionths of the currency.
    pub cost_max_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Expected time until the start.
    pub start_in_ms: u64,
    /// `held`, `reserved` or `estimate`.
    pub firmness: String,
    /// Round-trip time in milliseconds.
    pub rtt_ms: u32,
    /// Response time of the region.
    pub answered_ms: u64,
    /// Input bytes to transfer, excluding those that the region already has.
    pub data_bytes: u64,
    /// Grams of CO2 per kWh.
    pub carbon_g_per_kwh: Option<u32>,
    /// Total score; lower is better.
    pub score: u32,
    /// Components of the score.
    pub terms: TermsView,
    /// Whether this is the plan's choice.
    pub chosen: bool,
}
