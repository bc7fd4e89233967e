//! Workspaces: tasks for interactive work, with a lasting home volume.
//!
//! ```text
//! create -> volume NAME-home       start -> an ordinary task that sleeps, with that volume as HOME
//! stop, or idle after a warning -> the task is cancelled       delete -> the volume is deleted
//! ```
//!
//! The home gets a snapshot after each stop, and a start restores a lost home from the newest.
//!
//! Its owner's task document gives it inputs, an environment, volumes and a placement. Placement, billing and entering
//! treat the task like any other. A workspace exists only at its origin.

mod dependants;
mod idle;
mod limit;
mod names;
mod orphans;
mod recovery;
pub mod routes;
mod service;
mod spec;
mod task;

pub use service::Workspaces;
pub use task::fields_with_home;
