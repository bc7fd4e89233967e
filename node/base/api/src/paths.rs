//! Response types of `/v1/paths`: how a node reaches the other members, and how they reach it.
//!
//! Nodes send these to each other too, so a new field needs `#[serde(default)]`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What carries a connection between two regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PathTransport {
    /// QUIC over UDP.
    Quic,
    /// TCP.
    Tcp,
    /// TCP through the HTTP proxy of the side that dials.
    Proxy,
    /// Another member forwards it.
    Relay,
}

/// The side that opens a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PathDirection {
    /// The reporting node dials the peer.
    Outbound,
    /// The peer dials the reporting node.
    Inbound,
}

/// One way between two regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PathView {
    /// What carries it.
    pub transport: PathTransport,
    /// Which side dials.
    pub direction: PathDirection,
    /// The region that forwards it, if it is relayed.
    pub relay: Option<String>,
}

/// What a node knows of its paths to one member, without testing them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PeerPathsView {
    /// The member's region.
    pub region: String,
    /// The path of votes, leases and sessions; null while the member is away.
    pub control: Option<PathView>,
    /// The path of the last transfer that had a connection of its own; null if there was none on the current route.
    pub bulk: Option<PathView>,
    /// The smoothed round trip on `control`, in ms.
    pub rtt_ms: Option<f64>,
    /// The share of packets that `control` lost when it was last measured, 0 to 1. For QUIC it counts both directions.
    pub loss: Option<f64>,
    /// The rate at which this node received in the last test, in bytes per second.
    pub bytes_per_second: Option<u64>,
    /// The algorithm with which this node sends bulk data to the member, as in `bbr`; null if it is not known yet.
    pub congestion_control: Option<String>,
    /// What is wrong with these paths and what to do about it; null if nothing is known to be.
    pub remedy: Option<String>,
}

/// Whether other members can dial a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReachabilityView {
    /// The regions that tried. If there is none, nothing is known.
    pub checked_by: Vec<String>,
    /// The IP addresses from which they saw this node's connections.
    pub observed_addresses: Vec<String>,
    /// The multiaddresses at which one of them reached this node.
    pub reachable_addresses: Vec<String>,
    /// Whether one of them reached it over UDP.
    pub udp: bool,
    /// Whether one of them reached it over TCP.
    pub tcp: bool,
}

/// One node's paths to all other members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodePathsView {
    /// The node's region.
    pub region: String,
    /// Whether other members can dial it.
    pub reachability: ReachabilityView,
    /// Whether it forwards connections between other members (`mesh.relay`).
    pub relays: bool,
    /// Whether it connects through other members (`mesh.use_relays`).
    pub uses_relays: bool,
    /// The other members.
    pub peers: Vec<PeerPathsView>,
}

/// The test of one path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PathTestView {
    /// The path.
    pub path: PathView,
    /// Whether votes, leases and sessions use it now.
    pub carries_control: bool,
    /// Whether transfers use it now.
    pub carries_bulk: bool,
    /// Why it does not work; null if it does.
    pub failure: Option<String>,
    /// The round trip in ms.
    pub rtt_ms: Option<f64>,
    /// The share of lost packets, 0 to 1. For QUIC it counts both directions. Null on a relay, and for a proxy it counts
    /// only the way to the proxy.
    pub loss: Option<f64>,
    /// The rate of one stream to the peer, in bytes per second. A transfer uses several.
    pub send_bytes_per_second: Option<u64>,
    /// The rate of one stream from the peer, in bytes per second.
    pub receive_bytes_per_second: Option<u64>,
    /// The algorithm with which this node sends, as in `bbr`.
    pub congestion_control: Option<String>,
    /// The algorithm with which the peer sends.
    pub peer_congestion_control: Option<String>,
}

/// The test of all paths to one member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PeerTestView {
    /// The member's region.
    pub region: String,
    /// Whether it is connected.
    pub is_connected: bool,
    /// The candidates, whether they work or not.
    pub paths: Vec<PathTestView>,
    /// What is wrong and what to do about it, the most important first. Empty if all is well.
    pub remedies: Vec<String>,
}
