//! What the `local` backend and the runner do alike for a run's command: its variables and its termination.

pub mod devices;
#[doc(hidden)] // for the runner
pub mod fabric;
#[doc(hidden)] // for the runner
pub mod fullness;
pub mod load;
pub mod port;
pub mod termination;
pub mod variables;
