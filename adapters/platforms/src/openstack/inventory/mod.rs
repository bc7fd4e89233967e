//! Maps the cloud's hosts to servers and classes, and streams their changes.

mod passthrough;
mod placement;
mod zones;

use self::passthrough::Passthrough;
use self::placement::{Placement, Tree, Use};
use self::zones::{ComputeService, Zones};
use super::chips::{Chips, Identified, Installed, unknown_device};
use super::cloud::{Cloud, CloudError};
use super::config::{DEFAULT_SITE, KIND};
use super::keystone::Service;
use super::parts::{Device, Parts, PartsError, custom_traits};
use adapter_contract::resources::{InventoryEvent, Server, Volume};
use adapter_contract::sync::lock;
use cpi::resource::{ChipModel, PoolSpec, Quantity, ServerClass};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The trait of hosts whose compute service was disabled.
const DISABLED: &str = "COMPUTE_STATUS_DISABLED";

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
    /// The distinct accelerators of all hosts.
    pub(super) installed: BTreeSet<Installed>,
    /// What was left out or not recognised, and why.
    notes: BTreeSet<String>,
}

/// The readers, each with what it caches between refreshes.
#[derive(Default)]
struct Sources {
    placement: Placement,
    zones: Zones,
    passthrough: Passthrough,
}

#[derive(Default)]
struct LastRefresh {
    hosts: Option<(Instant, Arc<Hosts>)>,
    failure: Option<String>,
}

/// Reads the hosts of a cloud.
pub(super) struct Inventory {
    cloud: Arc<Cloud>,
    chips: Arc<Chips>,
    pub(super) declared: Vec<PoolSpec>,
    last: Mutex<LastRefresh>,
    sources: tokio::sync::Mutex<Sources>,
}

impl Inventory {
    pub(super) fn new(cloud: Arc<Cloud>, chips: Arc<Chips>, declared: Vec<PoolSpec>) -> Self {
        Self { cloud, chips, declared, last: Mutex::default(), sources: tokio::sync::Mutex::default() }
    }

    /// The hosts, read at most `age` ago.
    pub(super) async fn hosts(&self, age: Duration) -> Result<Arc<Hosts>, CloudError> {
        let asked = Instant::now();
        let mut sources = self.sources.lock().await;
        // A refresh that started while this call waited for the lock is fresh enough.
        let cached = lock(&self.last).hosts.clone().filter(|(at, _)| *at >= asked || at.elapsed() < age);
        if let Some((_, hosts)) = cached {
            return Ok(hosts);
        }
        let at = Instant::now();
        let result = self.read(&mut sources).await.map(Arc::new);
        *lock(&self.last) = LastRefresh {
            hosts: result.as_ref().ok().map(|hosts| (at, Arc::clone(hosts))),
            failure: result.as_ref().err().map(|error| {
                let hint = if error.is_status(403) { " (Placement needs the role admin or service)" } else { "" };
                format!("cannot read the hosts: {error}{hint}")
            }),
        };
        result
    }

    /// Why the last refresh failed, if it did.
    pub(super) fn failure(&self) -> Option<String> {
        lock(&self.last).failure.clone()
    }

    /// The notes of the last refresh.
    pub(super) fn notes(&self) -> BTreeSet<String> {
        lock(&self.last).hosts.as_ref().map(|(_, hosts)| hosts.notes.clone()).unwrap_or_default()
    }

    async fn read(&self, sources: &mut Sources) -> Result<Hosts, CloudError> {
        let Sources { placement, zones, passthrough } = sources;
        let mut trees = placement.hosts(&self.cloud).await?;
        zones.refresh(&self.cloud).await;
        passthrough.refresh(&self.cloud, &trees).await?;
        let mut hosts = Hosts { pools: self.declared.clone(), ..Hosts::default() };
        hosts.notes.extend(zones.note.iter().chain(&passthrough.notes).cloned());
        // Nova also accepts `ZONE:HOST`.
        let zone = self.cloud.config.availability_zone.as_deref().and_then(|zone| zone.split(':').next());
        if let Some(zone) = zone.filter(|zone| !zone.is_empty()) {
            let is_inside = |tree: &Tree| zones.service(&tree.name).map(|service| service.zone == zone);
            // A hypervisor that is not named like its service has no known zone. Those stay only if no host is known
            // to be inside, as when the zones cannot be listed.
            let keeps_unknown = !trees.iter().any(|tree| is_inside(tree) == Some(true));
            trees.retain(|tree| is_inside(tree).unwrap_or(keeps_unknown));
            if trees.is_empty() {
                hosts.notes.insert(format!("availability_zone: {zone:?} has no hosts"));
            }
        }
        for pool in &mut hosts.pools {
            pool.classes.iter_mut().for_each(|class| class.servers = 0);
        }
        if hosts.pools.is_empty() {
            hosts.pools.push(self.default_pool());
        }
        for tree in &trees {
            if let Err(why) =
                self.add_host(&mut hosts, tree, passthrough.devices(&tree.name), zones.service(&tree.name))
            {
                hosts.notes.insert(format!("host {} was skipped: {why}", tree.name));
            }
        }
        self.volumes(&mut hosts).await;
        Ok(hosts)
    }

    /// A host's capacity with its devices, and the processors, memory and disk in use.
    fn measure(&self, tree: &Tree) -> Result<(Parts, Quantity), PartsError> {
        let (mut total, mut used) = (Parts::default(), Parts::default());
        let rules = self.cloud.rules("");
        for provider in &tree.providers {
            let traits = custom_traits(provider.traits.iter().map(String::as_str));
            let parts = |of: fn(&Use) -> u64| {
                let resources = provider.resources.iter().map(|(class, amount)| (class.clone(), of(amount))).collect();
                Parts::of_resources(&rules, &resources, &traits)
            };
            let (mut capacity, allocated) = (parts(|amount| amount.capacity)?, parts(|amount| amount.used)?);
            for device in &mut capacity.devices {
                let same = allocated.devices.iter().find(|other| other.resource == device.resource);
                device.used_milli = same.map_or(0, |same| same.milli);
            }
            total.add(capacity);
            used.add(allocated);
        }
        Ok((total, used.basic))
    }

    /// Adds a host to the class with the same hardware, or to a new class in the first pool.
    fn add_host(
        &self,
        hosts: &mut Hosts,
        tree: &Tree,
        declared: &[Device],
        service: Option<&ComputeService>,
    ) -> Result<(), PartsError> {
        let (mut parts, used) = self.measure(tree)?;
        if !declared.is_empty() && self.chips.accelerators(&hosts.pools[0].name, &parts.devices).is_empty() {
            parts.devices.extend_from_slice(declared);
        }
        // Each pool has its own `chip_names`.
        let as_seen_by = |pool: &PoolSpec| {
            let found = self.chips.accelerators(&pool.name, &parts.devices);
            let total = Quantity { chip_milli: found.first().map_or(0, |first| first.device.milli), ..parts.basic };
            let chip = found.first().map(|first| first.chip.clone());
            let class = pool.classes.iter().position(|class| class.per_server == total && class.chip == chip);
            (class, total, chip, found)
        };
        let index = hosts.pools.iter().position(|pool| as_seen_by(pool).0.is_some()).unwrap_or(0);
        let (class, total, chip, found) = as_seen_by(&hosts.pools[index]);
        let traits = || tree.providers.iter().flat_map(|provider| &provider.traits).map(String::as_str);
        hosts.installed.extend(found.iter().map(|one| one.installed(&custom_traits(traits()))));
        hosts.notes.extend(device_notes(&parts.devices, &found));

        let pool = &mut hosts.pools[index];
        let class = class.unwrap_or_else(|| {
            pool.classes.push(ServerClass {
                name: class_name(&total, chip.as_ref()),
                cpu_model: self.cloud.config.cpu_model.clone(),
                chip: chip.clone(),
                per_server: total,
                servers: 0,
            });
            pool.classes.len() - 1
        });
        let class = &mut pool.classes[class];
        class.servers = class.servers.saturating_add(1);
        let note = if traits().any(|name| name == DISABLED) {
            "its compute service is disabled"
        } else if service.is_some_and(|service| !service.is_up) {
            "its compute service is down"
        } else if pool.cordoned {
            "the pool is cordoned"
        } else {
            ""
        };
        let free = Quantity {
            cpu_milli: total.cpu_milli.saturating_sub(used.cpu_milli),
            memory_bytes: total.memory_bytes.saturating_sub(used.memory_bytes),
            storage_bytes: total.storage_bytes.saturating_sub(used.storage_bytes),
            chip_milli: total.chip_milli.saturating_sub(found.first().map_or(0, |first| first.device.used_milli)),
        };
        let server = Server {
            id: tree.name.clone(),
            pool: pool.name.clone(),
            class: class.name.clone(),
            total,
            free,
            chip,
            partitions: Vec::new(),
            topology: service.map(|service| service.zone.clone()).into_iter().chain([tree.name.clone()]).collect(),
            schedulable: note.is_empty(),
            note: note.to_owned(),
        };
        hosts.servers.insert(tree.name.clone(), server);
        Ok(())
    }

    fn default_pool(&self) -> PoolSpec {
        adapter_contract::resources::discovered_pool(
            self.cloud.config.site.clone().unwrap_or_else(|| DEFAULT_SITE.to_owned()),
            KIND,
        )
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
            Err(error) => {
                hosts.notes.insert(format!("cannot list volumes: {error}"));
            }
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

/// Notes on a host's devices that are not offered, or are offered as a generic model.
fn device_notes(devices: &[Device], accelerators: &[Identified]) -> Vec<String> {
    let is_accelerator = |device: &&Device| accelerators.iter().any(|found| found.device.resource == device.resource);
    let others = devices.iter().filter(|device| !is_accelerator(device));
    let mut notes: Vec<String> = others.map(|device| unknown_device(&device.resource, "it is not offered")).collect();
    if let [offered, rest @ ..] = accelerators {
        notes.extend(offered.note.clone());
        notes.extend(rest.iter().map(|other| {
            let (resource, model) = (&other.device.resource, &other.chip.model);
            format!("hosts with {} also have {resource} ({model}), which is not offered", offered.chip.model)
        }));
    }
    notes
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
