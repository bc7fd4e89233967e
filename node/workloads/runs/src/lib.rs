//! Executes the runs that this region provides: stages their inputs, drives them through the adapters, serves their
//! live logs and stores their results.
//!
//! Placement, leases and retries belong to `node-tasks`, which sends the commands in `channel`. File storage and
//! transfer belong to `node-artifacts`, and the adapters talk to the platforms.
//!
//! ```text
//! Prepare -> fetch inputs from the origin -> Staged          Reattach -> find it -> Started | Ended | Lost
//! Start   -> Adapter::submit -> Started -> Ended {outputs and logs in the artifact store, pinned for the origin}
//! Renew, Cancel -> the adapter                               Release -> forget folder, inputs, pins
//! ```
//!
//! One task (`executor`) owns all run state and never blocks; slow operations run in the background and return a
//! `job::Done`. This crate persists only that a run is still staging: after a restart, runs are found in their backends and leases in the
//! negotiation's records. Commands and reports may be repeated.

mod activity;
pub mod backends;
pub mod cache;
pub mod channel;
pub mod custodians;
mod delivery;
mod ending;
mod environment;
mod events;
mod executor;
mod fetch_first;
mod finish;
mod folders;
mod housekeeping;
mod images;
mod job;
mod judging;
pub mod logs;
mod opening;
mod outage;
mod renewal;
mod report;
mod restore;
mod resupply;
pub mod review;
pub mod shared;
mod stage;
mod stall;
mod starting;
mod store_wait;
mod submission;
mod table;
pub mod usage;

pub use delivery::{StoredCheckpoint, checkpoint_has_work, store_checkpoint};
pub use executor::{ExecutorParts, ExecutorSettings, IsolationOf, PendingLimit, RunExecutor};
pub use images::{DOWNLOADS_PIN, ImagePins};
pub use outage::wait_for_backend;
pub use table::{RunSnapshot, RunTable};

#[cfg(test)]
mod tests;
