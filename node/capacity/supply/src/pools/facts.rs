//! Facts about pools that serve lists and statistics, never placement.

use super::PoolService;
use crate::plugins::Plugins;
use adapter_contract::sync::lock;
use consensus_core::catalogue::Catalogue;
use cpi::ids::MemberId;
use node_api::pools::AccessMode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The facts about one pool. Peers receive them by position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolFacts {
    /// How it is connected.
    pub access_mode: AccessMode,
    /// Its inactive server classes, which the digest shows as full.
    pub closed_classes: BTreeSet<String>,
    /// Whether it is permanently closed, because its partnership has ended.
    pub is_ended: bool,
}

/// The facts about a region's pools, by name.
pub type RegionFacts = BTreeMap<String, PoolFacts>;

impl PoolService {
    /// Lets the service derive the facts about this region's pools.
    #[must_use]
    pub fn with_plugins(self, plugins: &Arc<Plugins>) -> Self {
        Self { plugins: Some(Arc::clone(plugins)), ..self }
    }

    /// The facts about this region's first `pools_max` pools, in the order of its digest.
    pub fn own_facts(&self, pools_max: usize) -> RegionFacts {
        let Some(plugins) = &self.plugins else { return RegionFacts::new() };
        let stored = plugins.stored();
        let facts = plugins.access_modes(pools_max).into_iter().map(|(pool, access_mode)| {
            let closed_classes = stored.restrictions.closed_classes.get(&pool).cloned().unwrap_or_default();
            let is_ended = stored.ended.contains(&pool);
            (pool, PoolFacts { access_mode, closed_classes, is_ended })
        });
        facts.collect()
    }

    /// Replaces the facts about another region's pools.
    pub fn set_facts(&self, member: MemberId, facts: RegionFacts) {
        lock(&self.facts).insert(member, Arc::new(facts));
    }

    /// Replaces or removes the facts from another region's catalogue.
    pub(crate) fn set_catalogue(&self, member: MemberId, catalogue: Option<&Catalogue>) {
        let Some(catalogue) = catalogue else { return drop(lock(&self.listed).remove(&member)) };
        let facts = catalogue.details().filter_map(|(pool, details)| {
            let access_mode = AccessMode::ALL.into_iter().find(|mode| details.access_mode == mode.name())?;
            let (closed_classes, is_ended) = (details.closed_classes.clone(), details.is_ended);
            Some((pool.to_owned(), PoolFacts { access_mode, closed_classes, is_ended }))
        });
        let facts = Arc::new(facts.collect());
        lock(&self.listed).insert(member, facts);
    }

    /// The facts about this region's pools, and those of each region that has sent any since this node started.
    pub fn facts(&self) -> BTreeMap<MemberId, Arc<RegionFacts>> {
        let mut all = lock(&self.facts).clone();
        all.extend(lock(&self.listed).clone());
        all.insert(self.me, Arc::new(self.own_facts(usize::MAX)));
        all
    }
}
