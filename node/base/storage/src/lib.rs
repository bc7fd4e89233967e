//! What all features share on disk: the data folder and its lock, typed record tables, free-space checks, and the encrypted
//! file format of artifacts.

pub mod ballast;
pub mod disk;
pub mod encrypted;
pub mod folder;
mod table;
pub mod tables;

pub use table::{AsKey, DecodeError, Key, Rows, Table};
