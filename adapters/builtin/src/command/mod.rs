//! What the `local` backend and the runner do alike for a run's command: its variables and its termination.

mod activation;
pub mod devices;
pub mod fabric;
pub mod fullness;
pub mod leftovers;
pub mod load;
pub mod port;
pub mod termination;
pub mod variables;
