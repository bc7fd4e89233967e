//! The encrypted file format of artifacts: its keys, its cipher and a reader.

pub mod cipher;
pub mod content;
pub mod keys;
