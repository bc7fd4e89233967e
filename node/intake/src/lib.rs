//! Resource intake: pools that are defined at run time, by API or from a spreadsheet, and the partners that own them.
//!
//! `state` holds the definitions and derives from them what `node-supply` applies. Every change edits a draft of that
//! state, which `service` applies and stores whole or not at all.

mod partners;
mod pools;
pub mod routes;
mod service;
mod state;

pub use service::{Intake, IntakeParts};
pub use state::{RestoreError, restore};
