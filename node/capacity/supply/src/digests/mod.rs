//! Tells the negotiator about other regions: members, round-trip times, pools and identifiers.
//!
//! `exchange` runs the [catalogue protocol](consensus_core::catalogue). `driver` follows the members
//! and the registry.

mod driver;
mod exchange;

#[cfg(test)]
mod tests;

pub use driver::{DigestParts, IdentifierLookup, News, start};
