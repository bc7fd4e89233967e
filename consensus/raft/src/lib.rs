//! Replication of the registry: openraft on top of `consensus-store` and a pluggable transport between members.
//!
//! ```text
//! propose -> (forward to the leader) -> client_write -> log (synced) -> quorum -> apply -> Response
//! ```
//!
//! A node always serves reads from its local replica, and reports how fresh that replica is.
//!
//! Futures that other crates await are boxed. Otherwise the body of each `async fn`, and all of openraft with it, would
//! be compiled again in every calling crate.

mod claims;
mod clock;
mod follow;
#[cfg(test)]
mod follow_tests;
mod forwarded;
mod gather;
#[cfg(test)]
mod golden;
mod handle;
mod lead;
#[cfg(test)]
mod linear;
mod log_store;
mod network;
mod pace;
mod pipeline;
mod proposer;
mod reading;
mod recover;
#[cfg(test)]
mod recover_tests;
#[cfg(test)]
mod release_tests;
mod rounds;
mod running;
mod serve;
mod snapshots;
mod sources;
mod start;
mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod timers;
mod transport;
mod types;
mod uptime;
mod voters;
mod warm;
mod wire;

pub use clock::use_clock;
pub use consensus_registry::freshness::beacon::{Beacon, Proof};
pub use consensus_registry::freshness::moment::Moment;
pub use consensus_registry::propose_error::ProposeError;
pub use gather::Gather;
pub use handle::RegistryHandle;
pub use recover::{LaterEntries, RESTORED, RecoverError, Recovered, recover};
pub use running::StartError;
pub use start::RegistryOptions;
pub use status::{Committed, Freshness, ReadError, RefusalWatch, RegistryStatus, Role, SnapshotError};
pub use timers::TimerFloor;
pub use transport::{RaftClass, RaftTransport, TransportError};
