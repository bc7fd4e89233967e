//! Pool inventories as reported by plugins, and the pool state last sent to the negotiator.

use super::inventories::Inventories;
use super::observed::Offer;
use super::platform::Platform;
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::Server;
use consensus_core::negotiation::{OwnPool, PlatformLimits, Restrictions};
use cpi::resource::{Firmness, PoolSpec, ServerClass, VolumePlace};
use cpi::task::job::JobFeatures;
use node_api::collection::ClassField;
use node_api::time::timestamp;
use node_api::workers::WORKERS_BACKEND;
use node_config::{Config, Pool};
use node_runs::backends::Backends;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// Maximum servers that a plugin may report for one pool.
const SERVERS_MAX: u64 = 1_000_000;

/// Reported inventories, and the pool state last sent to the negotiator.
#[derive(Default)]
pub(super) struct InventoryState {
    pub(super) down: BTreeMap<String, String>,
    pub(super) restrictions: Restrictions,
    pub(super) details: BTreeMap<String, consensus_core::catalogue::PoolDetails>,
    /// The pools that plugins reported, with the classes of `offers`.
    pub(super) reported_pools: BTreeMap<String, PoolSpec>,
    /// What each pool's listed servers make of its reported classes.
    pub(super) offers: BTreeMap<String, Offer>,
    /// The limits that each plugin reported, by pool.
    pub(super) limits: BTreeMap<String, BTreeMap<String, PoolLimits>>,
    /// The summaries of each plugin's dead servers, by the subject of their alert.
    pub(super) dead_servers: BTreeMap<String, BTreeMap<String, String>>,
    /// When each plugin last reported.
    pub(super) reported_at: BTreeMap<String, jiff::Timestamp>,
    /// The plugins whose latest poll succeeded, and began after their pools last changed.
    pub(super) confirmed: BTreeSet<String>,
    /// A copy of [`super::StoredPools::prevailing`].
    pub(super) prevailing: BTreeMap<String, BTreeSet<(String, ClassField)>>,
    pub(super) inventories: Inventories,
    /// Derived identifiers by pool, for pools that declare none. Empty if none could be derived.
    pub(super) derived: BTreeMap<String, Vec<String>>,
    /// The same for the service types other than `JB`.
    pub(super) further_derived: BTreeMap<String, Vec<String>>,
    /// What the operator has stated, by pool.
    pub(super) attributes: BTreeMap<String, super::PoolAttributes>,
    /// The classes of worker pools as the negotiator needs them: `servers` includes the numbers of removed workers.
    pub(super) worker_slots: BTreeMap<String, Vec<ServerClass>>,
}

/// Where a pool's server classes come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InventorySource {
    /// The configuration, because the backend is built in.
    Declared,
    /// The pool's plugin.
    Reported,
    /// The pool's plugin has not reported since the node started.
    Awaited,
}

impl InventoryState {
    /// Stores plugin `name`'s inventory of its `own` pools. Ignores other plugins' pools and undeclared ones.
    /// `platform` has its servers, if it listed them; `provisions` is whether it creates machines.
    pub(super) fn take(
        &mut self,
        name: &str,
        own: &[String],
        pools: Vec<PoolSpec>,
        platform: Option<&Platform>,
        provisions: bool,
    ) {
        let mut listed: BTreeMap<&str, Vec<&Server>> = BTreeMap::new();
        for server in platform.iter().flat_map(|platform| platform.servers.values()) {
            listed.entry(&server.pool).or_default().push(server);
        }

        self.reported_at.insert(name.to_owned(), timestamp());
        self.confirmed.insert(name.to_owned());
        let own: BTreeSet<&String> = own.iter().collect();
        for mut pool in pools.into_iter().filter(|pool| own.contains(&pool.name)) {
            let servers: u64 = pool.classes.iter().map(|class| u64::from(class.servers)).sum();
            if servers > SERVERS_MAX {
                tracing::warn!(
                    adapter = name,
                    pool = pool.name,
                    servers,
                    "plugin reported too many servers; ignoring this pool's inventory"
                );
                continue;
            }
            pool.classes.retain(|class| class.servers > 0);

            let servers = platform.map(|_| listed.remove(pool.name.as_str()).unwrap_or_default());
            let offer = self.offers.entry(pool.name.clone()).or_default();
            offer.update(pool.classes, servers.as_deref(), provisions, Instant::now());
            pool.classes = offer.classes.clone();
            self.reported_pools.insert(pool.name.clone(), pool);
        }
    }

    /// The limits that the pools' plugins reported, and the isolation that the region requires.
    pub(super) fn platform_limits(&self, declared: &[PoolSpec], config: &Config) -> BTreeMap<String, PlatformLimits> {
        let require_isolation = config.adapters.local.require_isolation;

        let of = |pool: &PoolSpec| {
            let reported = self.limits.get(&pool.backend).and_then(|limits| limits.get(&pool.name));
            let PoolLimits { runtime_ms_max, ranks_max, needs_command, chip_amounts, unisolated, .. } =
                reported.cloned().unwrap_or_default();
            let unisolated = unisolated.filter(|_| require_isolation);

            let has_chosen_network = config.pools.iter().any(|it| it.name == pool.name && it.network.is_some());
            let separates_ports = pool.backend == WORKERS_BACKEND
                && require_isolation
                && config.prefers_outbound()
                && !has_chosen_network;

            let limits =
                PlatformLimits { runtime_ms_max, ranks_max, needs_command, chip_amounts, unisolated, separates_ports };
            (reported.is_some() || separates_ports).then(|| (pool.name.clone(), limits))
        };
        declared.iter().filter_map(of).collect()
    }

    /// The pools that their platform has closed. A plugin also repeats a declared `cordoned`, which the operator may have
    /// lifted since.
    pub(super) fn closed_pools(&self, declared: &[PoolSpec]) -> BTreeSet<String> {
        let is_closed =
            |pool: &&PoolSpec| !pool.cordoned && self.reported_pools.get(&pool.name).is_some_and(|pool| pool.cordoned);
        declared.iter().filter(is_closed).map(|pool| pool.name.clone()).collect()
    }

    /// The pools that declare no classes and whose plugin has not reported since the node started.
    pub(super) fn awaited_pools(&self, config: &Config) -> BTreeSet<String> {
        let is_awaited = |pool: &&Pool| {
            pool.classes.is_empty()
                && !self.reported_at.contains_key(&pool.backend)
                && config.adapters.plugin.iter().any(|plugin| plugin.name == pool.backend)
        };
        config.pools.iter().filter(is_awaited).map(|pool| pool.name.clone()).collect()
    }

    /// The classes that the pool's plugin reported, with the declared values that prevail over it.
    pub(super) fn reported_classes(&self, declared: &PoolSpec) -> Option<Vec<ServerClass>> {
        let mut classes = self.reported_pools.get(&declared.name)?.classes.clone();
        let Some(prevailing) = self.prevailing.get(&declared.name) else { return Some(classes) };
        for class in &mut classes {
            // The classes of a stored pool are sorted.
            let Ok(position) = declared.classes.binary_search_by(|one| one.name.cmp(&class.name)) else { continue };
            for field in ClassField::ALL {
                let is_unreported = field == ClassField::CpuModel && class.cpu_model.is_empty();
                if is_unreported || prevailing.contains(&(class.name.clone(), field)) {
                    field.copy(&declared.classes[position], class);
                }
            }
        }
        Some(classes)
    }
}

/// Combines the declared pools with their backends' capabilities and the server classes that plugins reported.
pub(super) fn own_pools(declared: &[PoolSpec], backends: &Backends, seen: &InventoryState) -> Vec<OwnPool> {
    let pools = declared.iter().map(|declared| {
        let mut spec = declared.clone();
        if let Some(classes) = seen.worker_slots.get(&spec.name).cloned().or_else(|| seen.reported_classes(declared)) {
            spec.classes = classes;
        }
        if spec.identifiers.is_empty() {
            spec.identifiers = seen.derived.get(&spec.name).cloned().unwrap_or_default();
            spec.identifiers.extend(seen.further_derived.get(&spec.name).into_iter().flatten().cloned());
        }
        let about = backends.get(&spec.backend).map(|adapter| (adapter.describe(), adapter.capabilities()));
        // Assume that a plugin that has never started supports everything; its pools are down until it starts.
        let known = about.filter(|(about, _)| about.version != adapter_host::NOT_STARTED);
        let stops_on_lapse = known.as_ref().is_none_or(|(about, _)| about.stops_on_lapse);
        let (commands, images, volumes, gangs) = known
            .map_or((true, true, VolumePlace::Platform, true), |(about, can)| {
                (about.runs_commands, about.runs_images, can.volumes, can.gangs)
            });
        OwnPool { spec, commands, images, volumes, gangs, stops_on_lapse }
    });
    pools.collect()
}

/// The job features of each declared pool's backend. As in [`own_pools`], a plugin that has never started has all.
pub(super) fn job_features(declared: &[PoolSpec], backends: &Backends) -> BTreeMap<String, JobFeatures> {
    let of = |pool: &PoolSpec| {
        let started = backends.get(&pool.backend).filter(|it| it.describe().version != adapter_host::NOT_STARTED);
        let own = started.map_or(JobFeatures(u32::MAX), |adapter| {
            let assumed = assumed_software(&adapter.describe().backend);
            adapter.job_features().with(if adapter.capabilities().by_runner { assumed } else { JobFeatures::NONE })
        });
        let own = own.with(JobFeatures::STALL_TIMEOUT).with(JobFeatures::OWN_SHARDS).with(JobFeatures::COPIES);
        // The node copies a dataset to a backend that cannot mount it.
        if own.contains(JobFeatures::FOLDERS) {
            // The catalogue has the architecture of each class.
            let environments = JobFeatures::ENVIRONMENTS.with(JobFeatures::X86_64).with(JobFeatures::AARCH64);
            own.with(JobFeatures::DATASETS).with(environments).with(backends.node_features())
        } else {
            own
        }
    };
    declared.iter().map(|pool| (pool.name.clone(), of(pool))).collect()
}

/// Nothing is known of a platform's machines, so only the operator can rule builds out. But a pod never sees its machine's
/// Python, and the image that `adapter add kubernetes` gives it has none.
fn assumed_software(backend: &str) -> JobFeatures {
    if backend == "kubernetes" { JobFeatures::BUILDS } else { JobFeatures::BUILDS.with(JobFeatures::PYTHON) }
}

/// Returns plugin `name`'s pools that are shared with other users of the platform, with their latest reported classes.
pub(super) fn shared_pools(
    declared: &[PoolSpec],
    backends: &Backends,
    seen: &InventoryState,
    name: &str,
) -> Vec<PoolSpec> {
    let pools = own_pools(declared, backends, seen).into_iter().map(|pool| pool.spec);
    pools.filter(|pool| pool.backend == name && pool.firmness == Firmness::Estimate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::{ComputeClass, PriceList, Quantity};

    fn pool(name: &str, firmness: Firmness) -> PoolSpec {
        PoolSpec {
            name: name.to_owned(),
            backend: "a".to_owned(),
            class: ComputeClass::General,
            identifiers: Vec::new(),
            classes: Vec::new(),
            firmness,
            price: PriceList::default(),
            carbon_g_per_kwh: None,
            cordoned: false,
        }
    }

    #[test]
    fn kubernetes_builds_an_environment_only_on_an_image() {
        assert_eq!(assumed_software("kubernetes"), JobFeatures::BUILDS);
        assert!(assumed_software("slurm").contains(JobFeatures::PYTHON));
    }

    #[test]
    fn a_plugin_reports_only_its_own_pools() {
        let mut seen = InventoryState::default();
        let pools = ["mine", "theirs", "nobodys"].map(|name| pool(name, Firmness::Held));
        seen.take("a", &["mine".to_owned()], pools.into(), None, false);
        assert_eq!(seen.reported_pools.keys().collect::<Vec<_>>(), ["mine"]);
    }

    #[test]
    fn a_pool_is_closed_while_its_platform_says_so() {
        let cordoned = |name| PoolSpec { cordoned: true, ..pool(name, Firmness::Estimate) };
        let declared = [pool("down", Firmness::Estimate), cordoned("declared")];
        let (mut seen, own) = (InventoryState::default(), ["down", "declared"].map(str::to_owned));
        seen.take("a", &own, vec![cordoned("down"), cordoned("declared")], None, false);
        assert_eq!(Vec::from_iter(seen.closed_pools(&declared)), ["down"]);
        seen.take("a", &own, declared.to_vec(), None, false);
        assert!(seen.closed_pools(&declared).is_empty());
    }

    #[test]
    fn shared_pools_use_the_latest_reported_classes() {
        let declared = vec![pool("shared", Firmness::Estimate), pool("held", Firmness::Held)];
        let (name, cpu_model) = ("c".to_owned(), String::new());
        let class = ServerClass { name, cpu_model, chip: None, per_server: Quantity::default(), servers: 1 };
        let pools = declared.iter().map(|pool| PoolSpec { classes: vec![class.clone()], ..pool.clone() }).collect();
        let mut seen = InventoryState::default();
        seen.take("a", &["shared".to_owned(), "held".to_owned()], pools, None, false);
        let shared = shared_pools(&declared, &Backends::new(declared.clone()), &seen, "a");
        assert_eq!(shared, [PoolSpec { classes: vec![class], ..pool("shared", Firmness::Estimate) }]);
    }
}
