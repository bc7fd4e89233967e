//! The protocols between nodes, as sans-IO state machines: the registry's state, task negotiation, task custody, membership
//! votes and operations on machines.
//!
//! Nothing here opens a socket or a file, so `netsim` runs the same code as the daemon. Replication of the registry is in
//! `consensus-raft`, storage in `consensus-store`.

#[doc(hidden)]
pub mod admission;
pub mod capability;
pub mod catalogue;
pub mod codec;
pub mod custody;
pub mod envelope;
pub mod extension;
pub mod freshness;
#[doc(hidden)]
pub mod internal;
pub mod legacy;
pub mod membership;
pub mod negotiation;
pub mod operation;
pub mod pair;
pub mod registry;
pub mod schedule;
mod table;
pub mod time;
