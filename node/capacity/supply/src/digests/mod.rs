//! Tells the negotiator about other regions: members, round-trip times, pools and identifiers.
//!
//! `exchange` runs the [catalogue protocol](consensus_core::catalogue). Peers of releases before 0.3.0 have signed
//! capacity digests instead: `gate` verifies theirs, and `asking` schedules the requests that carry ours to them.

mod asking;
mod driver;
mod exchange;
mod gate;

#[cfg(test)]
mod tests;

pub use driver::{DigestParts, IdentifierLookup, News, start, start_with_catalogue};
pub use gate::{DigestGate, Judgement, Received, gate};
