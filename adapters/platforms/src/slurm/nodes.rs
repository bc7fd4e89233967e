//! The inventory: partitions become pools, nodes become servers, and nodes of the same shape form classes.

use super::answers::{Node, Reservation};
use super::config::SlurmConfig;
use super::convert::Converter;
use super::gres::undivided;
use super::reservation;
use super::rest::Rest;
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{InventoryEvent, Server};
use adapter_contract::sync::lock;
use cpi::resource::{ComputeClass, Firmness, PoolSpec, PriceList, Quantity, ServerClass};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Marks the name of a class for partitioned chips.
const FOR_PARTS: &str = "-mig";
/// Maximum number of notes on what was left out.
const NOTES_MAX: usize = 8;
/// Capacity of the inventory channel.
const QUEUE: usize = 64;
/// Maximum age of a cached snapshot that is served without waiting for a refresh.
const STALE_MAX: Duration = Duration::from_secs(10);

/// A snapshot of the cluster.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Cluster {
    pub pools: Vec<PoolSpec>,
    pub servers: BTreeMap<String, Server>,
    /// The classes, as pool and name, whose nodes all have a Slurm feature of that name.
    pub features: BTreeSet<(String, String)>,
    /// Pools whose reservation is not active, with the reason.
    pub closed: BTreeMap<String, String>,
    pub notes: Vec<String>,
}

pub(super) struct Nodes {
    rest: Arc<Rest>,
    converter: Arc<Converter>,
    config: SlurmConfig,
    declared: Vec<PoolSpec>,
    /// Held during a refresh. Other callers that need fresh data wait for its result.
    refresh_lock: tokio::sync::Mutex<()>,
    /// The last snapshot and when its refresh started. Readable while the next refresh runs.
    snapshot: Mutex<Option<(Instant, Arc<Cluster>)>>,
    notes: Mutex<Vec<String>>,
}

impl Nodes {
    pub fn new(rest: Arc<Rest>, converter: Arc<Converter>, config: SlurmConfig, declared: Vec<PoolSpec>) -> Self {
        let (refresh_lock, snapshot, notes) = (tokio::sync::Mutex::default(), Mutex::default(), Mutex::default());
        Self { rest, converter, config, declared, refresh_lock, snapshot, notes }
    }

    /// The partition of a pool.
    pub fn partition<'a>(&'a self, pool: &'a str) -> &'a str {
        self.config.partitions.get(pool).map_or(pool, String::as_str)
    }

    /// The cached snapshot, if its refresh started at most `age` before `asked`.
    fn cached(&self, asked: Instant, age: Duration) -> Option<Arc<Cluster>> {
        let snapshot = lock(&self.snapshot);
        let (began, cluster) = snapshot.as_ref()?;
        (asked.saturating_duration_since(*began) <= age).then(|| Arc::clone(cluster))
    }

    /// Returns the cached snapshot immediately, because a busy controller responds slowly and the inventory rarely
    /// changes. If the snapshot is older than `age`, refreshes it in the background. If it is also older than
    /// [`STALE_MAX`], waits for the refresh.
    pub async fn newest(self: &Arc<Self>, age: Duration) -> Result<Arc<Cluster>, AdapterError> {
        let now = Instant::now();
        let Some(cluster) = self.cached(now, STALE_MAX.max(age)) else { return self.cluster(age).await };
        if self.cached(now, age).is_none() && self.refresh_lock.try_lock().is_ok() {
            let this = Arc::clone(self);
            // Ignore background refresh errors; callers see them once the cache expires.
            tokio::spawn(async move { this.cluster(age).await.map(drop) });
        }
        Ok(cluster)
    }

    /// A snapshot that is at most `age` old.
    pub async fn cluster(&self, age: Duration) -> Result<Arc<Cluster>, AdapterError> {
        let asked = Instant::now();
        if let Some(cluster) = self.cached(asked, age) {
            return Ok(cluster);
        }
        let _guard = self.refresh_lock.lock().await;
        // Another caller may have refreshed while this one waited.
        if let Some(cluster) = self.cached(asked, age) {
            return Ok(cluster);
        }
        let began = Instant::now();
        let reservations =
            async { if self.config.reservations.is_empty() { Ok(Vec::new()) } else { self.rest.reservations().await } };
        let (nodes, partitions, reservations) = tokio::join!(self.rest.nodes(), self.rest.partitions(), reservations);
        let (nodes, partitions) = (nodes?, partitions?);
        let up: BTreeMap<String, bool> =
            partitions.into_iter().map(|partition| (partition.name.clone(), partition.is_up())).collect();
        let cluster = Arc::new(self.arrange(&nodes, &up, reservations.as_deref())?);
        lock(&self.notes).clone_from(&cluster.notes);
        *lock(&self.snapshot) = Some((began, Arc::clone(&cluster)));
        Ok(cluster)
    }

    /// Notes on what the last refresh left out.
    pub fn notes(&self) -> Vec<String> {
        lock(&self.notes).clone()
    }

    fn arrange(
        &self,
        nodes: &[Node],
        partitions: &BTreeMap<String, bool>,
        reservations: Result<&[Reservation], &AdapterError>,
    ) -> Result<Cluster, AdapterError> {
        let mut cluster = Cluster::default();
        let discovered = self.declared.is_empty();
        let pools: Vec<PoolSpec> = if discovered {
            partitions.keys().map(|name| discovered_pool(name)).collect()
        } else {
            self.declared.clone()
        };
        for mut pool in pools {
            let partition = self.partition(&pool.name).to_owned();
            match partitions.get(&partition) {
                Some(up) => pool.cordoned |= !up,
                None => {
                    cluster.notes.push(format!("pool {}: partition {partition:?} not found", pool.name));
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
        cluster.notes.sort();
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
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        let mut plain: BTreeSet<String> = BTreeSet::new();
        for node in nodes {
            let (mut server, notes) = self.converter.server(&pool.name, node)?;
            cluster.notes.extend(notes);
            if server.total.storage_bytes == 0 {
                server.total.storage_bytes = self.config.scratch_bytes;
                server.free.storage_bytes = self.config.scratch_bytes;
            }
            let features: Vec<&str> = node.features.split(',').collect();
            let class = class_for(&pool.classes, &server, &features).map(|class| class.name.clone());
            server.class = match class {
                Some(name) => name,
                None if fixed => {
                    cluster
                        .notes
                        .push(format!("{}: left out: no class of pool {} matches its shape", node.name, pool.name));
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
            *counts.entry(server.class.clone()).or_default() += 1;
            if !features.contains(&server.class.as_str()) {
                plain.insert(server.class.clone());
            }
            // A node in two partitions is listed once per pool.
            let id = if cluster.servers.contains_key(&server.id) {
                format!("{}/{}", pool.name, server.id)
            } else {
                server.id.clone()
            };
            server.id.clone_from(&id);
            cluster.servers.insert(id, server);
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

    /// Streams all servers. With `follow`, keeps streaming changes.
    pub async fn stream(self: &Arc<Self>, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        let mut cluster = self.cluster(Duration::ZERO).await?;
        let (sender, receiver) = mpsc::channel(QUEUE);
        let this = Arc::clone(self);
        let every = Duration::from_millis(self.config.poll_ms);
        tokio::spawn(async move {
            for server in cluster.servers.values() {
                if sender.send(InventoryEvent::Server(server.clone())).await.is_err() {
                    return;
                }
            }
            if sender.send(InventoryEvent::Synced).await.is_err() || !follow {
                return;
            }
            loop {
                tokio::select! {
                    () = tokio::time::sleep(every) => {}
                    () = sender.closed() => return,
                }
                // An unreachable controller does not mean that its nodes are gone.
                let Ok(now) = this.cluster(every / 2).await else { continue };
                for event in changes(&cluster, &now) {
                    if sender.send(event).await.is_err() {
                        return;
                    }
                }
                cluster = now;
            }
        });
        Ok(receiver)
    }
}

fn changes(before: &Cluster, now: &Cluster) -> Vec<InventoryEvent> {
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
    PoolSpec {
        name: partition.to_owned(),
        backend: "slurm".to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: Vec::new(),
        firmness: Firmness::Estimate,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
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
    use crate::slurm::stand_in::{MockBehaviour, StandIn};
    use cpi::resource::{ChipKind, ChipModel};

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

    #[tokio::test]
    async fn cached_inventory_is_served_at_once_and_refreshed_in_the_background() {
        let (server, rest, converter) = StandIn::open().await;
        let config = SlurmConfig::read(serde_json::json!({ "url": "unix:/none" })).unwrap();
        let nodes = Arc::new(Nodes::new(rest, converter, config, Vec::new()));
        // Respond to the node and partition requests twice; after that Slurm hangs.
        server.answer(0, &[MockBehaviour::Answers; 4]).await;
        let first = nodes.newest(Duration::ZERO).await.unwrap();
        assert_eq!(first.servers.len(), 1);
        assert!(Arc::ptr_eq(&first, &nodes.newest(Duration::ZERO).await.unwrap()));
        let renewed = async {
            while Arc::ptr_eq(&first, &nodes.newest(Duration::MAX).await.unwrap()) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), renewed).await.expect("it is renewed");
        for _ in 0..2 {
            // A direct request would block for 8 s.
            let result = tokio::time::timeout(Duration::from_secs(4), nodes.newest(Duration::ZERO)).await;
            assert_eq!(result.expect("at once").unwrap().servers.len(), 1);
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
