//! The data dictionary: numbered releases of codes for cities, industries, service and server types, and chips.
//!
//! A release is a JSON document. Other crates sign and publish it; this module loads it, and callers replace it as a
//! whole. Codes are never removed and keep their index. They can only expire (`valid_to`) and name a `successor`, so
//! old identifiers always resolve.

mod builtin;
pub mod difference;
mod entry;
mod names;
mod release;
mod reported;
mod table;

pub use builtin::generic_model;
pub use entry::{Chip, City, Code, Entry, Industry, PlatformNames};
pub use names::ChipName;
pub use release::{Dictionary, LoadDictionaryError, ReleaseDocument, ResourceName};
pub use table::Table;
