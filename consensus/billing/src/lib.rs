//! Sans-IO billing: meters, rating, receipts that provider and buyer both sign, and a double-entry ledger.
//!
//! ```text
//! provider: lease -> Meter -> Receipt -> signed batch ------------> buyer: checks it against its Award and Ending
//!           ledger <- Sale <------------ signed verdicts <---------        Purchase -> ledger
//! ```
//!
//! A receipt covers its run from the start, and replaces the run's earlier receipts. The ledger posts the difference
//! between a run's state before and after a change. Together these make lost, repeated and reordered messages harmless.
//!
//! Agreed receipts add up to a [`month::Month`] for each partner. A [`statement::Statement`] that both sign closes it,
//! and is settled by [`payment`]s.
//!
//! Billing only observes placement ([`Observation`]); [`tariff`]s and [`budget`]s reach it as settings. A run in the buyer's own region is a
//! sale and a purchase at one node, and takes the same path.

mod accrual;
pub mod allocation;
mod book;
mod booking;
pub mod budget;
mod buyer;
pub mod change;
pub mod charging;
mod check;
pub mod commitment;
pub mod debt;
pub mod estimate;
pub mod incident;
pub mod ledger;
mod machine;
pub mod measure;
pub mod memory;
mod meter;
pub mod money;
pub mod month;
pub mod netting;
pub mod observation;
pub mod payment;
pub mod period;
pub mod prepaid;
pub mod proof;
pub mod rating;
pub mod receipt;
pub mod recovery;
pub mod rental;
pub mod rounding;
pub mod run;
mod seller;
mod settlement;
pub mod spending;
pub mod statement;
mod step;
pub mod store;
pub mod tariff;
#[cfg(test)]
mod tests;

pub use booking::{SignedBooking, SignedPurchase};
pub use machine::{Billing, Commit, Config, Counts, Dispute, Identity, ReceiveError, SettleError};
pub use observation::Observation;
pub use settlement::{DAY_MS, SettlementConfig};

pub use booking::{BOOKING_SKEW_MS, is_cancellation_fee, signed_until};
pub use charging::egress::{EgressCharge, egress_charge};
