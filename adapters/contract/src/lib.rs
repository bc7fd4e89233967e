//! The contract between a node and its backends: the [`contract::Adapter`] trait, its request and resource types, and the vault
//! that holds backends' credentials.

pub mod attach;
pub mod bootstrap;
pub mod chips;
pub mod contract;
pub mod gang;
pub mod host;
pub mod job;
pub mod limits;
pub mod resources;
pub mod run_key;
pub mod sync;
pub mod ticket;
pub mod usage;
pub mod vault;
pub mod volume;
