//! Services: replicas of a task that serve HTTP.
//!
//! ```text
//! routes -> service: versions and settings -> controller (sans-IO): which replicas exist
//!                                                 ^ tasks, probes, load     | stored first
//!                                               driver <--------------------+ submits, cancels, routes
//! ```
//!
//! A replica is one run of an ordinary task, so placement and billing treat it like any other. `node-gateway` carries
//! the requests. A service exists only at its origin.

mod controller;
mod dependants;
mod driver;
mod orphans;
mod polling;
pub mod routes;
mod service;
mod spending;
mod task;
mod versions;
mod view;

pub use service::Services;
