//! This region's supply of capacity: pools, the plugins that drive them, operations on machines, and capacity digest
//! gossip.

pub mod adapters;
pub mod additions;
pub mod digests;
pub mod elastic;
pub mod hosts;
pub mod identifiers;
pub mod operations;
pub mod plugins;
pub mod pools;
pub mod routes;
mod workers;
