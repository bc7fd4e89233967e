//! The response of `/v1/tasks/{id}/explain`: placement attempts, candidates with their scores, and refusals.

use super::{ReasonView, RunView};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An explanation of a task's state and placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExplainView {
    /// The task.
    pub id: String,
    /// Its state.
    pub state: String,
    /// A one-sentence summary.
    pub summary: String,
    /// The reason for the current state.
    pub reason: Option<ReasonView>,
    /// What to do next.
    pub next_step: String,
    /// Queue position and expected start, while the task waits.
    pub queue: Option<QueueView>,
    /// Placement attempts, newest first.
    pub attempts: Vec<AttemptView>,
    /// Number of regions that each clause excluded in the newest attempt.
    pub clauses: Vec<ClauseCount>,
    /// Statistics on the candidates of the newest attempt, if there are any.
    #[serde(default)]
    pub learned: Vec<LearnedView>,
    /// The current weight of each term for this task's objective. A score is ten times the weighted mean of its terms;
    /// `credit` counts in the sum but not in the divisor, and `external` only if the term is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weights: Option<std::collections::BTreeMap<String, u32>>,
}

/// One placement attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttemptView {
    /// Its fence.
    pub fence: String,
    /// Time of the attempt, RFC 3339 UTC.
    pub at: String,
    /// Time from the first request to the binding, or to the end of the round.
    pub took_ms: u64,
    /// Candidate regions, best first.
    pub candidates: Vec<CandidateView>,
    /// Regions that cannot run the task, ordered by member.
    pub refusals: Vec<RefusalView>,
    /// Proposals and their responses, in order.
    pub proposals: Vec<ProposalView>,
    /// Outcome of the resulting run. Null if no run started or it has not ended.
    #[serde(default)]
    pub run: Option<RunView>,
}

/// A candidate of one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CandidateView {
    /// The region.
    pub region: String,
    /// The region's member id.
    pub member: String,
    /// The region's best pool for the task.
    pub pool: String,
    /// The region's best server class for the task.
    pub class: String,
    /// Total score; lower is better.
    pub score: u32,
    /// Components of the score.
    pub terms: TermsView,
    /// Price per hour, in millionths of the currency.
    pub price_hour_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Round-trip time in milliseconds.
    pub rtt_ms: u32,
    /// Negotiation result: `not_asked`, `asked`, `offered`, `declined`, `timed_out` or `chosen`.
    pub answer: String,
    /// Why the region declined.
    pub reason: Option<ReasonView>,
}

/// The terms of a score, each 0 (best) to 1,000 (worst).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TermsView {
    /// Price relative to the cheapest candidate in the same currency; 500 if no other candidate uses that currency.
    pub price: u32,
    /// Utilisation of the region.
    pub start: u32,
    /// Cost of transferring the inputs.
    pub data: u32,
    /// Round-trip time to the region.
    pub latency: u32,
    /// Carbon intensity of the site.
    pub carbon: u32,
    /// How often the region failed to keep its commitments.
    pub keep: u32,
    /// Leftover capacity that would be hard to use.
    pub fragmentation: u32,
    /// Mismatch with the task's placement preferences.
    pub affinity: u32,
    /// Recent waiting time there, as observed by this region. Counts only if the policy gives it a weight.
    #[serde(default)]
    pub waiting: u32,
    /// Share of `max_runtime` that tasks used there. Counts only if the policy gives it a weight.
    #[serde(default)]
    pub running: u32,
    /// Failure rate of runs there. Counts only if the policy gives it a weight.
    #[serde(default)]
    pub failure: u32,
    /// Score from the external scorer. Absent if none was queried or it gave no usable response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<u32>,
    /// True if the external scorer gave no usable response, so the candidate was ranked without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external_missing: bool,
    /// How far the region's credit score is behind the best. Absent for this region itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credit: Option<u32>,
    /// The region's credit score when it was ranked, 0 (worst) to 1,000 (best). Absent for this region itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credit_score: Option<u32>,
}

/// A region that could not take the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusalView {
    /// The region.
    pub region: String,
    /// The region's member id.
    pub member: String,
    /// Why the region cannot run the task.
    pub reason: ReasonView,
    /// The clause of the task that excluded the region, for example `chips`.
    pub clause: String,
}

/// One step in the exchange of proposals between the origin and a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposalView {
    /// The region.
    pub region: String,
    /// Negotiation round, 1 to 3.
    pub round: u8,
    /// The sender: `origin` or `region`.
    pub side: String,
    /// Human-readable content of the proposal.
    pub text: String,
}

/// Queue position of a waiting task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueView {
    /// Number of its project's tasks ahead of it.
    pub before: u64,
    /// The region that expects to start the task first. Null until a region gives an estimate.
    pub region: Option<String>,
    /// Number of tasks, from all origins, ahead of it in that region.
    pub position: Option<u32>,
    /// Optimistic estimate of the seconds until it starts.
    pub start_in_s_min: Option<u64>,
    /// Pessimistic estimate of the seconds until it starts.
    pub start_in_s_max: Option<u64>,
}

/// Number of regions that one clause of the task excluded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClauseCount {
    /// The clause.
    pub clause: String,
    /// Number of regions excluded.
    pub regions: u32,
    /// For `filter`: each top-level `and` operand, as written, with the number of regions it excluded. A region that
    /// fails two operands counts for both.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<FilterClauseCount>,
}

/// Number of regions that one clause of the filter excluded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilterClauseCount {
    /// The clause as written.
    pub text: String,
    /// Number of regions excluded.
    pub regions: u32,
}

/// Statistics on a region, from this node's own tasks. Each `_min` and `_max` pair bounds the typical range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LearnedView {
    /// The region.
    pub region: String,
    /// Number of ended runs behind the figures. Older runs have less weight.
    pub runs: u32,
    /// Expected failures caused by the region, per 1,000 runs.
    pub failure_permille: u32,
    /// Time from the binding to the start of the program.
    pub wait_ms_min: Option<u64>,
    /// See `wait_ms_min`.
    pub wait_ms_max: Option<u64>,
    /// Duration of successful runs.
    pub run_ms_min: Option<u64>,
    /// See `run_ms_min`.
    pub run_ms_max: Option<u64>,
    /// File transfer rate between this node and the region.
    pub bytes_per_s_min: Option<u64>,
    /// See `bytes_per_s_min`.
    pub bytes_per_s_max: Option<u64>,
}
