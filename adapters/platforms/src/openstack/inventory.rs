//! Reads the cloud's hosts from Placement and maps them to servers and classes.
//!
//! Three requests usually suffice: the list of providers, and the allocation candidates for one CPU (shared, then
//! pinned), whose summaries give the capacity and usage of each provider tree. Hosts without a free CPU appear in no
//! candidate. They are queried individually, and again only when their generation changes, which happens on every
//! allocation.

use super::cloud::{Cloud, CloudError};
use super::config::{DEFAULT_SITE, KIND};
use super::keystone::Service;
use super::parts::Parts;
use adapter_contract::resources::{InventoryEvent, Server, Volume};
use cpi::resource::{ChipModel, ComputeClass, Firmness, PoolSpec, PriceList, Quantity, ServerClass};
use futures::stream::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Maximum concurrent queries for full hosts.
const FULL_HOST_CONCURRENCY: usize = 8;
/// How long the hosts' availability zones are cached.
const ZONES_TTL: Duration = Duration::from_secs(60);
/// The trait of hosts whose compute service was disabled.
const DISABLED: &str = "COMPUTE_STATUS_DISABLED";
/// Maximum number of allocation candidates to request. Each host is one candidate.
const CANDIDATES_MAX: usize = 100_000;

#[derive(Deserialize)]
struct Providers {
    resource_providers: Vec<Provider>,
}

#[derive(Deserialize)]
struct Provider {
    uuid: String,
    name: String,
    generation: u64,
    root_provider_uuid: Option<String>,
}

#[derive(Deserialize)]
struct Candidates {
    provider_summaries: BTreeMap<String, Summary>,
}

/// One provider's capacity, usage and traits.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Summary {
    resources: BTreeMap<String, Use>,
    #[serde(default)]
    traits: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
struct Use {
    capacity: u64,
    used: u64,
}

#[derive(Deserialize)]
struct Inventories {
    inventories: BTreeMap<String, InventoryOf>,
}

#[derive(Deserialize)]
struct InventoryOf {
    total: u64,
    reserved: u64,
    allocation_ratio: f64,
}

#[derive(Deserialize)]
struct Usages {
    usages: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
struct Traits {
    traits: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Zones {
    availability_zone_info: Vec<Zone>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Zone {
    zone_name: String,
    /// Services by host.
    #[serde(default)]
    hosts: Option<BTreeMap<String, BTreeMap<String, serde::de::IgnoredAny>>>,
}

impl Zones {
    /// Maps compute hosts to zones. Nova's other services are in a separate zone, even on the same host.
    fn by_host(self) -> BTreeMap<String, String> {
        let mut zones = BTreeMap::new();
        for zone in self.availability_zone_info {
            for (host, services) in zone.hosts.unwrap_or_default() {
                if services.contains_key("nova-compute") {
                    zones.insert(host, zone.zone_name.clone());
                }
            }
        }
        zones
    }
}

#[derive(Deserialize)]
struct VolumePools {
    pools: Vec<VolumePool>,
}

#[derive(Deserialize)]
struct VolumePool {
    name: String,
    #[serde(default)]
    capabilities: BTreeMap<String, serde_json::Value>,
}

/// A snapshot of the hosts.
#[derive(Default)]
pub(super) struct Hosts {
    pub(super) servers: BTreeMap<String, Server>,
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) pools: Vec<PoolSpec>,
    /// What was left out, and why.
    pub(super) notes: Vec<String>,
}

/// Data cached between refreshes. All of it can be fetched again.
#[derive(Default)]
struct InventoryCache {
    /// Providers that appear in no candidate, by ID, with the generation at which they were queried.
    full: BTreeMap<String, (u64, Arc<Summary>)>,
    last: Option<(Instant, Arc<Hosts>)>,
    /// The availability zone of each host.
    zones: Option<(Instant, Arc<BTreeMap<String, String>>)>,
}

/// Reads the hosts of a cloud.
pub(super) struct Inventory {
    cloud: Arc<Cloud>,
    declared: Vec<PoolSpec>,
    kept: Mutex<InventoryCache>,
    reading: tokio::sync::Mutex<()>,
}

impl Inventory {
    pub(super) fn new(cloud: Arc<Cloud>, declared: Vec<PoolSpec>) -> Self {
        Self { cloud, declared, kept: Mutex::default(), reading: tokio::sync::Mutex::default() }
    }

    fn kept(&self) -> std::sync::MutexGuard<'_, InventoryCache> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The hosts, read at most `age` ago.
    pub(super) async fn hosts(&self, age: Duration) -> Result<Arc<Hosts>, CloudError> {
        let asked = Instant::now();
        let _one_at_a_time = self.reading.lock().await;
        // A refresh that started while this call waited for the lock is fresh enough.
        let fresh = |at: Instant| at >= asked || at.elapsed() < age;
        if let Some((at, hosts)) = &self.kept().last
            && fresh(*at)
        {
            return Ok(Arc::clone(hosts));
        }
        let at = Instant::now();
        let hosts = Arc::new(self.read().await?);
        self.kept().last = Some((at, Arc::clone(&hosts)));
        Ok(hosts)
    }

    /// Notes on what was left out at the last refresh.
    pub(super) fn notes(&self) -> Vec<String> {
        self.kept().last.as_ref().map(|(_, hosts)| hosts.notes.clone()).unwrap_or_default()
    }

    async fn read(&self) -> Result<Hosts, CloudError> {
        let listed: Providers = self.cloud.get(Service::Placement, "/resource_providers").await?;
        let mut known: BTreeMap<String, Arc<Summary>> = BTreeMap::new();
        for class in ["VCPU", "PCPU"] {
            let path = format!("/allocation_candidates?resources={class}:1&limit={CANDIDATES_MAX}");
            match self.cloud.get::<Candidates>(Service::Placement, &path).await {
                Ok(hosts) => {
                    known.extend(hosts.provider_summaries.into_iter().map(|(id, one)| (id, Arc::new(one))));
                }
                // A cloud without this resource class rejects the query.
                Err(error) if error.is_status(400) => {}
                Err(error) => return Err(error),
            }
        }
        let old = std::mem::take(&mut self.kept().full);
        let full: Vec<(String, u64, Option<Arc<Summary>>)> = listed
            .resource_providers
            .iter()
            .filter(|provider| !known.contains_key(&provider.uuid))
            .map(|provider| {
                let kept = old.get(&provider.uuid).filter(|(generation, _)| *generation == provider.generation);
                (provider.uuid.clone(), provider.generation, kept.map(|(_, summary)| Arc::clone(summary)))
            })
            .collect();
        let full: Vec<(String, u64, Arc<Summary>)> = futures::stream::iter(full)
            .map(|(id, generation, kept)| async move {
                let summary = match kept {
                    Some(summary) => summary,
                    None => Arc::new(self.summary(&id).await?),
                };
                Ok::<_, CloudError>((id, generation, summary))
            })
            .buffer_unordered(FULL_HOST_CONCURRENCY)
            .try_collect()
            .await?;
        for (id, generation, summary) in full {
            self.kept().full.insert(id.clone(), (generation, Arc::clone(&summary)));
            known.insert(id, summary);
        }
        let mut hosts = self.hosts_of(&listed.resource_providers, &known);
        let zones = self.zones().await;
        for (name, server) in &mut hosts.servers {
            // Placement uses the hypervisor's name, which may be the fully qualified form of the service's host name.
            let zone = zones.get(name).or_else(|| zones.get(name.split('.').next()?));
            if let Some(zone) = zone {
                server.topology.insert(0, zone.clone());
            }
        }
        self.volumes(&mut hosts).await;
        Ok(hosts)
    }

    /// The hosts' availability zones. On failure, such as missing permission, returns the last known zones or none.
    async fn zones(&self) -> Arc<BTreeMap<String, String>> {
        let known = self.kept().zones.clone();
        if let Some((at, zones)) = &known
            && at.elapsed() < ZONES_TTL
        {
            return Arc::clone(zones);
        }
        let zones = match self.cloud.get::<Zones>(Service::Compute, "/os-availability-zone/detail").await {
            Ok(response) => Arc::new(response.by_host()),
            Err(error) => {
                tracing::debug!(%error, "failed to list availability zones");
                known.map(|(_, zones)| zones).unwrap_or_default()
            }
        };
        self.kept().zones = Some((Instant::now(), Arc::clone(&zones)));
        zones
    }

    /// Queries a provider that appears in no candidate. A provider deleted in the meantime has no resources.
    async fn summary(&self, id: &str) -> Result<Summary, CloudError> {
        let at = format!("/resource_providers/{id}");
        let inventories = self.cloud.find::<Inventories>(Service::Placement, &format!("{at}/inventories")).await?;
        let usages = self.cloud.find::<Usages>(Service::Placement, &format!("{at}/usages")).await?;
        let traits = self.cloud.find::<Traits>(Service::Placement, &format!("{at}/traits")).await?;
        let usages = usages.map(|response| response.usages).unwrap_or_default();
        let resources =
            inventories.map(|response| response.inventories).unwrap_or_default().into_iter().map(|(class, of)| {
                let used = usages.get(&class).copied().unwrap_or(0);
                // Placement's own formula, which truncates.
                let capacity = (of.total.saturating_sub(of.reserved) as f64 * of.allocation_ratio) as u64;
                (class, Use { capacity, used })
            });
        Ok(Summary {
            resources: resources.collect(),
            traits: traits.map(|response| response.traits).unwrap_or_default(),
        })
    }

    fn hosts_of(&self, providers: &[Provider], known: &BTreeMap<String, Arc<Summary>>) -> Hosts {
        let mut trees: BTreeMap<&str, Vec<&Provider>> = BTreeMap::new();
        for provider in providers {
            trees.entry(provider.root_provider_uuid.as_deref().unwrap_or(&provider.uuid)).or_default().push(provider);
        }
        let mut hosts = Hosts { pools: self.declared.clone(), ..Hosts::default() };
        for pool in &mut hosts.pools {
            pool.classes.iter_mut().for_each(|class| class.servers = 0);
        }
        if hosts.pools.is_empty() {
            hosts.pools.push(self.default_pool());
        }
        let mut notes = BTreeSet::new();
        for (root, tree) in trees {
            let Some(name) = tree.iter().find(|provider| provider.uuid == root).map(|provider| &provider.name) else {
                continue;
            };
            let summaries: Vec<&Summary> =
                tree.iter().filter_map(|one| known.get(&one.uuid).map(Arc::as_ref)).collect();
            // Skip providers that are not hosts, such as shared storage or address pools.
            if !summaries.iter().any(|one| one.resources.contains_key("VCPU") || one.resources.contains_key("PCPU")) {
                continue;
            }
            match self.host(name, &summaries) {
                Ok((total, free, chip, disabled)) => self.place(&mut hosts, name, total, free, chip, disabled),
                Err(why) => drop(notes.insert(format!("host {name} was skipped: {why}"))),
            }
        }
        hosts.notes = notes.into_iter().collect();
        hosts
    }

    fn host(&self, name: &str, tree: &[&Summary]) -> Result<(Quantity, Quantity, Option<ChipModel>, bool), String> {
        let (mut total, mut used) = (Parts::default(), Parts::default());
        let rules = self.cloud.rules("");
        for one in tree {
            let part = |of: fn(&Use) -> u64| {
                let resources = one.resources.iter().map(|(class, amount)| (class.clone(), of(amount))).collect();
                Parts::of_resources(&rules, &resources, &one.traits).map_err(|error| error.to_string())
            };
            total.add(&part(|amount| amount.capacity)?);
            used.add(&part(|amount| amount.used)?);
        }
        let accelerators = total.accelerators().map_err(|error| error.to_string())?;
        let chip = match &accelerators {
            None => None,
            Some(found) => Some(found.chip().ok_or_else(|| {
                format!("its {} devices have no model: expected a trait that the rules recognize", found.kind.code())
            })?),
        };
        let (total, used) = (total.quantity(), used.quantity());
        let free = Quantity {
            cpu_milli: total.cpu_milli.saturating_sub(used.cpu_milli),
            memory_bytes: total.memory_bytes.saturating_sub(used.memory_bytes),
            storage_bytes: total.storage_bytes.saturating_sub(used.storage_bytes),
            chip_milli: total.chip_milli.saturating_sub(used.chip_milli),
        };
        tracing::trace!(name, ?total, ?free, "host");
        Ok((total, free, chip, tree.iter().any(|one| one.traits.iter().any(|name| name == DISABLED))))
    }

    /// Adds a host to the declared class with the same hardware, or to a new class in the first pool.
    fn place(
        &self,
        hosts: &mut Hosts,
        name: &str,
        total: Quantity,
        free: Quantity,
        chip: Option<ChipModel>,
        disabled: bool,
    ) {
        let like = |class: &ServerClass| class.per_server == total && class.chip == chip;
        let found = hosts.pools.iter().position(|pool| pool.classes.iter().any(like));
        let pool = &mut hosts.pools[found.unwrap_or(0)];
        if found.is_none() {
            pool.classes.push(ServerClass {
                name: class_name(&total, chip.as_ref()),
                cpu_model: self.cloud.config.cpu_model.clone(),
                chip: chip.clone(),
                per_server: total,
                servers: 0,
            });
        }
        let Some(class) = pool.classes.iter_mut().find(|class| like(class)) else { return };
        class.servers = class.servers.saturating_add(1);
        let note = match (disabled, pool.cordoned) {
            (true, _) => "its compute service is disabled",
            (false, true) => "the pool is cordoned",
            (false, false) => "",
        };
        let server = Server {
            id: name.to_owned(),
            pool: pool.name.clone(),
            class: class.name.clone(),
            total,
            free,
            chip,
            partitions: Vec::new(),
            topology: vec![name.to_owned()],
            schedulable: note.is_empty(),
            note: note.to_owned(),
        };
        hosts.servers.insert(name.to_owned(), server);
    }

    fn default_pool(&self) -> PoolSpec {
        PoolSpec {
            name: self.cloud.config.site.clone().unwrap_or_else(|| DEFAULT_SITE.to_owned()),
            backend: KIND.to_owned(),
            class: ComputeClass::General,
            identifiers: Vec::new(),
            classes: Vec::new(),
            firmness: Firmness::Estimate,
            price: PriceList::default(),
            carbon_g_per_kwh: None,
            cordoned: false,
        }
    }

    /// Adds Cinder's storage pools, if the cloud has Cinder and the credential may list them.
    async fn volumes(&self, hosts: &mut Hosts) {
        match self.cloud.get::<VolumePools>(Service::Volume, "/scheduler-stats/get_pools?detail=true").await {
            Ok(response) => {
                for pool in response.pools {
                    // A backend may report "infinite" or "unknown" instead of a number.
                    let gib = |name: &str| {
                        pool.capabilities.get(name).and_then(serde_json::Value::as_f64).unwrap_or(0.0).max(0.0)
                    };
                    let bytes = |name: &str| (gib(name) * 1_073_741_824.0) as u64;
                    let class = pool.capabilities.get("volume_backend_name").and_then(|name| name.as_str());
                    let volume = Volume {
                        id: pool.name.clone(),
                        pool: hosts.pools[0].name.clone(),
                        class: class.unwrap_or_default().to_owned(),
                        size_bytes: bytes("total_capacity_gb"),
                        free_bytes: bytes("free_capacity_gb"),
                    };
                    hosts.volumes.insert(pool.name, volume);
                }
            }
            Err(CloudError::NoService(_)) => {}
            Err(error) => hosts.notes.push(format!("cannot list volumes: {error}")),
        }
    }

    /// Streams all servers and volumes. With `follow`, keeps streaming changes until the receiver is dropped.
    pub(super) fn stream_inventory(self: Arc<Self>, first: Arc<Hosts>, follow: bool) -> mpsc::Receiver<InventoryEvent> {
        let (sender, receiver) = mpsc::channel(64);
        tokio::spawn(async move {
            let every = Duration::from_millis(self.cloud.config.poll_ms);
            let (mut reported, mut now) = (Arc::new(Hosts::default()), first);
            let mut synced = false;
            loop {
                for event in changes(&reported, &now) {
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
                reported = now;
                if !std::mem::replace(&mut synced, true) && sender.send(InventoryEvent::Synced).await.is_err() {
                    return;
                }
                if !follow {
                    return;
                }
                now = loop {
                    tokio::select! {
                        () = tokio::time::sleep(every) => {}
                        () = sender.closed() => return,
                    }
                    match self.hosts(every / 2).await {
                        Ok(hosts) => break hosts,
                        Err(error) => tracing::warn!(%error, "failed to read the inventory; will retry"),
                    }
                };
            }
        });
        receiver
    }
}

/// The events that turn `reported` into `now`.
fn changes<'a>(reported: &'a Hosts, now: &'a Hosts) -> impl Iterator<Item = InventoryEvent> + 'a {
    let servers = now.servers.iter().filter(|(id, server)| reported.servers.get(*id) != Some(server));
    let volumes = now.volumes.iter().filter(|(id, volume)| reported.volumes.get(*id) != Some(volume));
    let gone = reported.servers.keys().filter(|id| !now.servers.contains_key(*id));
    let gone = gone.chain(reported.volumes.keys().filter(|id| !now.volumes.contains_key(*id)));
    servers
        .map(|(_, server)| InventoryEvent::Server(server.clone()))
        .chain(volumes.map(|(_, volume)| InventoryEvent::Volume(volume.clone())))
        .chain(gone.map(|id| InventoryEvent::Gone(id.clone())))
}

/// For example `c256-m63-d4096-8xNVA100S80`: cores, GiB of memory and of disk, chips.
fn class_name(total: &Quantity, chip: Option<&ChipModel>) -> String {
    let gib = |bytes: u64| bytes >> 30;
    let mut name = format!("c{}-m{}-d{}", total.cpu_milli / 1000, gib(total.memory_bytes), gib(total.storage_bytes));
    if let Some(chip) = chip {
        name.push_str(&format!("-{}x{}", total.chip_milli / 1000, chip.model));
    }
    name
}
