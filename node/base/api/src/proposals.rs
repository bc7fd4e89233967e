//! Request and response types of `/v1/proposals` and `/v1/governance`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a proposal would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProposalKind {
    /// Admit a region that has asked to join.
    Admission,
    /// Count a member that is on probation. It passes by itself after the notice period, unless a member votes against.
    Probation,
    /// Suspend a member.
    Suspension,
    /// End a suspension.
    Resumption,
    /// Expel a member.
    Expulsion,
    /// Set a member's enterprise codes.
    Enterprises,
    /// Correct a member's location.
    Location,
    /// Change the federation's policy.
    Policy,
    /// Recover the registry from one member's copy.
    Recovery,
    /// Change the dictionary.
    Dictionary,
}

/// How far a proposal has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProposalState {
    /// It needs more votes.
    Open,
    /// So many members have voted against it that it cannot pass, unless one changes its vote.
    Rejected,
    /// It has enough votes, and waits for the registry's quorum or, if it is a recovery, for `registry recover`.
    Decided,
    /// It has taken effect. Only the response to the deciding vote has this state.
    Passed,
    /// Its last supporter has voted against it. Only the response to that vote has this state.
    Withdrawn,
}

/// A vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VoteChoice {
    /// In favour.
    For,
    /// Against.
    Against,
}

/// One value that a proposal or a dictionary release changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeView {
    /// What has the value: a region, `policy`, or a table and code of the dictionary, as in `chips NVH800S80`.
    pub subject: String,
    /// The field, as in `peaks.fp16`.
    pub field: String,
    /// The value before; null if there was none.
    pub before: Option<String>,
    /// The value after; null if there is none.
    pub after: Option<String>,
}

/// An open proposal of any kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = FederationProposal)]
pub struct ProposalView {
    /// 64 hexadecimal digits, the same at every member. Routes also accept the first 8 or more.
    pub id: String,
    /// What it would do.
    pub kind: ProposalKind,
    /// How far it has come.
    pub state: ProposalState,
    /// What it would do, in one line.
    pub summary: String,
    /// The region that it is about, if any.
    pub region: Option<String>,
    /// What it would change.
    pub changes: Vec<ChangeView>,
    /// What to know before voting on a change of the dictionary: the names and device ids of other entries that it uses,
    /// and figures that seem implausible.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The region that proposed it, or that invited the joiner.
    pub proposer: String,
    /// The proposer's reason; may be empty.
    pub reason: String,
    /// The regions that have voted for it.
    pub in_favour: Vec<String>,
    /// The regions that have voted against it.
    pub against: Vec<String>,
    /// The votes in favour that count.
    pub have: u32,
    /// The votes that it needs.
    pub need: u32,
    /// Enterprise codes that still need the vote of one of their holders.
    pub holders: Vec<crate::members::CodeHoldersView>,
    /// This region's vote, if it has voted.
    pub own_vote: Option<VoteChoice>,
    /// Whether this region's vote would count.
    pub can_vote: bool,
    /// When it was opened, or this node learned of it. RFC 3339 UTC.
    pub opened_at: String,
    /// When it lapses, or its oldest vote does. For a probation, when that ends by itself; null after a vote against.
    /// RFC 3339 UTC.
    pub expires_at: Option<String>,
}

/// This region's vote on a proposal. It replaces an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoteRequest {
    /// For or against.
    pub vote: VoteChoice,
}

/// Whether a member's votes count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VotingState {
    /// They do.
    Counted,
    /// Fewer members admitted it than a decision needs, and the notice period has not passed. It works as any member.
    Probation,
    /// It has been away for the notice period. It is counted again as soon as its node returns.
    Dormant,
    /// It is suspended.
    Suspended,
}

/// A member's part in votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElectorView {
    /// The member's id.
    pub id: String,
    /// Its region.
    pub region: String,
    /// Whether its votes count.
    pub voting: VotingState,
    /// For how many seconds this node has had no connection to it; null if it is connected.
    pub away_s: Option<u64>,
    /// When it should become dormant, or its probation should end, by this node's measurement. RFC 3339 UTC.
    pub changes_at: Option<String>,
    /// Whether it has reported that other members cannot dial it, which makes it a last choice for a Raft voter.
    pub is_outbound_only: bool,
}

/// The rules of admission, dormancy and Raft's voters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RulesView {
    /// The most approvals that an admission needs; null if it needs as many as any decision.
    pub admission_cap: Option<u32>,
    /// The length of a probation, and of the absence after which a member becomes dormant, in seconds. Null if members
    /// never become dormant.
    pub notice_period_s: Option<u64>,
    /// The regions that become Raft voters before all others.
    pub named_voters: Vec<String>,
    /// The regions that do not become Raft voters.
    pub excluded_voters: Vec<String>,
}

/// A vote to change the rules. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RulesChange {
    /// The most approvals that an admission needs, 1 to 64. With 0, it needs as many as any decision.
    #[serde(default)]
    #[schema(maximum = 64)]
    pub admission_cap: Option<u32>,
    /// The notice period in seconds, from 5 to 365 days. With 0, members never become dormant.
    #[serde(default)]
    #[schema(maximum = 31_536_000)]
    pub notice_period_s: Option<u64>,
    /// The complete list of regions that become Raft voters before all others; at most 7.
    #[serde(default)]
    pub named_voters: Option<Vec<String>>,
    /// The complete list of regions that do not become Raft voters.
    #[serde(default)]
    pub excluded_voters: Option<Vec<String>>,
    /// Shown to the other members; at most 400 characters.
    #[serde(default)]
    pub reason: Option<String>,
}

/// The outcome of a [`RulesChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RulesOutcome {
    /// The rules that apply now.
    pub rules: RulesView,
    /// The proposal, if the change needs more votes.
    pub proposal: Option<ProposalView>,
}

/// Whether the members that this node can reach are enough to decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MarginState {
    /// They are.
    Sufficient,
    /// They are, but members are away, and at most as many more may go as have gone.
    Shrinking,
    /// They are not: no vote can pass.
    Lost,
}

/// Who votes in the federation, and whether a vote can pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GovernanceView {
    /// Whether ring version 8 is active. A node raises it at its start; until then, votes wait.
    pub is_enforced: bool,
    /// Always empty: ring version 8 waits for no region.
    pub waits_for: Vec<String>,
    /// The current rules.
    pub rules: RulesView,
    /// The members whose votes count.
    pub counted: u32,
    /// Those of them that this node is connected to, and itself.
    pub reachable: u32,
    /// The votes that a decision needs.
    pub need: u32,
    /// The approvals that an admission needs if nobody votes against it.
    pub admission_need: u32,
    /// Whether the reachable members are enough.
    pub margin: MarginState,
    /// The margin in one sentence.
    pub summary: String,
    /// What to do about it; empty if it is sufficient.
    pub next_step: String,
    /// All members that are not expelled.
    pub members: Vec<ElectorView>,
}
