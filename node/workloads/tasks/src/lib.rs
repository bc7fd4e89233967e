//! Tasks: submission, plans, placement, custody, events and results.
//!
//! `routes` calls `service`, which sends inputs to the `negotiation` driver and reads its read model. The driver runs the sans-IO
//! negotiator, persists its `records`, and passes run orders to `node-runs`.

mod admission;
pub mod checkpoints;
pub mod copies;
mod deferred;
pub mod departures;
mod document_digests;
pub mod holds;
mod image_pins;
pub mod image_tags;
pub mod metrics;
pub mod negotiation;
pub mod observer;
pub mod places;
pub mod privacy;
pub mod pseudonyms;
pub mod quotas;
pub mod readiness;
pub mod records;
mod round_robin;
pub mod routes;
pub mod run_peers;
pub mod secrets;
pub mod service;
pub mod spending;
pub mod table;
pub mod tickets;

pub use image_pins::serve_image_pins;
pub use service::deferred::gather::copy_entries;
pub use table::metrics::parse as parse_metrics;
