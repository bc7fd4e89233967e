//! Workers: plain machines that run the `local` plugin, dial this node, and together form pools.
//!
//! The plugin host supervises each worker's connection as a remote plugin of its own.
//!
//! - `roster` holds the records, and maps workers to the servers that leases name.
//! - `enrolment` issues tokens and admits machines.
//! - `monitor` follows each connection, and checks a worker before it gets work.
//! - `backend` is the adapter of the pools: it routes each call to the run's worker.
//! - `gang` drives each run's coordinator, and combines the files of its ranks.
//! - `vacancies` stands in for the machines that elastic pools have yet to start.
//! - `copies` stores what tells a worker from copies of its folder, and reports those.
//! - `admin` lists, drains and removes workers.

mod admin;
mod backend;
mod chunks;
mod copies;
mod enrolment;
mod gang;
mod monitor;
mod roster;
mod vacancies;
mod volumes;

pub(crate) use enrolment::is_address;
pub(crate) use roster::Hardware;
pub(crate) use vacancies::{Member, Vacancies};

use crate::hosts::{HostTable, Machine};
use crate::plugins::{PluginRows, PluginRowsError};
use adapter_contract::contract::{AdapterError, RunEvent, RunKey};
use adapter_contract::sync::lock;
use adapter_host::enrolment::worker_plugin;
use adapter_host::{Lineage, PluginAdapter, PluginHost};
use consensus_base::shared::Shared;
use consensus_core::negotiation::{Attempt, LeaseRecord, Negotiator};
use cpi::reason::ReasonCode;
use cpi::task::job::JobFeatures;
use node_storage::{Table, tables};
use node_tasks::negotiation::{NegotiationHandle, ProviderRun};
use node_telemetry::background;
use roster::{Record, WorkerClass};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

const WORKERS: Table<String, Record> = Table::versioned::<1>(tables::WORKERS);
/// Number of events that a slow subscriber may lag behind.
const EVENTS_KEPT: usize = 4096;

/// This node's workers.
pub(crate) struct Workers {
    host: Shared<Arc<PluginHost>>,
    rows: PluginRows,
    /// The plugin listener as configured, if it is on.
    address: Option<String>,
    negotiation: OnceLock<NegotiationHandle>,
    workers: Shared<Mutex<BTreeMap<String, Worker>>>,
    /// The workers of each known run, by rank. The leases are the durable source.
    runs: Mutex<BTreeMap<RunKey, Vec<String>>>,
    gangs: Shared<Mutex<BTreeMap<RunKey, gang::Gang>>>,
    pub(crate) hosts: Arc<HostTable>,
    invitations: Shared<Mutex<enrolment::Invitations>>,
    elastic: Shared<Mutex<vacancies::ElasticPools>>,
    /// Serializes changes of the records.
    writing: tokio::sync::Mutex<()>,
    /// The events of whole runs, and those that the workers report, which may concern one rank.
    events: broadcast::Sender<RunEvent>,
    worker_events: broadcast::Sender<RunEvent>,
}

#[derive(Clone)]
struct Worker {
    record: Record,
    adapter: PluginAdapter,
    stored_lineage: Lineage,
    /// The number of the connection that passed the monitor's check.
    checked: Option<u64>,
    checked_at: Instant,
    /// Why the last check failed.
    problem: Option<String>,
    /// When it was last connected, or when the node started.
    seen_at: Instant,
}

impl Worker {
    fn is_ready(&self) -> bool {
        self.checked.is_some() && self.checked == self.adapter.connection()
    }

    fn is_open(&self, hosts: &HostTable) -> bool {
        self.is_ready() && !self.record.is_drained && !hosts.is_closed(&self.record.name)
    }

    /// The leases among `runs` that name this worker.
    fn leases<'a>(&'a self, runs: &'a [ProviderRun]) -> impl Iterator<Item = &'a ProviderRun> {
        runs.iter().filter(|run| self.record.is_server(&run.pool, &run.class, run.server))
    }
}

fn key_of(run: &ProviderRun) -> RunKey {
    RunKey { task: run.attempt.task, fence: run.attempt.fence }
}

impl Workers {
    /// Loads the records. `address` is that of the plugin listener.
    pub(crate) fn open(
        host: Arc<PluginHost>,
        rows: PluginRows,
        address: Option<String>,
        hosts: HostTable,
    ) -> Result<Arc<Self>, PluginRowsError> {
        let records: Vec<Record> = WORKERS.rows(rows.records()).values().collect::<Result<_, _>>()?;
        let workers = Self {
            host: Shared::new(host),
            rows,
            address,
            negotiation: OnceLock::new(),
            workers: Shared::default(),
            runs: Mutex::default(),
            gangs: Shared::default(),
            hosts: Arc::new(hosts),
            invitations: Shared::default(),
            elastic: Shared::default(),
            writing: tokio::sync::Mutex::default(),
            events: broadcast::channel(EVENTS_KEPT).0,
            worker_events: broadcast::channel(EVENTS_KEPT).0,
        };
        records.into_iter().for_each(|record| workers.add(record));
        crate::elastic::restore(workers.rows.records(), &workers)?;
        Ok(Arc::new(workers))
    }

    /// Admits machines and monitors the workers until `stop` is cancelled.
    pub(crate) fn start(self: &Arc<Self>, negotiation: NegotiationHandle, stop: &CancellationToken) {
        let _ = self.negotiation.set(negotiation);
        if let Some(requests) = self.host.enrolments() {
            background::spawn(
                "worker_admission",
                stop.clone().run_until_cancelled_owned(Arc::clone(self).admit_all(requests)),
            );
            let forwarding = Arc::clone(self).forward_events(self.worker_events.subscribe());
            background::spawn("worker_events", stop.clone().run_until_cancelled_owned(forwarding));
            background::spawn("worker_runs", stop.clone().run_until_cancelled_owned(Arc::clone(self).keep_time()));
            background::spawn("worker_monitor", stop.clone().run_until_cancelled_owned(Arc::clone(self).monitor()));
        }
    }

    fn add(&self, record: Record) {
        self.hosts.add(&record.name, Some(&record.pool));
        self.hosts.set_place(&record.name, record.place());
        let stored_lineage = self.stored_lineage(&record.name);
        let adapter = self.host.add_known_worker(&record.name, stored_lineage.clone(), self.worker_events.clone());
        let worker = Worker {
            record,
            adapter,
            stored_lineage,
            checked: None,
            checked_at: Instant::now(),
            problem: None,
            seen_at: Instant::now(),
        };
        lock(&self.workers).insert(worker.record.name.clone(), worker);
    }

    fn get(&self, name: &str) -> Option<Worker> {
        lock(&self.workers).get(name).cloned()
    }

    fn all(&self) -> Vec<Worker> {
        lock(&self.workers).values().cloned().collect()
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Worker)) {
        if let Some(worker) = lock(&self.workers).get_mut(name) {
            change(worker);
        }
    }

    /// Persists a changed record. The caller holds `writing`.
    async fn store(&self, record: Record) -> Result<(), consensus_store::StoreError> {
        WORKERS.store(self.rows.records(), &record.name, &record).await?;
        self.hosts.set_place(&record.name, record.place());
        self.update(&record.name.clone(), |worker| worker.record = record);
        Ok(())
    }

    /// The negotiator, once it has started.
    pub(crate) fn negotiation(&self) -> Option<&NegotiationHandle> {
        self.negotiation.get()
    }

    /// All leases of this region, each once for every rank, in their order.
    async fn leases(&self) -> Result<Vec<ProviderRun>, AdapterError> {
        self.read_leases(|machine| machine.provider().leases().map(|lease| Arc::clone(&lease.record)).collect()).await
    }

    /// Like [`Self::leases`], for some runs.
    async fn leases_of(&self, keys: Vec<RunKey>) -> Result<Vec<ProviderRun>, AdapterError> {
        let attempts = keys.into_iter().map(|key| Attempt { task: key.task, fence: key.fence });
        self.read_leases(move |machine| {
            attempts.filter_map(|it| machine.provider().lease_record(it).cloned()).collect()
        })
        .await
    }

    async fn read_leases(
        &self,
        read: impl FnOnce(&Negotiator) -> Vec<Arc<LeaseRecord>> + Send + 'static,
    ) -> Result<Vec<ProviderRun>, AdapterError> {
        let busy = || AdapterError::passing(ReasonCode::Busy, "the negotiator is not available");
        let records = self.negotiation.get().ok_or_else(busy)?.inspect(read);
        let mut runs = Vec::new();
        for lease in records.await.map_err(|_| busy())? {
            runs.extend(lease.servers().map(|server| ProviderRun {
                attempt: lease.attempt,
                origin: lease.origin,
                pool: lease.target.pool.to_string(),
                class: lease.target.class.to_string(),
                server,
                quantity: lease.each(),
                phase: lease.phase,
            }));
        }
        Ok(runs)
    }

    /// The workers that have connected at least once, as hosts.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        let machine = |Worker { record, adapter, problem, seen_at, .. }: &Worker| {
            Some(Machine {
                server: Some(record.slot.as_ref().map(|slot| (slot.class.clone(), slot.server))?),
                name: record.name.clone(),
                pools: vec![record.pool.clone()],
                offline_for: adapter.connection().is_none().then(|| seen_at.elapsed()),
                adapter: Arc::new(adapter.clone()),
                problem: problem.clone(),
                is_drained: record.is_drained,
            })
        };
        lock(&self.workers).values().filter_map(machine).collect()
    }

    /// The names of a known run's workers, by rank.
    pub(crate) fn names_for(&self, key: RunKey) -> Vec<String> {
        lock(&self.runs).get(&key).cloned().unwrap_or_default()
    }

    /// Records the workers that `leases` name for a run, and returns them by rank. A removed one has an empty name.
    fn remember(&self, key: RunKey, leases: &[ProviderRun]) -> Vec<String> {
        if let Some(names) = lock(&self.runs).get(&key) {
            return names.clone();
        }
        let name = |lease: &ProviderRun| {
            let all = lock(&self.workers);
            let worker = all.values().find(|worker| worker.record.is_server(&lease.pool, &lease.class, lease.server));
            worker.map(|worker| worker.record.name.clone()).unwrap_or_default()
        };
        let names: Vec<String> = leases.iter().filter(|lease| key_of(lease) == key).map(name).collect();
        if names.iter().all(String::is_empty) {
            return Vec::new();
        }
        lock(&self.runs).entry(key).or_insert(names).clone()
    }

    /// The address that a worker is connected from.
    fn peer_address(&self, name: &str) -> Option<IpAddr> {
        let plugin = self.host.show(&worker_plugin(name)).ok()?;
        // The address is the last word of the place.
        let peer: SocketAddr = plugin.instances.first()?.place.rsplit(' ').next()?.parse().ok()?;
        Some(peer.ip().to_canonical())
    }

    /// For each class of a pool, the sets of servers within which a gang may be placed.
    pub(crate) fn domains(&self, pool: &str) -> BTreeMap<String, Vec<BTreeSet<u32>>> {
        let mut classes: BTreeMap<String, BTreeMap<Option<String>, BTreeSet<u32>>> = BTreeMap::new();
        for Worker { record, .. } in lock(&self.workers).values().filter(|worker| worker.record.pool == pool) {
            let Some(slot) = &record.slot else { continue };
            let domains = classes.entry(slot.class.clone()).or_default();
            if record.features.contains(JobFeatures::RANKS) {
                domains.entry(record.domain.clone()).or_default().insert(slot.server);
            }
        }
        if let Some((class, servers)) = self.vacant_servers(pool) {
            classes.entry(class).or_default().entry(None).or_default().extend(servers);
        }
        classes.into_iter().map(|(class, domains)| (class, domains.into_values().collect())).collect()
    }

    /// The classes of a pool in which some worker has `feature`.
    pub(crate) fn classes_with(&self, pool: &str, feature: JobFeatures) -> Vec<String> {
        let workers = lock(&self.workers);
        let records = workers.values().map(|worker| &worker.record);
        let matching = records.filter(|record| record.pool == pool && record.features.contains(feature));
        matching.filter_map(|record| Some(record.slot.as_ref()?.class.clone())).collect()
    }

    /// Whether all present and future workers of a pool are known to have a `shared_dir`.
    pub(crate) fn has_shared_folder(&self, pool: &str) -> bool {
        let remembered = lock(&self.elastic).pools.get(pool).and_then(|pool| pool.abilities);
        let workers = lock(&self.workers);
        let records = workers.values().map(|worker| &worker.record);
        let placed = records.filter(|record| record.pool == pool && record.slot.is_some());

        let features = placed.map(|record| record.features).chain(remembered.map(|(features, _)| features));
        features.map(|features| features.contains(JobFeatures::SHARED_FOLDER)).reduce(|a, b| a && b) == Some(true)
    }

    /// The server classes of a pool.
    pub(crate) fn classes(&self, pool: &str) -> Vec<WorkerClass> {
        self.with_vacancies(pool, self.enrolled_classes(pool))
    }

    fn enrolled_classes(&self, pool: &str) -> Vec<WorkerClass> {
        let workers = lock(&self.workers);
        let members = workers.values().filter(|worker| worker.record.pool == pool);
        roster::classes(members.filter_map(|worker| Some((worker.record.slot.as_ref()?, worker.is_open(&self.hosts)))))
    }
}

node_storage::stored_tables!(json: WORKERS);
