//! The HTTP server and what all routes share: middleware, extractors, idempotency keys, event streams, the audit log and the
//! OpenAPI document.
//!
//! Each feature crate has its own routes; `node::http` merges them.

pub mod address;
pub mod audit;
pub mod audited;
pub mod authenticate;
pub mod authorize;
pub mod caller;
mod certificate;
pub mod document;
pub mod download;
mod examples;
pub mod extract;
pub mod fresh;
pub mod guard;
pub mod handler;
pub mod idempotency;
mod json_limits;
pub mod middleware;
pub mod precondition;
pub mod refusals;
pub mod server;
pub mod state;
pub mod status;
pub mod stream;
pub mod system;
pub mod task_lookup;
mod task_names;
pub mod ticket;
pub mod ticket_listener;
