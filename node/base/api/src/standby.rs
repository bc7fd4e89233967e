//! A region's two nodes: their status, invitations and promotion.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One node's view of itself and the region's other node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbyStatus {
    /// This node's role: `active` or `standby`.
    pub role: String,
    /// The standby's state: `in_sync`, `catching_up`, `unreachable` (the other node is silent), `blocked` (the active node
    /// completes no write, because the standby may have taken over) or `none`.
    pub state: String,
    /// Rises with each change of the active node.
    pub generation: u64,
    /// Whether the standby has every acknowledged write.
    pub in_sync: bool,
    /// Whether the standby would take over by itself.
    pub automatic: bool,
    /// The bytes of files that the active node has still to send.
    pub backlog_bytes: u64,
    /// Why copying or a takeover last failed, until it succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The other node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<StandbyPeer>,
}

/// The region's other node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbyPeer {
    /// Its address for this node, such as `10.0.0.2:7483`.
    pub address: String,
    /// Its API, such as `https://10.0.0.2:7480`.
    pub url: String,
    /// Its program's version, such as `0.3.0`.
    pub version: String,
    /// The age of its last heartbeat. Absent if there has been none since this node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
}

/// A request for a standby's token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InviteStandby {
    /// Validity in seconds, 1 to 86400. Default 900.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 86400)]
    pub ttl_s: Option<u64>,
}

/// A token that admits one standby, which then receives all of the region's data and keys. It is shown once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbyInvitation {
    /// For `causeway standby join`.
    pub token: String,
    /// Where the standby connects, such as `10.0.0.1:7483`.
    pub address: String,
    /// When the token expires.
    #[schema(value_type = String)]
    pub expires_at: jiff::Timestamp,
}

/// A request to make the standby the active node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PromoteStandby {
    /// In a planned switch, gives up the runs on the active node's own machine. If the other node is silent, accepts
    /// that acknowledged writes may be lost.
    #[serde(default)]
    pub force: bool,
}
