//! Converts the records of earlier releases to the current format, so that features know only today's rows.
//!
//! The records have one format number (`consensus_store::Format`), and `Records::open` refuses any but the current one.
//! The old shapes of rows and their conversions are the ordered list in `steps`. Old rows arrive in two ways, and both
//! pass through that list:
//!
//! - A `records` folder: at a start, a standby's takeover, a restore or a drill. [`migrate`] converts a copy and swaps
//!   the folders, so a crash leaves either the old records or the new ones.
//! - A deposit that returns from the escrow: [`convert_deposit`].
//!
//! The migration of a folder also leaves the old release's defaults of the configuration next to it (`defaults`).
//!
//! A standby converts nothing while it follows. Its copy has the format of the active node.
//!
//! No row is dropped. One that cannot be decoded stays as it is, and is logged with its table and key.

pub mod boundary;
mod check;
mod defaults;
mod deposit;
mod error;
mod folder;
mod history;
mod steps;
#[cfg(test)]
mod tests;

pub use defaults::Configured;
pub use deposit::{BASELINE, DepositRows, convert_deposit};
pub use error::MigrateError;
pub use folder::{Migrated, migrate, recover};
pub use history::{Migration, last_migration};
pub use steps::convert_each;
