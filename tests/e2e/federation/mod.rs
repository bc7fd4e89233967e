//! Founding and joining a federation, its registry, and placement across it.

mod dictionary;
pub(crate) mod governance;
pub(crate) mod joining;
mod paths;
mod pending;
mod pool_identifiers;
mod proposals;
mod proxy;
mod registry;
mod relaying;
mod releases;
mod ring;
pub(crate) mod rotation;
mod setup;
