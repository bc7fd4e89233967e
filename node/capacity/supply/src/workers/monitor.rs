//! Follows the workers' connections. A worker gets work only after its current connection has passed a check: its
//! hardware is what its class states, and it has no run that the negotiator does not count.

use super::roster::{Hardware, Record, Slot, assign};
use super::{Worker, Workers, key_of};
use adapter_contract::contract::Adapter as _;
use adapter_contract::sync::lock;
use consensus_core::negotiation::Input;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while there are no workers.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before a failed check is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Interval for repeating a check that passed. Accelerators appear late if their driver was still loading.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

impl Workers {
    pub(super) async fn monitor(self: Arc<Self>) {
        let mut checks: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
        loop {
            checks.retain(|_, check| !check.is_finished());
            let with_new_devices = self.hosts.names_with_unplaced_devices();
            for (name, worker) in lock(&self.workers).iter_mut() {
                let Some(connection) = worker.adapter.connection() else { continue };
                worker.seen_at = Instant::now();

                let is_stale = worker.checked_at.elapsed() > RECHECK_INTERVAL || with_new_devices.contains(name);
                if worker.checked != Some(connection) || is_stale {
                    // In the background, so that a slow worker does not delay the others.
                    let check = || tokio::spawn(Arc::clone(&self).check_connection(worker.clone(), connection));
                    checks.entry(name.clone()).or_insert_with(check);
                }
            }
            let is_idle = lock(&self.workers).is_empty();
            node_telemetry::background::pause(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    async fn check_connection(self: Arc<Self>, worker: Worker, connection: u64) {
        let (name, problem) = (&worker.record.name, self.check(&worker).await.err());
        let has_passed = problem.is_none();
        match &problem {
            None if !worker.is_ready() => tracing::info!(worker = name, "worker is ready"),
            Some(why) if problem != worker.problem => tracing::warn!(worker = name, why, "worker is not ready"),
            _ => {}
        }
        self.update(name, |worker| {
            (worker.checked, worker.checked_at) = (has_passed.then_some(connection), Instant::now());
            worker.problem = problem;
        });
        if !has_passed {
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else if !worker.is_ready() {
            self.renew_runs_of(name).await;
        }
    }

    /// A worker misses renewals while it is away, and its runs could freeze before the next period.
    async fn renew_runs_of(&self, name: &str) {
        let has_runs = lock(&self.runs).values().flatten().any(|other| other == name);
        if has_runs && let Some(negotiation) = self.negotiation() {
            // This fails only if the node is stopping.
            let _ = negotiation.feed(Input::Woke).await;
        }
    }

    async fn check(&self, worker: &Worker) -> Result<(), String> {
        let adapter = &worker.adapter;
        let runs = adapter.list().await.map_err(|error| error.to_string())?;
        // Read after the runs, so that each of them that has a lease is recognized.
        let keys: BTreeSet<_> = runs.iter().map(|run| run.key).collect();
        let leases = self.leases_of(Vec::from_iter(keys)).await.map_err(|error| error.to_string())?;
        let mut orphans = 0;
        for run in runs {
            if worker.leases(&leases).any(|lease| key_of(lease) == run.key) {
                self.remember(run.key, &leases);
            } else if !lock(&self.runs).contains_key(&run.key) {
                let (member, tasks) =
                    (run.key.fence.epoch.member, self.negotiation.get().map(|it| it.read_model().records()));
                if tasks.is_some_and(|tasks| tasks.awaited().is_ok_and(|awaited| awaited.contains(&member))) {
                    return Err(format!("it has a run of {member}, from which the restore has yet to catch up"));
                }
                let _ = adapter.cancel(run.key, 0).await;
                orphans += u32::from(adapter.remove(run.key).await.is_err());
            }
        }
        if orphans > 0 {
            return Err(format!("stopping {orphans} runs that were given up while it was offline"));
        }
        self.hosts.check(&worker.record.name, adapter, Default::default()).await.map_err(|error| error.to_string())?;

        // Read before the inventory, which therefore counts them.
        let new_devices = self.hosts.unplaced_devices(&worker.record.name);
        let pools = adapter.inventory().await.map_err(|error| error.to_string())?;
        let class = pools.into_iter().flat_map(|pool| pool.classes).next();
        let class = class.ok_or("it reports no usable hardware; its chip may be missing from the dictionary")?;
        self.place(&worker.record.name, Hardware { capacity: class.per_server, chip: class.chip }).await?;

        self.hosts.note_placed(&worker.record.name, &new_devices);
        Ok(())
    }

    /// Stores the worker's features, and gives it a slot that matches its hardware.
    async fn place(&self, name: &str, hardware: Hardware) -> Result<(), String> {
        let _one = self.writing.lock().await;
        let worker = self.get(name).ok_or("it was removed")?;
        // Chips that are missing through a fault are withheld. Their class must stay, or its tasks would fail.
        let has_faulty_chips = self.hosts.faults_of(name).iter().any(|fault| fault.chip.is_some());
        let slot = match &worker.record.slot {
            Some(slot)
                if slot.hardware == hardware || (has_faulty_chips && hardware.lacks_chips_of(&slot.hardware)) =>
            {
                slot.clone()
            }
            Some(_) if worker.leases(&self.leases().await.map_err(|error| error.to_string())?).next().is_some() => {
                return Err("its hardware has changed; it gets a new class when its runs have ended".to_owned());
            }
            _ => {
                self.check_new_hardware(&worker.record.pool, name, &hardware)?;
                let workers = lock(&self.workers);
                let records = workers.values().map(|other| &other.record);
                let others = records.filter(|other| other.pool == worker.record.pool && other.name != name);
                assign(hardware, &others.filter_map(|other| other.slot.clone()).collect::<Vec<Slot>>())
            }
        };
        let (features, runs_images) = (worker.adapter.job_features(), worker.adapter.describe().runs_images);
        let record = Record { slot: Some(slot), features, runs_images, ..worker.record.clone() };
        if record == worker.record {
            return Ok(());
        }
        self.store(record).await.map_err(|error| format!("failed to store its record: {error}"))
    }
}
