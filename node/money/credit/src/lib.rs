//! Credit at a node: collects evidence, keeps scores and their history, exchanges ratings, and handles appeals and probes.
//! The formula and the rules of evidence are in `consensus-credit`.
//!
//! ```text
//! placement's write, billing's write --> queue --\                 /--> history, tallies --> routes, peers
//! invoices, orders, disputes, probes -------------+--> Draft (one write)
//! peers' ratings and appeals --------------------/                 \--> scores --> negotiator
//! ```
//!
//! Placement and billing add to the queue in their own atomic writes, and a row leaves it in the write that counts it. The
//! other sources are read again after a restart. Every fact leaves a marker, so it counts once whenever the node crashes.

mod appeals;
mod collector;
mod metrics;
mod peers;
mod probes;
mod queue;
pub mod routes;
mod scores;
mod service;
mod sources;
mod store;

pub use queue::EvidenceQueue;
pub use scores::stored_scores;
pub use service::{Credit, CreditParts};

use consensus_base::time::Timestamp;
use node_api::problem::{ApiError, Code};
use node_api::time::now;

fn from_jiff(at: jiff::Timestamp) -> Timestamp {
    Timestamp(u64::try_from(at.as_millisecond()).unwrap_or(0))
}

fn internal(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the credit records: {error}"))
}

fn conflict(detail: String) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}
