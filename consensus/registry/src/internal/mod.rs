//! The registry's commands and log entries as the product uses them.
//!
//! They succeed the released types of the same names, which cannot grow. A new command needs a variant of [`Command`],
//! a ring version, and an encoding in `encoding.rs`.

mod command;
pub(super) mod encoding;
mod entry;
#[cfg(test)]
mod tests;

pub use super::pending::claim::refused_claims;
pub use command::Command;
pub use entry::{Entry, EntryBody, Statement};
