//! A region's second node: it holds a copy of everything that the region acknowledges, and takes over.
//!
//! `consensus_registry::pair` decides the roles, and `node_membership::witness` reaches the registry. This crate drives that
//! state machine, links the two machines, and copies the records, the files and the registry's state.
//!
//! ```text
//! active:   records, files --> gate --> stream ==TLS==> standby: the same files, its own records
//!           driver <========== heartbeats ===========> driver --> witness
//! ```
//!
//! Its threads do not use the region's runtime, because they outlast the region and must run while its writers wait. In a
//! region without a standby none is started, and no write passes the gate.

mod addresses;
mod control;
mod driver;
mod gate;
pub mod join;
mod layout;
mod link;
mod listener;
pub mod metrics;
mod registry_copy;
pub mod routes;
mod service;
mod stored;
mod stream;
mod switch;
mod takeover;

pub use addresses::Addresses;
pub use service::{Region, Standby};
pub use stream::fuzzing;
