//! Request and response types of `/v1/credit`: scores, their history, appeals and verification probes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// The longest reason of an appeal or a decision, in characters.
pub const REASON_CHARS_MAX: usize = 2000;

/// A member's or partner's credit score, as one region computes it. Scores go from 0 (worst) to 1000.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditScore {
    /// A member's region name, or `partner:NAME`.
    #[schema(example = "dalian")]
    pub subject: String,
    /// The member's id; null for a partner.
    pub member: Option<String>,
    /// The region that computed the score.
    #[schema(example = "beijing")]
    pub holder: String,
    /// The score that the ranking uses. For the holder itself, it is the median of the other members' ratings.
    pub score: u16,
    /// The score from the holder's own evidence alone.
    pub own_score: u16,
    /// The median of all members' ratings, from which the score starts; null for a partner.
    pub aggregate: Option<u16>,
    /// Points in its favour after decay, in thousandths.
    pub good_milli: u64,
    /// Points against it after decay, in thousandths.
    pub bad_milli: u64,
    /// Whether the holder places no work there, because the score is below its minimum.
    pub below_minimum: bool,
    /// The evidence that still counts, by kind.
    pub evidence: Vec<CreditCount>,
    /// The current ratings by other members. Lists omit them.
    pub ratings: Vec<CreditRating>,
}

/// How often one kind of evidence occurred.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditCount {
    /// The kind, such as `run_failed`.
    pub kind: String,
    /// The number of occurrences.
    pub count: u64,
}

/// Another member's signed rating.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditRating {
    /// The region that signed it.
    pub region: String,
    /// Its score from its own evidence.
    pub score: u16,
}

/// A record that supports an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditCitation {
    /// `task`, `receipt`, `statement`, `invoice`, `order`, `probe`, `dispute` or `score`.
    pub kind: String,
    /// The record's id.
    pub id: String,
    /// The fence of the run, for a task.
    pub fence: Option<String>,
}

/// One change of a score.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditEntry {
    /// Its number at the holder, which an appeal names.
    pub number: u64,
    /// When it happened, in RFC 3339.
    pub at: String,
    /// The kind of evidence, such as `run_failed`.
    pub kind: String,
    /// The number of occurrences.
    pub count: u32,
    /// Their points before the daily limits and decay; negative if they count against the subject.
    pub points: i64,
    /// The score from the holder's own evidence before the entry.
    pub score_before: u16,
    /// The same afterwards.
    pub score_after: u16,
    /// What happened. May be empty.
    pub detail: String,
    /// The supporting records.
    pub citations: Vec<CreditCitation>,
    /// Whether an upheld appeal has removed it from the score.
    pub void: bool,
    /// The state of its appeal, if there is one.
    pub appeal: Option<AppealState>,
}

/// The parameters of a history.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct CreditHistoryQuery {
    /// Only entries that count against the subject.
    pub adverse: Option<bool>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// The formula and its parameters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditFormula {
    /// The formula, as text.
    pub formula: String,
    /// The score without evidence or ratings.
    pub newcomer: u16,
    /// The weight of the aggregate, in points.
    pub prior_points: u64,
    /// Evidence loses half of its weight in this many days.
    pub half_life_days: u64,
    /// Evidence of this age no longer counts, and is removed.
    pub horizon_days: u64,
    /// The most good points in one day.
    pub good_points_day_max: u64,
    /// The most points that the runs of one day cost.
    pub run_points_day_max: u64,
    /// The most points that the penalties of one day cost.
    pub penalty_points_day_max: u64,
    /// This region places no work with a subject below this score.
    pub minimum: u32,
    /// The kinds of evidence.
    pub kinds: Vec<CreditKind>,
}

/// What one occurrence of a kind of evidence is worth.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreditKind {
    /// The kind, such as `run_failed`.
    pub kind: String,
    /// `good`, `run` or `penalty`.
    pub effect: String,
    /// Its points.
    pub points: u64,
}

/// The progress of an appeal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AppealState {
    /// The holder of the evidence has not received it yet.
    Sending,
    /// It waits for the holder's decision.
    Open,
    /// The evidence is void.
    Upheld,
    /// The evidence stays.
    Rejected,
    /// The holder's node did not accept it, for example because there is no such entry.
    Refused,
}

/// An appeal against one entry. The appellant and the holder of the evidence each store it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AppealView {
    /// The holder's member id and the entry's number.
    #[schema(example = "m1-42")]
    pub id: String,
    /// The region that holds the evidence and decides.
    #[schema(example = "beijing")]
    pub holder: String,
    /// Whom the evidence is about: a region, or `partner:NAME`.
    #[schema(example = "dalian")]
    pub subject: String,
    /// The entry's number.
    pub entry: u64,
    /// Its progress.
    pub state: AppealState,
    /// The appellant's reason.
    pub reason: String,
    /// Who appealed: a user of this region, or `USER@REGION`.
    pub filed_by: String,
    /// When, in RFC 3339.
    pub filed_at: String,
    /// The reason for the decision or refusal.
    pub decision: Option<String>,
    /// Who decided, in the holder's region.
    pub decided_by: Option<String>,
    /// When, in RFC 3339.
    pub decided_at: Option<String>,
}

/// A new appeal. Without `holder` and `subject`, it concerns the partner that the caller works for.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAppeal {
    /// The entry's number in the history.
    pub entry: u64,
    /// The other region that holds the entry about this region.
    pub holder: Option<String>,
    /// For an entry that this region holds, whom it is about: `partner:NAME`, or a region.
    pub subject: Option<String>,
    /// Why the entry is wrong, in at most 2000 characters.
    pub reason: String,
}

/// The holder's decision on an appeal.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AppealDecision {
    /// True voids the evidence; false rejects the appeal.
    pub uphold: bool,
    /// Shown to the appellant. A rejection needs one.
    pub reason: Option<String>,
}

/// The parameters of the list of appeals.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct AppealQuery {
    /// Only appeals in this state.
    #[param(inline)]
    pub state: Option<AppealState>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProbeState {
    /// Its task has not ended.
    Running,
    /// It found everything that it leased.
    Passed,
    /// It found less than it leased.
    Shortfall,
    /// It did not run, or could not measure everything. This does not count as evidence.
    Inconclusive,
}

/// What a probe leased or found. Null is not leased, or not measured.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProbeResources {
    /// Thousandths of a core.
    pub cpu_milli: Option<u64>,
    /// Bytes of memory.
    pub memory_bytes: Option<u64>,
    /// Whole chips.
    pub chips: Option<u64>,
    /// The chips' model, by its code in the dictionary.
    pub chip_model: Option<String>,
}

/// A verification probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProbeView {
    /// The id of its task.
    pub id: String,
    /// Whose claim it checks: a region, or `partner:NAME`.
    #[schema(example = "dalian")]
    pub subject: String,
    /// The provider's region.
    pub region: String,
    /// The pool.
    pub pool: String,
    /// The server class.
    pub class: String,
    /// Its result.
    pub state: ProbeState,
    /// The shortfall, or why it is inconclusive.
    pub detail: Option<String>,
    /// The share of one server that it leased.
    pub claimed: ProbeResources,
    /// What its task could use.
    pub measured: ProbeResources,
    /// The keys of the identifiers that it currently disputes.
    pub disputed: Vec<String>,
    /// Its cost at the list price, in millionths; while it runs, the most that it can cost.
    pub cost_micro: u64,
    /// ISO 4217 currency code; empty if the pool has no prices.
    pub currency: String,
    /// The user who started it; null for a scheduled probe.
    pub started_by: Option<String>,
    /// When it started, in RFC 3339.
    pub started_at: String,
    /// When it was judged, in RFC 3339.
    pub ended_at: Option<String>,
}

/// Starts a probe now.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProbe {
    /// A region, or `partner:NAME`.
    pub subject: String,
    /// The pool. Needed if the subject has several.
    pub pool: Option<String>,
    /// The server class. Needed if the pool has several.
    pub class: Option<String>,
    /// Seconds after which the probe is given up, 60 to 2592000. Default: `probes.deadline_s`.
    pub deadline_s: Option<u64>,
}

/// The parameters of the list of probes.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ProbeQuery {
    /// Only probes of this region, or of `partner:NAME`.
    pub subject: Option<String>,
    /// Only probes with this result.
    #[param(inline)]
    pub state: Option<ProbeState>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}
