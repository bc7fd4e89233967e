//! What all features share on disk: the data folder and its lock, typed record tables, free-space checks, and the encrypted
//! file format of artifacts.

pub mod ballast;
pub mod disk;
pub mod encrypted;
pub mod folder;
#[doc(hidden)]
pub mod gate;
#[doc(hidden)]
pub mod layout;
#[doc(hidden)]
pub mod restore;
mod table;
pub mod tables;

pub use table::{AsKey, DecodeError, Key, Rows, Table};

/// Plumbing between the node's crates. This is no API: any release may change it.
#[doc(hidden)]
pub mod internal {
    pub use crate::table::declared::{AnyTable, DeclaredTables, RowCounts, check_all_rows};
    pub use crate::{gate, layout, restore};
    pub use inventory;
}
