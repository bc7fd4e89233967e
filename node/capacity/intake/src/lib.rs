//! Resource intake: pools that are defined at run time, the sources and the review of their data, the partners that own
//! them, and `disputes` of identifiers.
//!
//! `state` holds the definitions and derives from them what `node-supply` applies. Every change edits a draft of that
//! state, which `service` applies and stores whole or not at all.

pub mod disputes;
mod partners;
mod pools;
pub mod routes;
mod service;
mod state;

pub use service::{Intake, IntakeParts};
pub use state::{RestoreError, restore};
