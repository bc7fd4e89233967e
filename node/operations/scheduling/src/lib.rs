//! The scheduling policy at run time: the ranking weights, who is served, and the limits.
//!
//! The node stores only the settings that differ from the configuration file, so the file still decides all others.
//! Placement starts with [`StoredPolicy::config`]; later changes reach the negotiator as an input. A preview ranks
//! stored decisions again and checks recent runs of other regions, and changes nothing.

mod history;
mod preview;
pub mod routes;
mod service;
mod store;

pub use history::{keep_history, restore_history};
pub use service::{Scheduling, SchedulingParts};
pub use store::{LoadError, StoredPolicy, ranking_weights};
