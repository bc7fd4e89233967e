//! Regions in one process, for the unit tests of features under `#[tokio::test(start_paused = true)]`.
//!
//! A [`Node`] has what a feature is started with. Its records, its mesh's endpoints and its negotiator's prices are the
//! real ones. The wall clock, the links between regions and the backend are simulated, and no task is placed.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test reports its line")]

mod backend;
mod clock;
mod disk;
mod network;
mod node;
mod receipts;

pub use backend::{Backend, POOL, PRICE_HOUR_MICRO, pool};
pub use clock::{DAY, HOUR, MINUTE, MONTH_END, SECOND, run_for, skip};
pub use network::{HOME, HOST, Network, THIRD};
pub use node::{FEDERATION, Node, PROJECT, RUN};
pub use receipts::{agreed_receipts, assert_charged};
