//! Groups the cluster's servers into classes and pools, and reports its volumes.

use crate::cache::ClusterCache;
use crate::config::{Config, PoolSettings, config_error};
use crate::devices::{self, Unit};
use crate::dra;
use crate::facts::{Amounts, NodeFacts};
use crate::installed::Installed;
use crate::placement::{LabelValues, POOL_LABEL, Placement};
use crate::servers::{MappedNode, Mapper};
use adapter_contract::chips::ChipCatalog;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::AVOID_HOSTS_VARIABLE;
use adapter_contract::limits::PoolLimits;
use adapter_contract::resources::{InventoryEvent, Server, Volume};
use adapter_rules::Direction;
use cpi::resource::{Firmness, PoolSpec, Quantity, ServerClass};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of nodes that a pod can avoid by name. More would make the pod spec too large.
const AVOIDED_MAX: usize = 500;
/// Maximum number of servers that are reported for one class in advance of an autoscaler.
const PLANNED_MAX: u32 = 1000;

/// A server class of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Class {
    /// Its `per_server` is the minimum of each resource over the class's nodes.
    pub spec: ServerClass,
    /// The maximum of each resource.
    pub largest: Quantity,
    /// The units in which its chips can be requested.
    pub units: BTreeSet<Unit>,
    /// Whether every node of the class has the class label.
    pub labelled: bool,
    placement: Placement,
}

/// The inventory at one moment.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The pools, with the classes found on the cluster.
    pub pools: Vec<PoolSpec>,
    pub servers: BTreeMap<String, Server>,
    pub volumes: BTreeMap<String, Volume>,
    /// By pool and class.
    classes: BTreeMap<(String, String), Class>,
    labels: LabelValues,
    /// Nodes with accelerators that no label identifies.
    unlabelled_accelerators: Vec<String>,
    /// Notes for the operator on what could not be mapped.
    pub notes: Vec<String>,
    /// The reason, by the name of each of the pools' nodes that has failed.
    pub dead: BTreeMap<String, String>,
}

/// The operator's declarations, which decide how nodes are mapped.
pub(super) struct Layout {
    /// If empty, pools are discovered.
    declared: Vec<PoolSpec>,
    catalog: ChipCatalog,
}

fn combine(a: &Quantity, b: &Quantity, pick: fn(u64, u64) -> u64) -> Quantity {
    Quantity {
        cpu_milli: pick(a.cpu_milli, b.cpu_milli),
        memory_bytes: pick(a.memory_bytes, b.memory_bytes),
        storage_bytes: pick(a.storage_bytes, b.storage_bytes),
        chip_milli: pick(a.chip_milli, b.chip_milli),
    }
}

impl Layout {
    pub fn new(config: &Config, declared: Vec<PoolSpec>) -> Result<Self, AdapterError> {
        let catalog = ChipCatalog::new(&config.chip_names, &declared).map_err(config_error)?;
        Ok(Self { declared, catalog })
    }

    /// The declared pools or, if there are none, one for each pool label and one named after the namespace for the
    /// other nodes.
    fn pools(&self, cache: &ClusterCache, config: &Config) -> Vec<PoolSpec> {
        if !self.declared.is_empty() {
            return self.declared.clone();
        }
        let labels = cache.nodes.all.values().map(|node| node.labels.get(POOL_LABEL).unwrap_or(&config.namespace));
        let names: BTreeSet<&String> = labels.chain(cache.nodes.all.is_empty().then_some(&config.namespace)).collect();
        let pool = |name: &String| adapter_contract::resources::discovered_pool(name.clone(), "kubernetes");
        names.into_iter().map(pool).collect()
    }

    /// Computes the inventory from the cache.
    pub fn inventory(&self, cache: &ClusterCache, config: &Config) -> Inventory {
        let mut used: BTreeMap<&str, Amounts> = BTreeMap::new();
        let mut mounted: BTreeSet<&str> = BTreeSet::new();
        for pod in cache.pods.all.values().chain(cache.other_pods.all.values()).filter(|pod| !pod.finished()) {
            if let Some(node) = &pod.node {
                crate::facts::add(used.entry(node).or_default(), &pod.requests);
            }
            mounted.extend(pod.claims.iter().map(String::as_str));
        }
        let with_settings = |pool: PoolSpec| {
            let settings = config.pool(&pool.name);
            (pool, settings)
        };
        let pools = self.pools(cache, config).into_iter().map(with_settings).collect();
        let mapper = Mapper {
            cache,
            config,
            catalog: &self.catalog,
            discovered: self.declared.is_empty(),
            pools,
            installed: Installed::among(cache.nodes.all.values()),
            claimable: dra::by_node(cache, &config.device_classes),
        };
        let mut found = Inventory { labels: LabelValues::of(cache.nodes.all.values()), ..Inventory::default() };
        let mut members: BTreeMap<(String, String), Vec<&NodeFacts>> = BTreeMap::new();
        let (mut chip_notes, mut ignored, idle) = (BTreeSet::new(), BTreeSet::new(), Amounts::new());
        for (name, node) in &cache.nodes.all {
            let mut has_accelerators = devices::has_accelerators(node) || mapper.claimable.contains_key(name);
            let mapped = mapper.node(name, node, used.get(name.as_str()).unwrap_or(&idle));
            // A node whose chips have vanished with its kubelet cannot be mapped, but has failed too.
            if node.has_failed() && !matches!(mapped, Ok(None)) {
                found.dead.insert(name.clone(), "NotReady".to_owned());
            }
            match mapped {
                Ok(Some(mapped)) => {
                    has_accelerators |= mapped.server.chip.is_some();
                    chip_notes.extend(mapped.devices.chip_note.clone());
                    if mapped.server.chip.is_none() {
                        ignored.extend(mapped.devices.ignored.iter().cloned());
                    }
                    members.entry((mapped.server.pool.clone(), mapped.server.class.clone())).or_default().push(node);
                    found.add_server(mapped);
                }
                Ok(None) => {}
                Err(why) => found.notes.push(format!("node {name}: {why}")),
            }
            if has_accelerators && !devices::model_labels().any(|label| node.labels.contains_key(label)) {
                found.unlabelled_accelerators.push(name.clone());
            }
        }
        for (key, class) in &mut found.classes {
            class.placement = found.labels.placement(members.get(key).map_or(&[][..], Vec::as_slice));
        }
        let mut notes: Vec<String> = chip_notes.into_iter().collect();
        if found.unlabelled_accelerators.len() > AVOIDED_MAX {
            found.unlabelled_accelerators.truncate(AVOIDED_MAX);
            notes.push("runs without chips may use nodes with chips: label those causeway.network/chip".to_owned());
        }
        if !ignored.is_empty() {
            notes.push(format!(
                "not taken for accelerators: {}. If one is, add to its pool: chip_names = {{ \"RESOURCE\" = \"MODEL\" }}",
                ignored.into_iter().collect::<Vec<_>>().join(", ")
            ));
        }
        for (pool, settings) in mapper.pools {
            if settings.autoscale {
                pool.classes
                    .iter()
                    .for_each(|class| notes.extend(found.add_planned(&pool.name, class, &settings).err()));
            }
            found.add_pool(pool);
        }
        notes.append(&mut found.notes);
        found.notes = notes;
        let first_pool = found.pools.first().map(|pool| pool.name.clone()).unwrap_or_default();
        add_volumes(&mut found, cache, &first_pool, &mounted);
        found
    }
}

fn add_volumes(found: &mut Inventory, cache: &ClusterCache, pool: &str, mounted: &BTreeSet<&str>) {
    for (key, claim) in &cache.claims.all {
        // All claims are in one namespace, so omit it.
        let name = key.rsplit_once('/').map_or(key.as_str(), |(_, name)| name);
        let source = json!({
            "name": name, "class": claim.class, "size_bytes": claim.size_bytes, "mounted": mounted.contains(key.as_str()),
        });
        match cache.rules.convert(Direction::North, "volume", &source) {
            Ok(converted) => {
                let text = |of: &Value| of.as_str().unwrap_or_default().to_owned();
                let bytes = |of: &Value| of.as_u64().unwrap_or(0);
                let volume = Volume {
                    id: text(&converted["id"]),
                    pool: pool.to_owned(),
                    class: text(&converted["class"]),
                    size_bytes: bytes(&converted["size_bytes"]),
                    free_bytes: bytes(&converted["free_bytes"]),
                };
                found.volumes.insert(name.to_owned(), volume);
            }
            Err(error) => found.notes.push(format!("claim {name}: {error}")),
        }
    }
}

impl Inventory {
    fn add_server(&mut self, MappedNode { server, devices, labelled, cpu_model }: MappedNode) {
        if !server.note.is_empty() {
            self.notes.push(format!("node {}: {}", server.id, server.note));
        }
        let (name, chip) = (server.class.clone(), server.chip.clone());
        let class = self.classes.entry((server.pool.clone(), name.clone())).or_insert_with(|| Class {
            spec: ServerClass { name, cpu_model, chip, per_server: server.total, servers: 0 },
            largest: server.total,
            units: BTreeSet::new(),
            labelled,
            placement: Placement::default(),
        });
        class.labelled &= labelled;
        class.units.extend(devices.units.into_iter().map(|(unit, _, _)| unit));
        class.largest = combine(&class.largest, &server.total, u64::max);
        class.spec.per_server = combine(&class.spec.per_server, &server.total, u64::min);
        class.spec.servers += 1;
        self.servers.insert(server.id.clone(), server);
    }

    /// Reports the servers that an autoscaler can still add to a declared class as free.
    fn add_planned(&mut self, pool: &str, declared: &ServerClass, settings: &PoolSettings) -> Result<(), String> {
        let key = (pool.to_owned(), declared.name.clone());
        let mut units = BTreeSet::new();
        if let Some(chip) = declared.chip.as_ref().filter(|_| !self.classes.contains_key(&key)) {
            let resource = settings.chip_resource.as_deref().or_else(|| devices::usual_resource(chip));
            let resource = resource.ok_or_else(|| {
                format!("class {} is not offered without nodes: set pools.{pool}.chip_resource", declared.name)
            })?;
            units.insert(Unit::device(resource, chip));
        }
        let class = self.classes.entry(key).or_insert_with(|| Class {
            spec: ServerClass { servers: 0, ..declared.clone() },
            largest: declared.per_server,
            units,
            labelled: true,
            placement: Placement::by_class_label(&declared.name),
        });
        for number in class.spec.servers..declared.servers.min(PLANNED_MAX) {
            let id = format!("planned.{pool}.{}.{number}", declared.name);
            let server = Server {
                id: id.clone(),
                pool: pool.to_owned(),
                class: declared.name.clone(),
                total: class.spec.per_server,
                free: class.spec.per_server,
                chip: class.spec.chip.clone(),
                partitions: Vec::new(),
                topology: vec![id.clone()],
                schedulable: true,
                note: String::new(),
            };
            self.servers.insert(id, server);
            class.spec.servers += 1;
        }
        Ok(())
    }

    fn add_pool(&mut self, pool: PoolSpec) {
        let classes = self.classes.iter().filter(|((of, _), _)| *of == pool.name).map(|((_, name), class)| {
            let declared = pool.classes.iter().find(|class| class.name == *name).unwrap_or(&class.spec);
            ServerClass { cpu_model: declared.cpu_model.clone(), ..class.spec.clone() }
        });
        let classes = classes.collect();
        // Other workloads may share the cluster, and Kubernetes has no reservations.
        self.pools.push(PoolSpec { backend: "kubernetes".to_owned(), classes, firmness: Firmness::Estimate, ..pool });
    }

    /// The limits of each pool: `common`, and the amounts of chips that its classes' devices add up to.
    pub fn limits(&self, common: &PoolLimits) -> BTreeMap<String, PoolLimits> {
        let mut all: BTreeMap<_, _> = self.pools.iter().map(|pool| (pool.name.clone(), common.clone())).collect();
        for ((pool, name), class) in &self.classes {
            let Some(limits) = all.get_mut(pool) else { continue };
            for unit in &class.units {
                let each = u64::from(unit.chip_milli.max(1));
                limits.allow_chips(name, each, if unit.shared { 1 } else { class.largest.chip_milli / each });
            }
        }
        all
    }

    pub fn class(&self, pool: &str, class: &str) -> Option<&Class> {
        self.classes.get(&(pool.to_owned(), class.to_owned()))
    }

    /// Where the pods of a class may run. Those of a class without chips stay off every node with accelerators.
    pub fn placement(&self, pool: &str, name: &str) -> Placement {
        let class = self.class(pool, name);
        let mut placement =
            class.map_or_else(|| self.labels.without_members(pool, name), |class| class.placement.clone());
        if class.is_none_or(|class| class.spec.chip.is_none() && !class.labelled) {
            placement.avoided.clone_from(&self.unlabelled_accelerators);
        }
        placement
    }

    /// The known nodes that ended the task's earlier runs.
    pub fn suspect_nodes(&self, request: &RunRequest) -> Vec<String> {
        let named = request.env.get(AVOID_HOSTS_VARIABLE).into_iter().flat_map(|names| names.split(','));
        named.filter(|name| self.servers.values().any(|server| server.id == *name)).map(str::to_owned).collect()
    }

    /// The nodes that are `refusing` the task's pods, as far as its class can spare them.
    pub fn nodes_to_avoid(&self, request: &RunRequest, refusing: &[String]) -> Vec<String> {
        let is_usable =
            |server: &&Server| server.schedulable && server.pool == request.pool && server.class == request.class;
        let mut usable: BTreeSet<&str> = self.servers.values().filter(is_usable).map(|one| one.id.as_str()).collect();

        let mut avoided = Vec::new();
        for node in refusing.iter().map(String::as_str) {
            if usable.len() > request.ranks as usize && usable.remove(node) {
                avoided.push(node.to_owned());
            }
        }
        avoided
    }

    /// The events that turn `before` into this inventory.
    pub fn changes(&self, before: &Self) -> Vec<InventoryEvent> {
        let mut changes = Vec::new();
        for (id, server) in &self.servers {
            if before.servers.get(id) != Some(server) {
                changes.push(InventoryEvent::Server(server.clone()));
            }
        }
        for (id, volume) in &self.volumes {
            if before.volumes.get(id) != Some(volume) {
                changes.push(InventoryEvent::Volume(volume.clone()));
            }
        }
        let gone_servers = before.servers.keys().filter(|id| !self.servers.contains_key(*id));
        let gone_volumes = before.volumes.keys().filter(|id| !self.volumes.contains_key(*id));
        changes.extend(gone_servers.chain(gone_volumes).cloned().map(InventoryEvent::Gone));
        changes
    }
}
