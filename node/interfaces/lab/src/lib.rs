//! The lab: a demo federation (the ring) of real processes on one machine, a demo job, and checks of the job's results.
//!
//! The nodes are unaware of the lab. They run the binary that operators deploy, and the lab controls them only through
//! the CLI and the HTTP API.
//!
//! ```text
//! ring      configs/lab/ring.toml: regions, distances, the job
//! relays    simulated latency between the nodes
//! process   node processes and CLI invocations
//! founding  init, invite, join, approve
//! job       plan, run, logs, artifacts, check
//! activity  sample accounts, tasks and invoices for the portal
//! partner   a spreadsheet, a work order and a scripted engineer
//! up        the whole sequence, and shutdown
//! ```

mod activity;
pub mod check;
mod costs;
mod founding;
mod job;
mod leftovers;
mod partner;
pub mod process;
pub mod relay;
mod relays;
mod report;
pub mod ring;
mod shipped;
mod up;

pub use founding::{found, join};
pub use up::{Keep, LabCommand, UpArgs, up};
