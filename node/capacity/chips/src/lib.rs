//! The identifiers of single chips, which their owner resolves.
//!
//! A chip's identifier is that of its pool with a path, and is never registered. Without its path it leads to the
//! pool's entry in the registry, and so to the owner. The owner answers from what its hosts last reported.
//!
//! - `naming` derives the identifiers.
//! - `owner` serves the calls in `protocol`, and keeps private pools to its own region.
//! - `queries` makes those calls for `routes` and for the registry's resolve route.
//! - `confinement` turns the path in a task's placement into the worker and the chips that the task may use.

#![doc(hidden)]

mod confinement;
mod naming;
mod owner;
mod protocol;
mod queries;
mod routes;

pub use routes::router;

use consensus_store::Records;
use cpi::ids::MemberId;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_registry::dictionary::DictionaryService;
use node_registry::identifiers::IdentifierService;
use node_supply::hosts::Hosts;
use node_supply::plugins::Plugins;
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;

/// What [`Chips`] uses.
pub struct ChipParts {
    /// This region.
    pub me: MemberId,
    /// Stores which pools are private.
    pub records: Records,
    /// Reaches the owners.
    pub mesh: MeshHandle,
    /// Names the regions.
    pub members: KnownMembers,
    /// Knows this region's chips.
    pub hosts: Arc<Hosts>,
    /// Knows this region's pools.
    pub plugins: Arc<Plugins>,
    /// Knows all regions' pools, and the tasks.
    pub negotiation: NegotiationHandle,
    /// Reads the registry.
    pub identifiers: Arc<IdentifierService>,
    /// Has the kind of each chip model.
    pub dictionary: DictionaryService,
}

/// Answers for this region's chips, and asks other regions for theirs.
pub struct Chips {
    parts: ChipParts,
    parents: naming::ParentCache,
}

impl Chips {
    /// Serves the other regions for as long as the result is kept.
    pub fn start(parts: ChipParts) -> Arc<Self> {
        let chips = Arc::new(Self { parts, parents: naming::ParentCache::default() });
        owner::serve(&chips);
        chips
    }
}
