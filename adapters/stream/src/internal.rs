//! How an origin learns whether a replica has got the network of its own that it asked for. This is no API.

/// Why a replica on several servers has not.
pub const RANKS_SHARE_NETWORK: &str = "its ranks must reach each other";
/// A virtual file of the entry server. It holds that cause, or is empty. A release before 0.4.0 does not find it.
pub const SHARED_NETWORK_FILE: &str = "/proc/causeway/shared-network";
