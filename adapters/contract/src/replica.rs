//! The variables by which a backend recognises the replica of a service. Older backends just pass them to the program.

/// The replica's number. Its origin stops it once a replacement is ready, so a shutdown waits for that.
pub const REPLICA_VARIABLE: &str = "SERVICE_REPLICA";
/// Asks for a network of its own, even if its pool has the machine's. A machine that cannot provide one removes it.
pub const OWN_NETWORK_VARIABLE: &str = "SERVICE_OWN_NETWORK";
