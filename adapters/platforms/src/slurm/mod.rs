//! The `slurm` backend. Partitions are pools, and each job executes `causeway-runner`.
//!
//! ```text
//!  SlurmAdapter -- Jobs (by tag) -- Poller -- Table -- Accounts -- Transport -+- Rest --- slurmrestd
//!       |--------- Nodes (servers, classes, chips, limits) --------'      `- Commands --- ssh --- sbatch, squeue
//!       |--------- JobSpec and Script: what a job requests, and what it executes
//!       |--------- Profiles: the form in which the site accepts jobs, measured with trial jobs
//!       |--------- Avoidance: lifts a waiting job's exclusion of suspect nodes
//!       |--------- Gatherer: batches runs of the same shape into a job array
//!       |--------- Console: reads the output of a job whose runner did not report
//!       `--------- holds: a sleeping placeholder job reserves capacity for a run
//! ```
//!
//! All state can be recovered from Slurm: a job's comment names its owner, and its name is the run's tag. Conversions
//! are defined in `configs/rules/slurm.toml`; the code handles only what rules cannot express. Because a controller may
//! lose or resurrect jobs, they are identified by tag, never by job ID alone.

mod accounts;
mod adapter;
mod answers;
mod array;
mod avoidance;
mod backend;
mod chips;
mod classes;
mod commands;
mod config;
mod console;
mod convert;
mod downloads;
mod gatherer;
mod gres;
mod health;
mod images;
mod jobs;
mod known;
mod limits;
mod listing;
mod maintenance;
mod nodes;
mod npus;
mod poller;
mod profile;
mod reservation;
mod rest;
mod sandbox;
mod script;
mod shared;
mod site;
#[cfg(test)]
mod stand_in;
mod submission;
mod table;
#[cfg(test)]
mod tests;
mod timing;
mod token;
mod transport;
mod verdict;
mod volumes;

pub use adapter::SlurmAdapter;
pub use backend::SlurmBackend;
pub use commands::fuzzing;
pub use config::SlurmConfig;
