//! Founding and joining a federation, its registry, and placement across it.

pub(crate) mod governance;
pub(crate) mod joining;
mod paths;
mod pending;
mod pool_identifiers;
mod proxy;
mod registry;
mod relaying;
mod releases;
mod ring;
mod rotation;
mod setup;
