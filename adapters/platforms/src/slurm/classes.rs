//! Arranges the inventory: partitions become pools, nodes become servers, and nodes of the same shape form classes.

use super::answers::{Node, Partition, Reservation};
use super::chips::Chips;
use super::config::SlurmConfig;
use super::convert::{ConvertedNode, Converter};
use super::gres::{Gres, undivided};
use super::reservation;
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{InventoryEvent, Server};
use cpi::reason::ReasonCode;
use cpi::resource::{ChipModel, ComputeClass, PoolSpec, Quantity, ServerClass};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Marks the name of a class for partitioned chips.
const FOR_PARTS: &str = "-mig";
/// Maximum number of notes on what was left out.
const NOTES_MAX: usize = 8;
const HIDDEN: &str = "Slurm does not show its nodes to this user (PrivateData)";
const NO_TMP_DISK: &str = "storage is limited to 64 GiB on nodes without TmpDisk: set that in slurm.conf, or set scratch_bytes \
                           to the space in run_dir";

/// What a job can select a node by.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Hardware {
    /// The node's name.
    pub name: String,
    pub pool: String,
    /// Empty if the node is left out.
    pub class: String,
    pub chip: Option<ChipModel>,
    /// Its accelerators.
    pub gres: Vec<Gres>,
    pub features: Vec<String>,
}

/// A snapshot of the cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Cluster {
    pub pools: Vec<PoolSpec>,
    pub partitions: BTreeMap<String, Partition>,
    pub servers: BTreeMap<String, Server>,
    /// By server ID. Includes nodes that no class matches, because Slurm could place a job there.
    pub hardware: BTreeMap<String, Hardware>,
    /// The classes, as pool and name, whose nodes all have a Slurm feature of that name.
    pub features: BTreeSet<(String, String)>,
    /// Pools whose reservation is not active, with the reason.
    pub closed: BTreeMap<String, String>,
    pub notes: Vec<String>,
    /// Slurm's reason, by the name of each node of the pools that has failed.
    pub dead: BTreeMap<String, String>,
}

/// The settings that decide how nodes are arranged.
pub(super) struct Layout {
    pub converter: Arc<Converter>,
    pub config: SlurmConfig,
    pub chips: Chips,
    pub declared: Vec<PoolSpec>,
}

impl Cluster {
    /// Slurm's names of the nodes of a pool, or of one of its classes.
    pub fn node_names(&self, pool: &str, class: Option<&str>) -> Vec<&str> {
        let is_wanted = |node: &&Hardware| node.pool == pool && class.is_none_or(|class| node.class == class);
        self.hardware.values().filter(is_wanted).map(|node| node.name.as_str()).collect()
    }

    fn with(partitions: Vec<Partition>) -> Self {
        let partitions = partitions.into_iter().map(|partition| (partition.name.clone(), partition)).collect();
        Self { partitions, ..Self::default() }
    }
}

impl Layout {
    /// The inventory if Slurm hides its nodes: the declared classes, with every server idle.
    pub fn without_nodes(&self, partitions: Vec<Partition>) -> Result<Cluster, AdapterError> {
        if self.declared.iter().all(|pool| pool.classes.is_empty()) {
            return Err(AdapterError::passing(
                ReasonCode::AdapterDown,
                format!("{HIDDEN}: declare each pool's classes"),
            ));
        }
        let mut cluster = Cluster::with(partitions);
        cluster.notes.push(format!("{HIDDEN}: only declared classes are offered, and free capacity is unknown"));
        for mut pool in self.declared.iter().cloned() {
            pool.cordoned |= cluster.partitions.get(self.config.partition(&pool.name)).is_some_and(|one| !one.is_up());
            for (class, index) in pool.classes.iter().flat_map(|class| (0..class.servers).map(move |n| (class, n))) {
                let server = Server {
                    id: format!("{}/{}/{index}", pool.name, class.name),
                    pool: pool.name.clone(),
                    class: class.name.clone(),
                    total: class.per_server,
                    free: class.per_server,
                    chip: class.chip.clone(),
                    partitions: Vec::new(),
                    topology: Vec::new(),
                    schedulable: true,
                    note: String::new(),
                };
                cluster.servers.insert(server.id.clone(), server);
            }
            cluster.pools.push(pool);
        }
        Ok(cluster)
    }

    pub fn arrange(
        &self,
        nodes: &[Node],
        partitions: Vec<Partition>,
        reservations: Result<&[Reservation], &AdapterError>,
    ) -> Result<Cluster, AdapterError> {
        let mut cluster = Cluster::with(partitions);
        let discovered = self.declared.is_empty();
        let pools: Vec<PoolSpec> = if discovered {
            cluster.partitions.keys().map(|name| discovered_pool(name)).collect()
        } else {
            self.declared.clone()
        };
        for mut pool in pools {
            let partition = self.config.partition(&pool.name).to_owned();
            match cluster.partitions.get(&partition) {
                Some(found) if found.is_up() => {}
                found => {
                    let problem = if found.is_some() { "is not up" } else { "not found" };
                    cluster.notes.push(format!("pool {}: partition {partition:?} {problem}", pool.name));
                    pool.cordoned = true;
                }
            }
            let nodes = nodes.iter().filter(|node| node.partitions.contains(&partition));
            match self.config.reservations.get(&pool.name) {
                None => self.fill(&mut cluster, &mut pool, nodes)?,
                Some(name) => {
                    let found = reservations.unwrap_or_default().iter().find(|reservation| reservation.name == *name);
                    let closed = match reservations {
                        Ok(_) => reservation::closed(found, jiff::Timestamp::now().as_second()).map(str::to_owned),
                        Err(error) => Some(format!("cannot be looked up: {error}")),
                    };
                    if let Some(why) = closed {
                        let why = format!("pool {}: reservation {name:?} {why}", pool.name);
                        cluster.notes.push(why.clone());
                        cluster.closed.insert(pool.name.clone(), why);
                        pool.cordoned = true;
                    }
                    let own: Vec<Node> = nodes.filter_map(|node| reservation::inside(found?, node)).collect();
                    self.fill(&mut cluster, &mut pool, own.iter())?;
                }
            }
            cluster.pools.push(pool);
        }
        // Discovered pools come and go, so an unknown pool name is only noted, not rejected.
        for pool in self.config.reservations.keys() {
            if !cluster.pools.iter().any(|known| known.name == *pool) {
                cluster.notes.push(format!("config.reservations: unknown pool {pool:?}"));
            }
        }
        // Notes about pools come first, so that those about single nodes cannot displace them.
        cluster.notes.sort_by_key(|note| (!note.starts_with("pool "), note.clone()));
        cluster.notes.dedup();
        cluster.notes.truncate(NOTES_MAX);
        Ok(cluster)
    }

    /// Assigns a partition's nodes to the classes of its pool.
    fn fill<'a>(
        &self,
        cluster: &mut Cluster,
        pool: &mut PoolSpec,
        nodes: impl Iterator<Item = &'a Node>,
    ) -> Result<(), AdapterError> {
        let fixed = !pool.classes.is_empty();
        let partition = cluster.partitions.get(self.config.partition(&pool.name));
        let core_mib_max = partition.and_then(|partition| partition.core_mib_max).filter(|mib| *mib > 0 && !fixed);
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        let mut plain: BTreeSet<String> = BTreeSet::new();
        for node in nodes {
            let ConvertedNode { mut server, gres, notes } = self.converter.server(&pool.name, node, &self.chips)?;
            cluster.notes.extend(notes);
            cluster.dead.extend(super::health::failure_of(node).map(|why| (node.name.clone(), why)));
            if server.total.storage_bytes == 0 {
                server.total.storage_bytes = self.config.scratch_bytes;
                server.free.storage_bytes = self.config.scratch_bytes;
                if self.config.scratch_bytes == super::config::scratch_bytes() {
                    cluster.notes.push(NO_TMP_DISK.to_owned());
                }
            }
            // No job can have the rest, and a chip's share of it would cost the site more cores than were quoted.
            if let Some(mib) = core_mib_max {
                for amount in [&mut server.total, &mut server.free] {
                    amount.memory_bytes = amount.memory_bytes.min((amount.cpu_milli / 1000).saturating_mul(mib << 20));
                }
            }
            let features = node.feature_list();
            // A node in two partitions is listed once per pool.
            if cluster.servers.contains_key(&server.id) || cluster.hardware.contains_key(&server.id) {
                server.id = format!("{}/{}", pool.name, server.id);
            }
            let mut hardware = Hardware {
                name: node.name.clone(),
                pool: pool.name.clone(),
                class: String::new(),
                chip: server.chip.clone(),
                gres,
                features: features.iter().map(|feature| (*feature).to_owned()).collect(),
            };
            let class = class_for(&pool.classes, &server, &features).map(|class| class.name.clone());
            server.class = match class {
                Some(name) => name,
                None if fixed => {
                    cluster
                        .notes
                        .push(format!("{}: left out: no class of pool {} matches its shape", node.name, pool.name));
                    cluster.hardware.insert(server.id, hardware);
                    continue;
                }
                None => {
                    let class = discovered_class(&pool.classes, &server, &self.config.cpu_model);
                    let name = class.name.clone();
                    pool.classes.push(class);
                    name
                }
            };
            if !server.partitions.is_empty() && !server.class.contains(FOR_PARTS) {
                cluster.notes.push(format!(
                    "{}: chip partitions are left out: they need a class with {FOR_PARTS} in its name",
                    node.name
                ));
                server = undivided(server);
            }
            // A feature puts a node into its class even if Slurm does not name the model of its chips.
            if let Some(chip) =
                server.chip.as_mut().filter(|chip| chip.model == cpi::dictionary::generic_model(chip.kind))
                && let Some(class) = pool.classes.iter().find(|class| class.name == server.class)
                && let Some(declared) = class.chip.as_ref().filter(|declared| declared.kind == chip.kind)
            {
                chip.clone_from(declared);
            }
            *counts.entry(server.class.clone()).or_default() += 1;
            if !features.contains(&server.class.as_str()) {
                plain.insert(server.class.clone());
            }
            hardware.class.clone_from(&server.class);
            cluster.hardware.insert(server.id.clone(), hardware);
            cluster.servers.insert(server.id.clone(), server);
        }
        for class in &mut pool.classes {
            class.servers = counts.get(&class.name).copied().unwrap_or(0);
            if class.servers > 0 && !plain.contains(&class.name) {
                cluster.features.insert((pool.name.clone(), class.name.clone()));
            }
        }
        if pool.classes.iter().any(|class| class.chip.is_some()) && !fixed {
            pool.class = ComputeClass::Intelligent;
        }
        Ok(())
    }
}

/// The events that turn `before` into `now`.
pub(super) fn changes(before: &Cluster, now: &Cluster) -> Vec<InventoryEvent> {
    let gone = before.servers.keys().filter(|id| !now.servers.contains_key(*id)).cloned().map(InventoryEvent::Gone);
    let new = now.servers.iter().filter(|(id, server)| before.servers.get(*id) != Some(*server));
    gone.chain(new.map(|(_, server)| InventoryEvent::Server(server.clone()))).collect()
}

/// A server's class: the one named by one of its features, otherwise the largest class with the same chip that fits the
/// server. Chip partitions count only for a class meant for them.
fn class_for<'a>(classes: &'a [ServerClass], server: &Server, features: &[&str]) -> Option<&'a ServerClass> {
    let (whole, divided) = (undivided(server.clone()).total, !server.partitions.is_empty());
    let has_chips = |class: &ServerClass| {
        if class.name.contains(FOR_PARTS) { divided } else { whole.chip_milli >= class.per_server.chip_milli }
    };
    let by_feature =
        classes.iter().find(|class| features.contains(&class.name.as_str()) && (!divided || has_chips(class)));
    by_feature.or_else(|| {
        let same =
            classes.iter().filter(|class| class.chip == server.chip && (class.chip.is_none() || has_chips(class)));
        same.filter(|class| holds(&server.total, &class.per_server)).max_by_key(|class| {
            let shape = &class.per_server;
            (shape.chip_milli, shape.cpu_milli, shape.memory_bytes)
        })
    })
}

fn holds(total: &Quantity, shape: &Quantity) -> bool {
    // Slurm does not account for scratch space.
    total.chip_milli >= shape.chip_milli
        && total.cpu_milli >= shape.cpu_milli
        && total.memory_bytes >= shape.memory_bytes
}

fn discovered_pool(partition: &str) -> PoolSpec {
    adapter_contract::resources::discovered_pool(partition.to_owned(), "slurm")
}

/// Creates a class for this node's shape, named like `nva100s80-8` or `cpu-64`. If the name is taken, appends the
/// memory in GiB.
fn discovered_class(classes: &[ServerClass], server: &Server, cpu_model: &str) -> ServerClass {
    let short = match &server.chip {
        Some(chip) if !server.partitions.is_empty() => {
            format!("{}{FOR_PARTS}-{}", chip.model.to_lowercase(), server.total.chip_milli / 1000)
        }
        Some(chip) => format!("{}-{}", chip.model.to_lowercase(), server.total.chip_milli / 1000),
        None => format!("cpu-{}", server.total.cpu_milli / 1000),
    };
    let taken = |name: &String| classes.iter().any(|class| class.name == *name);
    let with_memory = format!("{short}-{}g", server.total.memory_bytes >> 30);
    let name = if !taken(&short) {
        short
    } else if !taken(&with_memory) {
        with_memory
    } else {
        format!("{with_memory}-{}c", server.total.cpu_milli / 1000)
    };
    ServerClass {
        name,
        cpu_model: cpu_model.to_owned(),
        per_server: server.total,
        servers: 0,
        chip: server.chip.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::ChipKind;

    fn server(cpus: u64, chips: u64) -> Server {
        let total =
            Quantity { cpu_milli: cpus * 1000, memory_bytes: 64 << 30, storage_bytes: 0, chip_milli: chips * 1000 };
        Server {
            id: "n".into(),
            pool: "p".into(),
            class: String::new(),
            total,
            free: total,
            chip: (chips > 0).then(|| ChipModel { model: "NVA100S80".into(), kind: ChipKind::Gpu }),
            partitions: Vec::new(),
            topology: Vec::new(),
            schedulable: true,
            note: String::new(),
        }
    }

    #[test]
    fn classes_are_found_by_feature_then_by_shape() {
        let small = discovered_class(&[], &server(16, 0), "");
        let gpu = discovered_class(&[], &server(64, 8), "");
        let half = discovered_class(&[], &server(64, 4), "");
        assert_eq!([&small.name, &gpu.name, &half.name], ["cpu-16", "nva100s80-8", "nva100s80-4"]);
        let classes = [small, half, gpu];
        let of =
            |server: &Server, features: &[&str]| class_for(&classes, server, features).map(|class| class.name.as_str());
        assert_eq!(of(&server(64, 8), &[""]), Some("nva100s80-8"));
        assert_eq!(of(&server(64, 8), &["nva100s80-4"]), Some("nva100s80-4"));
        assert_eq!(of(&server(64, 6), &[]), Some("nva100s80-4"));
        assert_eq!((of(&server(8, 0), &[]), of(&server(64, 0), &[])), (None, Some("cpu-16")));
        let again = discovered_class(&classes, &server(16, 0), "");
        assert_eq!(again.name, "cpu-16-64g");
    }

    #[test]
    fn chip_partitions_do_not_count_as_whole_chips() {
        let (whole, mut sliced) = (server(64, 2), server(64, 2));
        sliced.partitions.push(adapter_contract::resources::Partition {
            profile: "1g.6gb".into(),
            chip_milli: 250,
            total: 4,
            free: 4,
        });
        let classes = [discovered_class(&[], &whole, ""), discovered_class(&[], &sliced, "")];
        assert!(class_for(&classes[..1], &sliced, &["nva100s80-2"]).is_none());
        assert_eq!(class_for(&classes, &sliced, &[]).unwrap().name, "nva100s80-mig-2");
        assert_eq!(class_for(&classes, &whole, &[]).unwrap().name, "nva100s80-2");
        assert_eq!(undivided(sliced), server(64, 1));
    }

    #[test]
    fn only_changes_are_reported() {
        let mut before = Cluster::default();
        before.servers.insert("a".into(), server(1, 0));
        before.servers.insert("b".into(), server(2, 0));
        let mut now = before.clone();
        now.servers.remove("a");
        now.servers.get_mut("b").unwrap().free.cpu_milli = 0;
        let events = changes(&before, &now);
        assert!(
            matches!(&events[..], [InventoryEvent::Gone(id), InventoryEvent::Server(_)] if id == "a"),
            "{events:?}"
        );
        assert!(changes(&now, &now).is_empty());
    }
}
