//! Workers: plain machines that run the `local` plugin, dial this node, and together form pools.
//!
//! The plugin host supervises each worker's connection as a remote plugin of its own.
//!
//! - `roster` holds the records, and maps workers to the servers that leases name.
//! - `enrolment` issues tokens and admits machines.
//! - `monitor` follows each connection, and checks a worker before it gets work.
//! - `backend` is the adapter of the pools: it routes each call to the run's worker.
//! - `admin` lists, drains and removes workers.

mod admin;
mod backend;
mod enrolment;
mod monitor;
mod roster;
mod volumes;

use crate::hosts::{HostTable, Machine};
use crate::plugins::{PluginRows, PluginRowsError};
use adapter_contract::contract::{AdapterError, RunEvent, RunKey};
use adapter_contract::sync::lock;
use adapter_host::{PluginAdapter, PluginHost};
use cpi::reason::ReasonCode;
use node_storage::{Table, tables};
use node_tasks::negotiation::{NegotiationHandle, ProviderRun};
use node_telemetry::background;
use roster::{Record, WorkerClass};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

const WORKERS: Table<String, Record> = Table::versioned::<1>(tables::WORKERS);
/// Number of events that a slow subscriber may lag behind.
const EVENTS_KEPT: usize = 4096;

/// This node's workers.
pub(crate) struct Workers {
    host: Arc<PluginHost>,
    rows: PluginRows,
    /// The plugin listener as configured, if it is on.
    address: Option<String>,
    negotiation: OnceLock<NegotiationHandle>,
    workers: Mutex<BTreeMap<String, Worker>>,
    /// The worker of each known run. The leases are the durable source.
    runs: Mutex<BTreeMap<RunKey, String>>,
    /// When each run freezes, by the last renewal that reached its worker.
    lapses: Arc<Mutex<BTreeMap<RunKey, Instant>>>,
    /// The runs that were cancelled while their worker was offline.
    abandoned: Mutex<BTreeSet<RunKey>>,
    pub(crate) hosts: Arc<HostTable>,
    invitations: Mutex<enrolment::Invitations>,
    /// Serializes changes of the records.
    writing: tokio::sync::Mutex<()>,
    events: broadcast::Sender<RunEvent>,
}

#[derive(Clone)]
struct Worker {
    record: Record,
    adapter: PluginAdapter,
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
            host,
            rows,
            address,
            negotiation: OnceLock::new(),
            workers: Mutex::default(),
            runs: Mutex::default(),
            lapses: Arc::default(),
            abandoned: Mutex::default(),
            hosts: Arc::new(hosts),
            invitations: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            events: broadcast::channel(EVENTS_KEPT).0,
        };
        records.into_iter().for_each(|record| workers.add(record));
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
            background::spawn("worker_monitor", stop.clone().run_until_cancelled_owned(Arc::clone(self).monitor()));
        }
    }

    fn add(&self, record: Record) {
        self.hosts.add(&record.name);
        let adapter = self.host.add_worker(&record.name, self.events.clone());
        let worker = Worker {
            record,
            adapter,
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
        self.update(&record.name.clone(), |worker| worker.record = record);
        Ok(())
    }

    /// The negotiator, once it has started.
    pub(crate) fn negotiation(&self) -> Option<&NegotiationHandle> {
        self.negotiation.get()
    }

    /// All leases of this region.
    async fn leases(&self) -> Result<Vec<ProviderRun>, AdapterError> {
        let busy = || AdapterError::passing(ReasonCode::Busy, "the negotiator is not available");
        self.negotiation.get().ok_or_else(busy)?.runs().await.map_err(|_| busy())
    }

    /// The workers that have connected at least once, as hosts.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        let machine = |Worker { record, adapter, problem, seen_at, .. }| {
            Some(Machine {
                server: Some(record.slot.map(|slot| (slot.class, slot.server))?),
                name: record.name,
                pools: vec![record.pool],
                offline_for: adapter.connection().is_none().then(|| seen_at.elapsed()),
                adapter: Arc::new(adapter),
                problem,
                is_drained: record.is_drained,
            })
        };
        self.all().into_iter().filter_map(machine).collect()
    }

    /// The name of a run's worker.
    pub(crate) fn name_for(&self, key: RunKey) -> Option<String> {
        lock(&self.runs).get(&key).cloned()
    }

    /// The server classes of a pool.
    pub(crate) fn classes(&self, pool: &str) -> Vec<WorkerClass> {
        let workers = lock(&self.workers);
        let members = workers.values().filter(|worker| worker.record.pool == pool);
        roster::classes(members.filter_map(|worker| Some((worker.record.slot.as_ref()?, worker.is_open(&self.hosts)))))
    }
}

#[cfg(test)]
golden::tables!(json: WORKERS);
