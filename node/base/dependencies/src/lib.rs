//! The record of what depends on what, like the owner references and finalizers of Kubernetes.
//!
//! ```text
//! each feature's Source --objects, with owners and uses--> graph: the dependants of a target
//!          ^                                                  |
//!          '---- end or move, users before what they use -- Removal: refuse, or cascade
//! ```
//!
//! Nothing is stored here. Features derive their objects from their own rows, so the record cannot differ from those
//! after a crash or a restore. An object that spans two regions has a row in both, so no check needs a peer.
//!
//! Sources also list their *holdings*: which other regions have the data of a project's objects. Policies work from those.

mod graph;
mod holding;
mod object;
mod record;
mod removal;
mod routes;
#[cfg(test)]
mod tests;

pub use graph::Dependant;
pub use holding::{Holding, Presence};
pub use object::{Effect, Id, Kind, Object};
pub use record::{Dependencies, Source, unreadable};
pub use removal::{Mode, Plan, Removal, RemovalQuery};
pub use routes::router;
