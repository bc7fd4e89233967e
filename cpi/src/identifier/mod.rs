//! The Computing Power Identifier: text form, check characters, identity.
//!
//! The format is `cpi:1:X.Y.Y'/Z~extensions~check`. X gives the resource's owner and location, Y describes what it
//! offers, Y' describes one of its servers, and Z is the path to a node or chip. See `docs/reference/identifiers.md` for the
//! grammar and rules. This module checks only the syntax of codes; the [dictionary](crate::dictionary) checks that they
//! exist.

mod amount;
mod build;
mod canonical;
mod check;
mod cpi;
mod error;
pub mod extension;
mod field;
mod layout;
mod parse;
mod relay;
mod scan;

pub use amount::{Amount, Capacity, Unit};
pub use build::{ChipQuantity, CpiFields, PathFields};
pub use cpi::{Cpi, CpiPath};
pub use error::{CpiError, CpiErrorKind};
pub use extension::Extension;
pub use field::CpiField;
pub use parse::TEXT_BYTES_MAX;
pub use relay::{NewerCpi, Relayed};
pub use scan::check_enterprise;
