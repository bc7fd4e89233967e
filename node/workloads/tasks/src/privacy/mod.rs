//! Lets only a task's origin, its user and the regions that are bound to run it read it.
//!
//! The origin's own records are plain. The negotiation driver encrypts what it sends to custodians and decrypts what it
//! receives from them (`wire`, `records`), so a custodian stores, and an adopter places, only an outline. A region that is
//! asked gets a blank outline.
//!
//! ```text
//! origin's secret -> three pieces -> task's key (`keys`)
//!                    two for each custodian (`shares`)
//! bound provider  <- the key from the origin or, if that is silent, the pieces of two custodians (`documents`)
//! ```
//!
//! A provider encrypts its reports for any holder but the origin. `node_artifacts` does the same for files.

mod documents;
mod keys;
mod records;
mod shares;
#[cfg(test)]
mod tests;
mod wire;

pub use documents::DocumentDelivery;
pub(crate) use keys::{KeyRing, OriginSecret, RUN_DOCUMENTS};
pub(crate) use shares::SHARES;
