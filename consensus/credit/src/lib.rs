//! Sans-IO credit scores of members and partners. `docs/sell/credit.md` publishes the formula.
//!
//! ```text
//! negotiator's records -> Observer --+
//! probes, receipts, payments --------+-> Evidence -> Ledger --+-> score -> ranking
//! other members' signed ratings -> RatingTable -> median -----+
//! ```
//!
//! The [`Ledger`] holds only daily sums. The driver stores each piece of evidence, signs and sends ratings, and runs the
//! probes that [`probe`] schedules and judges.

mod evidence;
pub mod formula;
mod ledger;
mod observer;
pub mod probe;
pub mod rating;
#[cfg(test)]
mod tests;

pub use evidence::{Citation, Evidence, EvidenceId, Kind, Subject};
pub use formula::{Points, Tally};
pub use ledger::{Entry, Ledger};
pub use observer::Observer;
pub use rating::RatingTable;
