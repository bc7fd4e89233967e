//! The driver of the pending table: gossip, persistence, anti-entropy repair, and the leader's fallback proposals.
//!
//! Other members' statements are stored in the node's records by id, with the time they became pending. This node's own
//! statements are stored by `client` and are only listed and gossiped here.

mod driver;
mod repair;
#[cfg(test)]
mod tests;

pub use driver::{PendingDriver, PendingParts};
pub use repair::PendingRepair;
