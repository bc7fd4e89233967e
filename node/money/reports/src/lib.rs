//! Statistics over time: hourly, daily and monthly rollups of capacity, tasks, usage and cost. See docs/sell/reports.md.
//!
//! ```text
//! capacity digests, registry --sample--> Sites --\
//! placement's write --task ids-------\            +--> Rollups --> records <-- query <-- routes
//! billing's write --changed receipts--+--> queue -/
//! ```
//!
//! Placement and billing add to the queue in their own atomic writes. The collector deletes from it in the write that
//! updates the rollups, so that everything is counted exactly once, whenever the node crashes.

mod calendar;
mod collector;
mod query;
mod rollup;
pub mod routes;
mod rows;
mod service;
mod sites;
mod sponsor;
mod statements;
#[cfg(test)]
mod tests;

pub use service::{ReportParts, Reports};

/// A failure to read or write the rollups or their sources.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Store(#[from] consensus_store::StoreError),
    #[error(transparent)]
    Tasks(#[from] node_tasks::records::TaskRecordsError),
}
