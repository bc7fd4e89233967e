//! Tasks: submission, plans, placement, custody, events and results.
//!
//! `routes` calls `service`, which sends inputs to the `negotiation` driver and reads its read model. The driver runs the sans-IO
//! negotiator, persists its `records`, and passes run orders to `node-runs`.

mod admission;
pub mod checkpoints;
#[doc(hidden)] // for the program and for datasets
pub mod copies;
mod deferred;
#[doc(hidden)] // for providers and services
pub mod departures;
mod document_digests;
mod image_pins;
#[doc(hidden)] // for services
pub mod image_tags;
pub mod metrics;
pub mod negotiation;
pub mod observer;
#[doc(hidden)] // for the features that place data
pub mod places;
pub mod port;
#[doc(hidden)] // for guests and machines
pub mod pseudonyms;
pub mod quotas;
pub mod readiness;
pub mod records;
mod round_robin;
pub mod routes;
pub mod run_peers;
pub mod secrets;
pub mod service;
#[doc(hidden)] // for billing, and for the features that spend
pub mod spending;
#[doc(hidden)] // for billing, which adds the costs
pub mod table;
pub mod tickets;

#[doc(hidden)] // for the program
pub use image_pins::serve_image_pins;
#[doc(hidden)] // for the fuzz targets
pub use service::deferred::gather::copy_entries;
#[doc(hidden)] // for the fuzz targets
pub use table::metrics::parse as parse_metrics;
