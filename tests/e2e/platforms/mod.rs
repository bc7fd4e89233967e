//! Backends and their plugins, as a node uses them.

mod adapters;
mod backends;
mod isolation;
pub(crate) mod operations;
mod sdk;
mod waiting;
