//! The node's pure machines on a virtual clock and a virtual WAN. No decision code of its own.
//!
//! A [`World`] holds regions; each drives the very `Negotiator` that the daemon drives. Messages take their latency, may
//! be lost or doubled; disks sync after a while and lose what they had not synced when a node crashes; runs outlive their
//! node, as they do under their supervisors. The same seed gives the same trace. Invariants watch every step.

mod abridged;
pub mod architectures;
pub mod bench;
pub mod bug;
pub mod capacity;
pub mod catalogue;
pub mod cli;
pub mod convert;
mod course;
pub mod disk;
mod distribution;
pub mod evaluate;
pub mod executor;
pub mod experiment;
mod faults;
mod gossip;
pub mod html;
pub mod input;
pub mod invariants;
mod lived;
pub mod metrics;
pub mod mishaps;
pub mod node;
pub mod oracle;
mod perform;
mod queue;
pub mod regions;
pub mod registry;
pub mod report;
mod runs;
pub mod scenario;
mod steps;
pub mod story;
pub mod testing;
pub mod told_starts;
pub mod trace;
pub mod wan;
pub mod world;

pub use scenario::Scenario;
pub use world::World;
