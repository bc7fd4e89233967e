//! Maps hosts to servers and datastores to volumes, and implements the operations on standalone machines.

use super::adapter::VmwareAdapter;
use super::config::Class;
use super::convert::{ConvertedHost, MachineState};
use super::machine::{CHIPS, Machine, MachineSpec, STORAGE};
use super::vim::{Object, extra};
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{
    InventoryEvent, PowerAction, ProvisionRequest, Resource, ResourceState, ResourceTag, Server, Volume,
};
use cpi::reason::ReasonCode;
use cpi::resource::{PoolSpec, Quantity, ServerClass};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;

/// Capacity of the inventory channel. Polling pauses while it is full.
const QUEUE: usize = 64;
/// Total scratch space per host if the pool does not declare the class.
const SCRATCH_BYTES: u64 = 64 << 30;

/// Keyed by vCenter ID, then by class or pool.
type Shared<T> = BTreeMap<String, BTreeMap<String, T>>;

fn machine_tag(tag: ResourceTag) -> String {
    format!("causeway-{tag}")
}

/// The object references in a list property.
fn references(object: &Object, name: &str) -> Vec<String> {
    object.list(name).iter().map(|one| one.text.clone()).collect()
}

/// A host's total capacity. Storage and chips come from the declared class.
fn total_of(host: &ConvertedHost, declared: &Quantity) -> Quantity {
    Quantity { cpu_milli: host.cpu_milli, memory_bytes: host.memory_bytes, ..*declared }
}

/// Assigns unique IDs. A host or datastore shared by several classes or pools is listed once for each, as
/// `host-1/pool/class` or `datastore-1/pool`.
fn by_id(servers: Shared<Server>, volumes: Shared<Volume>) -> BTreeMap<String, InventoryEvent> {
    fn named<T>(all: Shared<T>) -> impl Iterator<Item = (String, T)> {
        all.into_iter().flat_map(|(id, views)| {
            let is_shared = views.len() > 1;
            views.into_iter().map(move |(of, one)| (if is_shared { format!("{id}/{of}") } else { id.clone() }, one))
        })
    }
    let servers = named(servers).map(|(id, one)| (id.clone(), InventoryEvent::Server(Server { id, ..one })));
    let volumes = named(volumes).map(|(id, one)| (id.clone(), InventoryEvent::Volume(Volume { id, ..one })));
    servers.chain(volumes).collect()
}

impl VmwareAdapter {
    /// The class as the operator declared it. The vCenter reports neither a device's model nor a host's scratch space,
    /// since machines use the template's disks.
    pub(super) fn declared(&self, pool: &str, class: &str) -> ServerClass {
        let pool = self.pools.iter().find(|known| known.name == pool);
        let found = pool.and_then(|pool| pool.classes.iter().find(|known| known.name == class));
        found.cloned().unwrap_or_else(|| ServerClass {
            name: class.to_owned(),
            cpu_model: String::new(),
            chip: None,
            per_server: Quantity { storage_bytes: SCRATCH_BYTES, ..Quantity::default() },
            servers: 0,
        })
    }

    /// Servers and volumes by id.
    async fn poll_inventory(&self) -> Result<BTreeMap<String, InventoryEvent>, AdapterError> {
        let failed = |error| self.refusal(error);
        let clusters = self.soap.all("ClusterComputeResource", &["name", "host", "datastore"]).await.map_err(failed)?;
        let host = [
            "name",
            "summary.hardware.numCpuCores",
            "summary.hardware.memorySize",
            "runtime.connectionState",
            "runtime.inMaintenanceMode",
        ];
        let hosts = self.soap.all("HostSystem", &host).await.map_err(failed)?;
        let machine = ["runtime.powerState", "runtime.host", "config.hardware.numCPU", "config.hardware.memoryMB"];
        let machines = self.soap.all("VirtualMachine", &machine).await.map_err(failed)?;
        let store = ["name", "summary.type", "summary.capacity", "summary.freeSpace"];
        let stores = self.soap.all("Datastore", &store).await.map_err(failed)?;
        let mut taken: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        let mut running: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for machine in &machines {
            // Only resource usage matters here, not ownership or extra configuration.
            let words = self.rules.machine(machine, true, false)?;
            if words.on {
                running.entry(machine.text("runtime.host")).or_default().push(&machine.id);
                let of = taken.entry(machine.text("runtime.host")).or_default();
                of.0 = of.0.saturating_add(words.cpu_milli);
                of.1 = of.1.saturating_add(words.memory_bytes);
            }
        }
        let (mut servers, mut volumes) = (Shared::new(), Shared::new());
        for class in &self.config.classes {
            let Some(cluster) = clusters.iter().find(|cluster| cluster.text("name") == class.cluster) else { continue };
            let members: BTreeSet<String> = references(cluster, "host").into_iter().collect();
            let ServerClass { chip, per_server: declared, .. } = self.declared(&class.pool, &class.class);
            let chips = self.chips(class);
            let held = if declared.chip_milli > 0 { self.held_in(cluster).await? } else { BTreeMap::new() };
            for host in hosts.iter().filter(|host| members.contains(&host.id)) {
                let words = self.rules.host(&class.pool, host)?;
                let total = total_of(&words, &declared);
                let (cpu, memory) = taken.get(host.id.as_str()).copied().unwrap_or_default();
                let here = running.get(host.id.as_str()).into_iter().flatten();
                let chip_milli = chips.taken_milli(here.filter_map(|machine| held.get(*machine)).flatten());
                let free = Quantity {
                    cpu_milli: total.cpu_milli.saturating_sub(cpu),
                    memory_bytes: total.memory_bytes.saturating_sub(memory),
                    chip_milli: total.chip_milli.saturating_sub(chip_milli),
                    ..total
                };
                let server = Server {
                    id: host.id.clone(),
                    pool: class.pool.clone(),
                    class: class.class.clone(),
                    total,
                    free,
                    chip: chip.clone(),
                    partitions: Vec::new(),
                    topology: vec![class.cluster.clone(), host.text("name").to_owned()],
                    schedulable: words.note.is_empty(),
                    note: words.note,
                };
                servers.entry(host.id.clone()).or_default().insert(format!("{}/{}", class.pool, class.class), server);
            }
            let shared: BTreeSet<String> = references(cluster, "datastore").into_iter().collect();
            for store in stores.iter().filter(|store| shared.contains(&store.id)) {
                let words = self.rules.store(&class.pool, store)?;
                let volume = Volume {
                    id: store.id.clone(),
                    pool: class.pool.clone(),
                    class: words.class,
                    size_bytes: words.size_bytes,
                    free_bytes: words.free_bytes,
                };
                volumes.entry(store.id.clone()).or_default().insert(class.pool.clone(), volume);
            }
        }
        Ok(by_id(servers, volumes))
    }

    /// Rejects a request that would not fit even an empty host of the cluster. A vCenter may clone such a machine
    /// anyway, and then fails to start it with the same fault as for a temporary shortage.
    pub(super) async fn ensure_a_host_has(
        &self,
        class: &Class,
        cluster: &Object,
        need: &Quantity,
    ) -> Result<(), AdapterError> {
        let hardware = ["summary.hardware.numCpuCores", "summary.hardware.memorySize"];
        let hosts = self.soap.all("HostSystem", &hardware).await.map_err(|error| self.refusal(error))?;
        let members = references(cluster, "host");
        let declared = self.declared(&class.pool, &class.class).per_server;
        let members = hosts.iter().filter(|host| members.contains(&host.id));
        let total = |host: &Object| self.rules.host(&class.pool, host).map(|words| total_of(&words, &declared));
        let totals = members.map(total).collect::<Result<Vec<Quantity>, AdapterError>>()?;
        // A disconnected host may report no capacity and still be large enough.
        if totals.is_empty() || totals.iter().any(|total| total.cpu_milli == 0 || total.fits(need)) {
            return Ok(());
        }
        let why = format!("need: no host of cluster {:?} is large enough", class.cluster);
        Err(AdapterError::fatal(ReasonCode::ShapeTooLarge, why))
    }

    /// The pools, with classes derived from the clusters' hosts.
    pub(super) async fn discovered_pools(&self) -> Result<Vec<PoolSpec>, AdapterError> {
        let now = self.poll_inventory().await?;
        let mut pools = self.pools.clone();
        for pool in &mut pools {
            pool.classes.clear();
            for class in self.config.classes.iter().filter(|class| class.pool == pool.name) {
                let servers: Vec<&Server> = now
                    .values()
                    .filter_map(|event| match event {
                        InventoryEvent::Server(server) => Some(server),
                        _ => None,
                    })
                    .filter(|server| server.pool == class.pool && server.class == class.class)
                    .collect();
                // Hosts in a cluster may differ, so advertise the minimum.
                let Some(per_server) = servers.iter().map(|server| server.total).reduce(|a, b| Quantity {
                    cpu_milli: a.cpu_milli.min(b.cpu_milli),
                    memory_bytes: a.memory_bytes.min(b.memory_bytes),
                    storage_bytes: a.storage_bytes.min(b.storage_bytes),
                    chip_milli: a.chip_milli.min(b.chip_milli),
                }) else {
                    continue;
                };
                let ServerClass { chip, cpu_model, .. } = self.declared(&class.pool, &class.class);
                let servers = u32::try_from(servers.len()).unwrap_or(u32::MAX);
                pool.classes.push(ServerClass { name: class.class.clone(), cpu_model, chip, per_server, servers });
            }
        }
        Ok(pools)
    }

    pub(super) async fn stream_inventory(&self, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        let this =
            self.itself.upgrade().ok_or_else(|| AdapterError::unsupported("list servers while it is shutting down"))?;
        let (sender, receiver) = mpsc::channel(QUEUE);
        let first = self.poll_inventory().await?;
        tokio::spawn(async move {
            let (mut reported, mut now, mut synced) = (BTreeMap::new(), first, false);
            loop {
                let gone: Vec<String> = reported.keys().filter(|id| !now.contains_key(*id)).cloned().collect();
                for id in gone {
                    reported.remove(&id);
                    if sender.send(InventoryEvent::Gone(id)).await.is_err() {
                        return;
                    }
                }
                for (id, event) in now {
                    if reported.get(&id) != Some(&event) {
                        if sender.send(event.clone()).await.is_err() {
                            return;
                        }
                        reported.insert(id, event);
                    }
                }
                if !synced && sender.send(InventoryEvent::Synced).await.is_err() {
                    return;
                }
                synced = true;
                if !follow {
                    return;
                }
                now = loop {
                    tokio::select! {
                        () = tokio::time::sleep(Duration::from_millis(this.config.poll_ms)) => {}
                        () = sender.closed() => return,
                    }
                    match this.poll_inventory().await {
                        Ok(now) => break now,
                        Err(error) => tracing::warn!(%error, "failed to list hosts; will retry"),
                    }
                };
            }
        });
        Ok(receiver)
    }

    fn resource_of(tag: ResourceTag, machine: &Machine) -> Resource {
        let state = match (&machine.failed, machine.stands) {
            (Some(reason), _) => ResourceState::Failed(reason.clone()),
            (None, MachineState::Pending) => ResourceState::Pending,
            (None, MachineState::Ready) => ResourceState::Ready,
            (None, MachineState::Stopped) => ResourceState::Stopped,
        };
        Resource {
            tag,
            state,
            handle: machine.id.clone(),
            has: Quantity {
                cpu_milli: machine.cpu_milli,
                memory_bytes: machine.memory_bytes,
                storage_bytes: machine.mark(STORAGE),
                chip_milli: machine.mark(CHIPS),
            },
            addresses: Some(machine.address.clone()).filter(|address| !address.is_empty()).into_iter().collect(),
        }
    }

    pub(super) async fn machine_with(&self, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
        Ok(self.wanted(&machine_tag(tag)).await?.map(|machine| Self::resource_of(tag, &machine)))
    }

    async fn existing_machine(&self, tag: ResourceTag) -> Result<Machine, AdapterError> {
        let lost = || AdapterError::fatal(ReasonCode::RunLost, format!("machine {tag} not found on the platform"));
        self.find(&machine_tag(tag)).await?.ok_or_else(lost)
    }

    pub(super) async fn provision_machine(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        let tag = machine_tag(request.tag);
        let _alone = self.hold(&tag).await;
        let made = self
            .make(&MachineSpec {
                tag: &tag,
                pool: &request.pool,
                class: &request.class,
                need: request.need,
                template: request.image.as_deref(),
                user_data: &request.user_data,
                volumes: &request.volumes,
                limit_ms: None,
            })
            .await?;
        Ok(Self::resource_of(request.tag, &made))
    }

    pub(super) async fn modify_machine(&self, tag: ResourceTag, need: Quantity) -> Result<Resource, AdapterError> {
        let machine = self.existing_machine(tag).await?;
        if need.chip_milli != machine.mark(CHIPS) {
            return Err(AdapterError::unsupported("change the chips of a machine"));
        }
        let size = self.size(self.class_of(&machine)?, &need, false)?;
        let storage = need.storage_bytes.to_string();
        let spec = format!("{size}{}", extra([(STORAGE, storage.as_str())]));
        self.reconfigure(&machine.id, &spec, self.deadline()).await?;
        Ok(Self::resource_of(tag, &self.existing_machine(tag).await?))
    }

    pub(super) async fn power_machine(&self, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
        let machine = self.existing_machine(tag).await?;
        let method = match (action, machine.on) {
            (PowerAction::Stop, true) => Some("PowerOffVM_Task"),
            (PowerAction::Restart, true) => Some("ResetVM_Task"),
            (PowerAction::Start | PowerAction::Restart, false) => Some("PowerOnVM_Task"),
            (PowerAction::Stop, false) | (PowerAction::Start, true) => None,
        };
        if let Some(method) = method {
            match self.soap.task(method, &machine.id, "", self.deadline()).await {
                Err(error) if !error.is("InvalidPowerState") => return Err(self.refusal(error)),
                _ => {}
            }
        }
        Ok(Self::resource_of(tag, &self.existing_machine(tag).await?))
    }

    pub(super) async fn release_machine(&self, tag: ResourceTag) -> Result<Resource, AdapterError> {
        let text = machine_tag(tag);
        let _alone = self.hold(&text).await;
        let state = if self.discard(&text).await? { ResourceState::Released } else { ResourceState::Pending };
        Ok(Resource { tag, state, handle: String::new(), has: Quantity::default(), addresses: Vec::new() })
    }
}
