//! Restrictions on new work that the node derives from its pool definitions and partners. Unlike a cordon, an operator
//! cannot lift them directly.

use super::{PlatformLimits, Provider};
use cpi::resource::MissingPrices;
use cpi::task::job::JobFeatures;
use std::collections::{BTreeMap, BTreeSet};

/// The numbers of servers, by pool and class.
pub type ClosedServers = BTreeMap<(String, String), BTreeSet<u32>>;

/// The restrictions on all local pools. Existing runs and offers are not affected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// Pools that accept no new work. Capacity digests show them as cordoned.
    pub closed_pools: BTreeSet<String>,
    /// Server classes that accept no new work, by pool. Capacity digests show them as full.
    pub closed_classes: BTreeMap<String, BTreeSet<String>>,
    /// Single servers that accept no new work. Capacity digests do not count them.
    pub closed_servers: ClosedServers,
    /// Pools that decline other regions' tasks, each with the reason.
    pub own_only_pools: BTreeMap<String, String>,
    /// The prices that each pool's definition lacks. A pool that is not listed lacks none.
    pub missing_prices: BTreeMap<String, MissingPrices>,
    /// The manual pools, each with the time in ms after which a work order opened now is expected to start its run.
    pub ready_in_ms: BTreeMap<String, u64>,
    /// The job features to which each pool is limited. A pool that is not listed supports none.
    pub job_features: BTreeMap<String, JobFeatures>,
    /// The limits of each pool's platform.
    pub limits: BTreeMap<String, PlatformLimits>,
    /// Pools that have no server classes because their plugin has not reported yet. Capacity digests show them as down.
    pub awaited_pools: BTreeSet<String>,
}

impl Restrictions {
    /// Adds the restrictions of `other`.
    pub fn extend(&mut self, other: Self) {
        self.closed_pools.extend(other.closed_pools);
        self.own_only_pools.extend(other.own_only_pools);
        for (pool, missing) in other.missing_prices {
            let both = self.missing_prices.entry(pool).or_default();
            both.cores |= missing.cores;
            both.chips |= missing.chips;
        }
        self.ready_in_ms.extend(other.ready_in_ms);
        self.job_features.extend(other.job_features);
        self.limits.extend(other.limits);
        self.awaited_pools.extend(other.awaited_pools);
        for (class, servers) in other.closed_servers {
            self.closed_servers.entry(class).or_default().extend(servers);
        }
        for (pool, classes) in other.closed_classes {
            self.closed_classes.entry(pool).or_default().extend(classes);
        }
    }

    /// Whether a server class is closed on its own.
    pub fn closes_class(&self, pool: &str, class: &str) -> bool {
        self.closed_classes.get(pool).is_some_and(|classes| classes.contains(class))
    }
}

impl Provider {
    /// Replaces the restrictions.
    pub fn restrict(&mut self, restrictions: Restrictions) {
        self.changes += u64::from(self.restrictions != restrictions);
        self.capacity.close_servers(&restrictions.closed_servers);
        self.restrictions = restrictions;
    }

    /// The lead time of a manual pool.
    pub fn ready_in_ms(&self, pool: &str) -> Option<u64> {
        self.restrictions.ready_in_ms.get(pool).copied()
    }

    /// The job features that a pool supports.
    pub fn job_features(&self, pool: &str) -> JobFeatures {
        self.restrictions.job_features.get(pool).copied().unwrap_or_default()
    }

    /// The current restrictions.
    pub fn restrictions(&self) -> &Restrictions {
        &self.restrictions
    }
}
