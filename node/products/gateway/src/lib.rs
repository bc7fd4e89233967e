//! The gateway of services: `/openai/v1`, the listener for other HTTP services, keys and usage.
//!
//! ```text
//! request -> key and limits -> queue -> router -> pooled connection ==stream==> replica
//!                                ^------ retry, before the first byte ------'      response -> meter -> usage
//! ```
//!
//! `health` takes out the replicas whose requests fail or stall. `node-services` reads those verdicts, keeps the replicas
//! alive, and names them to the [`Gateway`]. `node-streams` carries the bytes. Only
//! keys and counts are stored, and no part of a request or response is logged.

mod call;
mod check;
mod connection;
mod dependants;
mod engine_api;
mod failure;
mod forward;
pub mod fuzzing;
mod gateway;
mod health;
mod keys;
mod link;
mod meter;
mod network;
mod rejection;
mod relay;
mod request;
mod router;
pub mod routes;
mod service;
pub mod table;
mod traffic;
mod usage;

pub use gateway::{Gateway, Load};

use node_api::problem::{ApiError, Code};

/// A service's name in tables and in the listener's paths.
fn service_id(project: &str, name: &str) -> String {
    format!("{project}/{name}")
}

fn storage_failed(error: consensus_store::StoreError) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the keys and usage of services: {error}"))
}
