//! A deterministic simulator that runs the node's sans-IO state machines on a virtual clock and a virtual WAN. It has
//! no placement logic of its own.
//!
//! A [`World`] holds regions, each driving the same `Negotiator` as the daemon. Messages are delayed and may be lost or
//! duplicated. Disks take time to sync and lose unsynced records in a crash. Runs outlive their node, as they do under
//! real supervisors. The same seed always produces the same trace, and invariants are checked at every step.

mod abridged;
pub mod architectures;
pub mod bench;
mod billing;
pub mod bug;
pub mod capacity;
pub mod catalogue;
pub mod charges;
pub mod cli;
pub mod convert;
mod course;
pub mod credit;
pub mod disk;
mod distribution;
pub mod evaluate;
mod exchange;
pub mod executor;
pub mod experiment;
mod faults;
mod goodput;
mod gossip;
mod governance;
pub mod grants;
pub mod html;
pub mod input;
pub mod invariants;
mod lived;
mod market;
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
pub mod standby;
mod steps;
pub mod story;
pub mod testing;
pub mod told_starts;
pub mod trace;
pub mod wan;
pub mod world;

pub use scenario::Scenario;
pub use world::World;
