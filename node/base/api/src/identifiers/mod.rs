//! Response types of `/v1/identifiers`, `/v1/dictionary` and `/v1/registry`.

pub mod requests;

use cpi::ids::StableKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Freshness of this replica of the registry.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct FreshnessView {
    /// The registry index applied here.
    pub index: u64,
    /// The latest leader timestamp applied here, RFC 3339 UTC. Null before the first.
    pub as_of: Option<String>,
    /// Milliseconds since then.
    pub age_ms: Option<u64>,
    /// The leader's member id, if known.
    pub leader: Option<String>,
}

/// A registered identifier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentifierView {
    /// The stable key: 26 characters.
    pub key: String,
    /// The canonical text of this revision.
    pub cpi: String,
    /// `active`, `retired`, `pending` (durable at its owner, not yet committed), or `refused` (it was pending at this
    /// node, the registry refused it, and no committed entry exists).
    pub state: String,
    /// Revision number, from 1. While pending, the revision to be replaced, or 0 for a new identifier.
    pub revision: u64,
    /// The member that owns it, as in `m7`.
    pub owner: String,
    /// The owner's region.
    pub owner_region: String,
    /// The registry index of this revision; 0 while pending.
    pub index: u64,
    /// When it was committed, RFC 3339 UTC.
    pub committed_at: Option<String>,
    /// Key of the successor that the owner named when retiring it.
    #[serde(default)]
    pub successor: Option<String>,
    /// The change that is waiting for a quorum. Present only if `state` is `pending`.
    #[serde(default)]
    pub pending: Option<PendingClaimView>,
    /// A pending change of this member that the registry refused. Shown for a week, at the member's own node only.
    #[serde(default)]
    pub refused: Option<RefusedClaimView>,
    /// Whether one of `disputes` is upheld. A disputed identifier stays `active`.
    #[serde(default)]
    pub disputed: bool,
    /// The open disputes that this node knows of. Omitted if there are none, and in reads of the past.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disputes: Vec<crate::disputes::IdentifierDispute>,
}

/// A claim that was acknowledged as pending and later refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedClaimView {
    /// `register`, `revise` or `retire`.
    pub change: String,
    /// The reason code, as in `causeway_registry_refused_total`.
    pub reason: String,
    /// The reason as a sentence.
    pub detail: String,
    /// When this node learned of it, RFC 3339 UTC.
    pub at: String,
}

/// A claim that is not yet committed. It may be refused, and another member may make the same claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingClaimView {
    /// `register`, `revise` or `retire`.
    pub change: String,
    /// When this node received it, RFC 3339 UTC.
    pub since: String,
}

/// The result of resolving one identifier.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct ResolvedView {
    /// The registered identifier.
    pub identifier: IdentifierView,
    /// The identifier's fields, expanded with the dictionary, plus the current status if a capacity digest reports it.
    /// Absent if the identifier's version is newer than this node can decode.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = description_schema)]
    pub description: Option<cpi::resolve::Description>,
}

/// A reference to the schema that `cpi` publishes.
pub fn description_schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
    utoipa::openapi::Ref::from_schema_name("Description").into()
}

/// One revision of an identifier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevisionView {
    /// Revision number, from 1.
    pub revision: u64,
    /// `registered`, `revised`, `retired`.
    pub change: String,
    /// The text of this revision.
    pub cpi: String,
    /// The registry index.
    pub index: u64,
    /// Commit time, RFC 3339 UTC.
    pub committed_at: String,
    /// The member that wrote it.
    pub owner: String,
}

/// Counts and exact capacities of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatisticsRow {
    /// The group's dimensions and values, for example `{"city": "G110100"}`. Empty for the overall total.
    pub group: BTreeMap<String, String>,
    /// Number of identifiers in the group.
    pub identifiers: u64,
    /// Servers they describe.
    pub servers: u64,
    /// Chips they describe.
    pub chips: u64,
    /// Declared capacity per precision, in GFLOPS. Different precisions are never summed.
    pub capacity_gflops: BTreeMap<String, u64>,
}

/// Status of this node's replica of the registry.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct RegistryStatusView {
    /// SHA-256 of the genesis, hexadecimal.
    pub federation: String,
    /// Raised by disaster recovery only.
    pub epoch: u64,
    /// The protocol version that all members support. It rises automatically once every member's node supports a later
    /// one.
    pub ring_version: u32,
    /// This node's member id.
    pub member: String,
    /// `leader`, `voter`, `learner` or `follower`.
    pub role: String,
    /// The leader's member id, if known.
    pub leader: Option<String>,
    /// The leader's region.
    pub leader_region: Option<String>,
    /// Raft's term.
    pub term: u64,
    /// The last entry in the log here.
    pub last_log_index: u64,
    /// The last entry known to be committed.
    pub commit_index: u64,
    /// The last entry applied here.
    pub applied_index: u64,
    /// The last entry in a snapshot here.
    pub snapshot_index: Option<u64>,
    /// The latest leader timestamp applied here, RFC 3339 UTC.
    pub as_of: Option<String>,
    /// Milliseconds since then.
    pub age_ms: Option<u64>,
    /// The voters' member ids.
    pub voters: Vec<String>,
    /// The learners' member ids.
    pub learners: Vec<String>,
    /// Registered identifiers.
    pub identifiers: u64,
    /// Number of identifiers waiting for a quorum.
    pub pending: u64,
    /// Hash of the state, if it was computed.
    pub state_hash: Option<String>,
}

/// A release of the data dictionary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseView {
    /// Its number.
    pub release: u32,
    /// `active` or `superseded`.
    pub state: String,
    /// The day it was issued.
    pub issued: String,
    /// SHA-256 of the release document, if it was published through the registry.
    pub sha256: Option<String>,
    /// The registry index that activated it.
    pub index: Option<u64>,
}

/// The acknowledgement of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegistrationAck {
    /// The identifier's stable key.
    pub key: StableKey,
    /// Its revision; 0 while it is pending.
    pub revision: u64,
    /// False if it is durable here but still waiting for a quorum.
    pub committed: bool,
}

/// A snapshot on the node's disk.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SnapshotView {
    /// Its folder.
    pub path: String,
    /// The last index in it.
    pub index: u64,
}
