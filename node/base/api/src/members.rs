//! Request and response types of `/v1/members`, `/v1/ring` and `/v1/policy`.

use consensus_registry::FederationPolicy;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A member of the federation, as this node sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// The member id, as in `m7`.
    pub id: String,
    /// Its region's name.
    pub region: String,
    /// City code.
    pub city: String,
    /// ISO 3166 country.
    pub country: String,
    /// `waiting` (asked to join), `active`, `suspended`, `expelled`.
    pub state: String,
    /// In the registry: `leader`, `voter`, `learner`, `follower`.
    pub role: String,
    /// Enterprise codes under which it may register.
    pub enterprise_codes: Vec<String>,
    /// Multiaddresses it announces.
    pub addresses: Vec<String>,
    /// The member's current Ed25519 signing keys, in hexadecimal.
    #[serde(default)]
    pub signing_keys: Vec<String>,
    /// Connection from this node: `self`, `connected` or `away`.
    pub connection: String,
    /// The region that relays the connection from this node; null if the connection is direct or there is none.
    #[serde(default)]
    pub relay: Option<String>,
    /// Measured round trip in ms, smoothed.
    pub rtt_ms: Option<f64>,
    /// Measured round trip in ms, 99th percentile.
    pub rtt_p99_ms: Option<f64>,
    /// Time of last contact, RFC 3339 UTC.
    pub last_seen: Option<String>,
    /// When it was admitted, RFC 3339 UTC.
    pub admitted_at: Option<String>,
    /// Position in the ring, from 0, ordered by the hash of the member id.
    pub ring_position: Option<u32>,
    /// While `waiting`: the approvals received and required.
    #[serde(default)]
    pub approvals: Option<ApprovalsView>,
    /// While `waiting`: the digest of the signed join request and its enterprise codes. An approval signs this digest.
    /// It distinguishes requests that use the same region name.
    #[serde(default)]
    pub request: Option<String>,
    /// Proposals to change the member's status, enterprise codes or location.
    #[serde(default)]
    pub motions: Vec<MotionView>,
    /// The version that its node last reported to this one. The commit follows a plus sign if that build knows it.
    #[serde(default)]
    pub version: Option<String>,
    /// While `waiting`: those of its enterprise codes that are in use. One holder of each must approve.
    #[serde(default)]
    pub holders: Vec<CodeHoldersView>,
    /// The location in this node's configuration. Set only for this node, and only if it differs from `city` and
    /// `country`, which residency checks use.
    #[serde(default)]
    pub configured_location: Option<LocationView>,
}

/// An enterprise code that is in use. Granting it needs the vote of one of its holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CodeHoldersView {
    /// The enterprise code, as in `C91210231MA00CP027A`.
    pub enterprise: String,
    /// The regions that hold it, as in `dalian`.
    pub regions: Vec<String>,
}

/// A member's location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LocationView {
    /// City code.
    pub city: String,
    /// ISO 3166 country.
    pub country: String,
}

/// A vote on a member's location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LocationRequest {
    /// City code. Default: the current one.
    #[serde(default)]
    pub city: Option<String>,
    /// ISO 3166 country.
    pub country: String,
}

/// A proposal to change a member's status, enterprise codes or location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MotionView {
    /// The proposed status: `active`, `suspended` or `expelled`. Empty if the proposal changes something else.
    pub standing: String,
    /// The proposed enterprise codes. Empty if the proposal changes something else.
    pub enterprises: Vec<String>,
    /// The first reason that a voter gave.
    pub reason: String,
    /// Number of valid votes.
    pub have: u32,
    /// Number of votes required.
    pub need: u32,
    /// The members that voted for it.
    pub by: Vec<String>,
    /// When this node learned of the proposal, RFC 3339 UTC.
    pub since: Option<String>,
    /// Whether it has enough votes. A suspension or expulsion then takes effect at every node that knows the votes,
    /// even before the registry commits it.
    pub decided: bool,
    /// The proposed location, if the proposal changes it.
    #[serde(default)]
    pub location: Option<LocationView>,
    /// Proposed enterprise codes that still need the vote of one of their holders.
    #[serde(default)]
    pub holders: Vec<CodeHoldersView>,
}

/// A proposal to change the policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyMotionView {
    /// Proposed number of required approvals. With `majority`, the number that is a majority now.
    pub admission_approvals: u32,
    /// Whether the proposal requires a majority of the active members instead of a fixed number.
    #[serde(default)]
    pub majority: bool,
    /// Proposed number of voters.
    pub voters: u32,
    /// Proposed number of learners.
    pub learners: u32,
    /// Number of valid votes.
    pub have: u32,
    /// Number of votes required.
    pub need: u32,
    /// The members that voted for it.
    pub by: Vec<String>,
}

/// The vote to recover the registry from one member's copy after a permanent loss of quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryView {
    /// The region whose copy is used.
    pub region: String,
    /// The federation's epoch after the recovery.
    pub epoch: u64,
    /// Number of valid votes.
    pub have: u32,
    /// Number of votes required.
    pub need: u32,
    /// The members that voted for it.
    pub by: Vec<String>,
}

/// Selects the join request to approve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The `request` field of the waiting member: 64 hexadecimal digits.
    pub request: String,
}

/// A vote on a member's enterprise codes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EnterprisesRequest {
    /// The complete new list, 1 to 64 codes. Current codes that are not listed are removed.
    pub enterprises: Vec<String>,
}

/// Approvals of a join request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApprovalsView {
    /// Approvals received. The invitation counts as the inviter's approval.
    pub have: u32,
    /// Approvals required.
    pub need: u32,
}

/// The federation's policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyView {
    /// Votes required to admit, expel, suspend or resume a member, or to change the policy. With `majority`, the number
    /// that is a majority now.
    pub admission_approvals: u32,
    /// Whether decisions need a majority of the active members instead of a fixed number.
    #[serde(default)]
    pub majority: bool,
    /// Voters of the registry.
    pub voters: u32,
    /// Standby learners. All other members are followers.
    pub learners: u32,
    /// Incremented by each change; 0 for the default policy.
    pub revision: u64,
    /// Proposed changes that are being voted on.
    #[serde(default)]
    pub proposed: Vec<PolicyMotionView>,
}

/// How many members must agree to a decision. In JSON, a number or `"majority"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "serde_json::Value", into = "serde_json::Value")]
pub enum ApprovalRule {
    /// A fixed number, 1 to 64. Capped at the number of members that may vote.
    Count(u32),
    /// More than half of the active members.
    Majority,
}

const APPROVAL_RULE_SHAPE: &str = "expected 1 to 64, or majority";

impl ApprovalRule {
    /// The rule as a value of [`FederationPolicy::admission_approvals`].
    pub fn encoded(self) -> u32 {
        match self {
            Self::Count(count) => count,
            Self::Majority => FederationPolicy::MAJORITY,
        }
    }

    /// The inverse of [`Self::encoded`].
    pub fn decode(value: u32) -> Self {
        if value == FederationPolicy::MAJORITY { Self::Majority } else { Self::Count(value) }
    }
}

impl std::str::FromStr for ApprovalRule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(count @ 1..=64) => Ok(Self::Count(count)),
            _ if text == "majority" => Ok(Self::Majority),
            _ => Err(APPROVAL_RULE_SHAPE),
        }
    }
}

impl std::fmt::Display for ApprovalRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Count(count) => count.fmt(f),
            Self::Majority => f.write_str("majority"),
        }
    }
}

impl TryFrom<serde_json::Value> for ApprovalRule {
    type Error = &'static str;

    fn try_from(value: serde_json::Value) -> Result<Self, Self::Error> {
        match value.as_u64() {
            Some(count @ 1..=64) => Ok(Self::Count(count as u32)),
            _ if value == "majority" => Ok(Self::Majority),
            _ => Err(APPROVAL_RULE_SHAPE),
        }
    }
}

impl From<ApprovalRule> for serde_json::Value {
    fn from(rule: ApprovalRule) -> Self {
        match rule {
            ApprovalRule::Count(count) => count.into(),
            ApprovalRule::Majority => "majority".into(),
        }
    }
}

impl utoipa::PartialSchema for ApprovalRule {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        use utoipa::openapi::{ObjectBuilder, OneOfBuilder, Schema, Type};
        let count = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1)).maximum(Some(64));
        let majority = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["majority"]));
        Schema::OneOf(OneOfBuilder::new().item(count).item(majority).build()).into()
    }
}

impl ToSchema for ApprovalRule {}

/// A vote to change the policy. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = PolicyRequest)]
pub struct PolicyChange {
    /// Votes required for admissions and other joint decisions: 1 to 64, or `majority` of the active members.
    #[serde(default)]
    pub admission_approvals: Option<ApprovalRule>,
    /// Voters of the registry: 1, 3, 5 or 7.
    #[serde(default)]
    pub voters: Option<u32>,
    /// Standby learners, 0 to 8. All other members are followers.
    #[serde(default)]
    pub learners: Option<u32>,
}

impl From<PolicyChange> for PolicyRequest {
    fn from(PolicyChange { admission_approvals, voters, learners }: PolicyChange) -> Self {
        Self { admission_approvals: admission_approvals.map(ApprovalRule::encoded), voters, learners }
    }
}

/// A [`PolicyChange`] in the registry's encoding, as the member service takes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyRequest {
    /// Votes required for admissions and other joint decisions: 1 to 64, or [`FederationPolicy::MAJORITY`].
    #[serde(default)]
    pub admission_approvals: Option<u32>,
    /// Voters of the registry: 1, 3, 5 or 7.
    #[serde(default)]
    pub voters: Option<u32>,
    /// Standby learners, 0 to 8. All other members are followers.
    #[serde(default)]
    pub learners: Option<u32>,
}

/// A request for an invitation token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InviteRequest {
    /// If set, only the region with this name may use the token.
    #[serde(default)]
    pub region: Option<String>,
    /// Enterprise codes under which the new member may register. If there is none, the node issues one.
    #[serde(default)]
    pub enterprises: Vec<String>,
    /// Lifetime of the token in seconds, 60 to 2592000. Default: one day.
    #[serde(default)]
    pub ttl_s: Option<u64>,
}

/// An invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InvitationView {
    /// The token that the new region passes to `causeway member join`. Keep it secret until it is used.
    pub token: String,
    /// Expiry time, RFC 3339 UTC.
    pub expires_at: String,
    /// The invitation's id, by which it can be revoked.
    #[serde(default)]
    pub id: String,
    /// Those of its enterprise codes that only other members hold. One holder of each must approve the join.
    #[serde(default)]
    pub holders: Vec<CodeHoldersView>,
}

/// An invitation that this member issued, without its token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuedInvitation {
    /// The invitation's id: 32 hexadecimal digits.
    pub id: String,
    /// `open` or `revoked`.
    pub state: String,
    /// The only region that may use it, if it names one.
    pub region: Option<String>,
    /// Enterprise codes that it grants.
    pub enterprises: Vec<String>,
    /// Expiry time, RFC 3339 UTC.
    pub expires_at: String,
}

/// Selects an invitation by its token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    /// The token that this member issued.
    pub token: String,
}

/// This node's public keys, and the progress of a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeysView {
    /// `current` if no rotation is in progress. Otherwise `announcing` (the new keys are being sent to the other
    /// members) or `retiring` (the old keys are being removed).
    pub state: String,
    /// The Ed25519 key that signs this node's statements, in hexadecimal.
    pub signing_key: String,
    /// The Ed25519 key that authenticates its connections, in hexadecimal.
    pub transport_key: String,
    /// The libp2p peer id of the transport key.
    pub peer_id: String,
    /// What a rotation is waiting for.
    pub waiting_for: Option<String>,
}

/// A request to replace this node's transport key and signing key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateKeysRequest {
    /// The current `signing_key`, so that a repeated request cannot start a second rotation.
    pub signing_key: String,
    /// Proceed even if some members are unreachable. They must later catch up from a member whose keys they know.
    #[serde(default)]
    pub force: bool,
}
