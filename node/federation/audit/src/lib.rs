//! Makes the audit log tamper-evident and searchable. `node-http` writes its hash chain.
//!
//! A chain shows edits, but not a cut tail or a chain that was recomputed. So the node signs the chain's head and
//! sends this checkpoint to its peers, which keep it. Verification reads the log once and compares it with every
//! checkpoint that it can get.

mod checkpoint;
mod export;
pub mod routes;
mod search;
mod service;
mod store;
#[cfg(test)]
mod tests;
mod verify;

pub use service::{Audit, AuditParts};
pub use verify::{OfflineOptions, verify_offline};
