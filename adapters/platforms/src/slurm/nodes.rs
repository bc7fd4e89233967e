//! Caches the inventory, the accounting limits and the reservations, and streams changes of servers.

use super::answers::Reservation;
use super::classes::{Cluster, Layout, changes};
use super::limits::{Accounting, JobLimits};
use super::maintenance::Maintenance;
use super::site::JobOptions;
use super::transport::Transport;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::resources::InventoryEvent;
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Capacity of the inventory channel.
const QUEUE: usize = 64;
/// Maximum age of a cached snapshot that is served without waiting for a refresh.
const STALE_MAX: Duration = Duration::from_secs(10);
/// The same as a number of polls, if the transport limits their rate.
const STALE_POLLS_MAX: u32 = 8;
/// A submission waits for the reservations, and must itself be answered within 10 s.
const RESERVATIONS_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Nodes {
    transport: Arc<dyn Transport>,
    layout: Layout,
    /// Held during a refresh. Other callers that need fresh data wait for its result.
    refresh_lock: tokio::sync::Mutex<()>,
    /// The last snapshot and when its refresh started. Readable while the next refresh runs.
    snapshot: Mutex<Option<(Instant, Arc<Cluster>)>>,
    /// When and why the last refresh failed, if it did.
    failure: Mutex<Option<(Instant, AdapterError)>>,
    accounting: Mutex<Accounting>,
    reservations: Mutex<Vec<Reservation>>,
    /// When they were last requested.
    reservations_asked: Mutex<Option<Instant>>,
}

impl Nodes {
    pub fn new(transport: Arc<dyn Transport>, layout: Layout) -> Self {
        let (snapshot, failure, accounting, reservations, reservations_asked) = Default::default();
        Self {
            transport,
            layout,
            refresh_lock: tokio::sync::Mutex::default(),
            snapshot,
            failure,
            accounting,
            reservations,
            reservations_asked,
        }
    }

    /// Reads the limits that slurmdbd has for the main account. After a failure, the last ones stay in use.
    pub async fn refresh_accounting(&self) -> Result<(), AdapterError> {
        let accounting = self.transport.accounting().await?;
        *lock(&self.accounting) = accounting;
        Ok(())
    }

    /// Reads the reservations, unless that was tried within `age`. After a failure, the last ones stay in use.
    pub async fn refresh_reservations(self: &Arc<Self>, age: Duration) {
        {
            let mut asked = lock(&self.reservations_asked);
            if asked.is_some_and(|at| at.elapsed() < age) {
                return;
            }
            *asked = Some(Instant::now());
        }

        // A late response still serves later jobs.
        self.transport.keep_credentials();
        let this = Arc::clone(self);
        let refresh = tokio::spawn(async move {
            if let Ok(reservations) = this.transport.reservations().await {
                *lock(&this.reservations) = reservations;
            }
        });
        let _ = tokio::time::timeout(RESERVATIONS_TIMEOUT, refresh).await;
    }

    fn maintenance<'a>(&'a self, reservations: &'a [Reservation], pool: &str) -> Maintenance<'a> {
        let own = self.layout.config.reservations.get(pool).map(String::as_str);
        Maintenance { reservations, own, now: jiff::Timestamp::now().as_second() }
    }

    /// The limits of a run's job, and the minutes until maintenance leaves it too few nodes.
    pub fn run_limits(
        &self,
        cluster: &Cluster,
        request: &RunRequest,
        options: &JobOptions,
    ) -> (JobLimits, Option<u64>) {
        let limits = self.job_limits(cluster, &request.pool, Some(&request.class), options);
        let nodes = cluster.node_names(&request.pool, Some(&request.class));

        let reservations = lock(&self.reservations);
        let maintenance = self.maintenance(&reservations, &request.pool);
        let gap = JobLimits::of_minutes(maintenance.gap_minutes(&nodes, request.ranks));
        (limits.tighter(gap), maintenance.minutes_left(&nodes, request.ranks))
    }

    /// The limits of a job with these options in `pool`. Those on chips depend on its `class`.
    pub fn job_limits(&self, cluster: &Cluster, pool: &str, class: Option<&str>, options: &JobOptions) -> JobLimits {
        let node = cluster.hardware.values().find(|node| node.pool == pool && Some(node.class.as_str()) == class);
        let gres = node.and_then(|node| node.gres.first());

        let name = self.layout.config.partition(pool);
        let limits = lock(&self.accounting).job_limits(name, cluster.partitions.get(name), options, gres);
        let minutes = self.maintenance(&lock(&self.reservations), pool).gap_minutes(&cluster.node_names(pool, None), 1);
        limits.tighter(JobLimits::of_minutes(minutes))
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
        let stale_max = STALE_MAX.max(self.transport.poll_interval_min() * STALE_POLLS_MAX);
        let Some(cluster) = self.cached(now, stale_max.max(age)) else { return self.cluster(age).await };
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
        // If that refresh failed, another would take as long to fail.
        if let Some((_, error)) = lock(&self.failure).as_ref().filter(|(at, _)| *at >= asked) {
            return Err(error.clone());
        }
        let began = Instant::now();
        // To the node, an inventory that cannot be read is a backend that is down, whatever the cause.
        let down = |error: AdapterError| AdapterError::passing(ReasonCode::AdapterDown, error.reason.detail);
        let fetched = self.fetch().await.map(Arc::new).map_err(down);
        *lock(&self.failure) = fetched.as_ref().err().map(|error| (Instant::now(), error.clone()));
        let cluster = fetched?;
        *lock(&self.snapshot) = Some((began, Arc::clone(&cluster)));
        Ok(cluster)
    }

    async fn fetch(&self) -> Result<Cluster, AdapterError> {
        let both = || async { tokio::try_join!(self.transport.nodes(), self.transport.partitions()) };
        let has_reservations = !self.layout.config.reservations.is_empty();
        let reservations =
            async { if has_reservations { self.transport.reservations().await } else { Ok(Vec::new()) } };
        let (lists, reservations) = tokio::join!(both(), reservations);
        let mut lists = lists?;
        // Not every release says that `PrivateData` is the cause, so check that the controller serves other requests.
        if lists.0.is_err() || lists.1.is_err() {
            self.transport.probe().await?;
            lists = both().await?;
        }
        match lists {
            (Ok(nodes), Ok(partitions)) => self.layout.arrange(&nodes, partitions, reservations.as_deref()),
            (_, partitions) => self.layout.without_nodes(partitions.unwrap_or_default()),
        }
    }

    /// Why the last refresh failed, if it did.
    pub fn error(&self) -> Option<AdapterError> {
        lock(&self.failure).as_ref().map(|(_, error)| error.clone())
    }

    /// Notes on what the last snapshot left out.
    pub fn notes(&self) -> Vec<String> {
        lock(&self.snapshot).as_ref().map(|(_, cluster)| cluster.notes.clone()).unwrap_or_default()
    }

    /// Streams all servers. With `follow`, keeps streaming changes.
    pub async fn stream(self: &Arc<Self>, follow: bool) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
        let mut cluster = self.cluster(Duration::ZERO).await?;
        let (sender, receiver) = mpsc::channel(QUEUE);
        let this = Arc::clone(self);
        let every = Duration::from_millis(self.layout.config.poll_ms);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::{MockBehaviour, StandIn};

    #[tokio::test]
    async fn cached_inventory_is_served_at_once_and_refreshed_in_the_background() {
        let (server, accounts, converter) = StandIn::open().await;
        let config = crate::slurm::SlurmConfig::read(serde_json::json!({ "url": "unix:/none" })).unwrap();
        let layout = Layout { converter, config, chips: Default::default(), declared: Vec::new() };
        let nodes = Arc::new(Nodes::new(Arc::clone(&accounts.main), layout));
        // Respond to the node and partition requests twice; after that Slurm hangs.
        server.answer(0, &[MockBehaviour::Answers; 4]).await;
        let first = nodes.newest(Duration::ZERO).await.unwrap();
        assert_eq!(first.servers.len(), 1);
        assert!(Arc::ptr_eq(&first, &nodes.newest(Duration::ZERO).await.unwrap()));
        timing::until!(!Arc::ptr_eq(&first, &nodes.newest(Duration::MAX).await.unwrap()), "a newer snapshot");
        for _ in 0..2 {
            // A timeout of zero polls once, so this fails if the call waits for Slurm.
            let result = tokio::time::timeout(Duration::ZERO, nodes.newest(Duration::ZERO)).await;
            assert_eq!(result.expect("at once").unwrap().servers.len(), 1);
        }
    }
}
