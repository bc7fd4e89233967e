//! What all features share on disk: the data folder and its lock, typed record tables, free-space checks, and the encrypted
//! file format of artifacts.

pub mod ballast;
pub mod disk;
pub mod encrypted;
pub mod folder;
pub mod gate;
pub mod layout;
pub mod restore;
mod table;
pub mod tables;

pub use inventory;
pub use table::declared::{AnyTable, DeclaredTables, RowCounts, check_all_rows, find_damaged_rows};
pub use table::{AsKey, DecodeError, Key, Rows, Table};
