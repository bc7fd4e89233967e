//! The response headers with which clients follow a takeover by a region's standby node.

/// The API URLs of both nodes, separated by commas. A region without a standby does not send it.
pub const ADDRESSES_HEADER: &str = "causeway-addresses";

/// `true` on every response of a node that is not the active one. If the status is 503, the request had no effect.
pub const STANDBY_HEADER: &str = "causeway-standby";
