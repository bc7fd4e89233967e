//! Copies the logs of active runs to their task's origin, so that they outlive a lost provider.
//!
//! Whatever a reader receives is added to the copy, and a background task reads the rest. A copy is deleted when the
//! run's own logs have been collected, and otherwise with the task's results.

use super::copy::LogCopy;
use super::{Chunk, Source};
use crate::negotiation::TaskEntry;
use crate::service::{TaskError, TaskService};
use adapter_contract::contract::{LogStream, RunKey};
use adapter_files::log::gang::RANK_LOGS;
use adapter_files::log::{INDEX, Part, STREAMS, is_stream};
use consensus_core::custody::CustodyRecord;
use cpi::ids::{ContentDigest, Fence, TaskId};
use futures::StreamExt as _;
use node_api::tasks::{LogPiece, LogSizes};
use node_api::time::now_ms;
use node_artifacts::PinOwner;
use node_runs::logs::CHUNK_BYTES_MAX;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often a run's new output is copied and saved. A shorter run costs no request and no write.
const COPY_EVERY: Duration = Duration::from_secs(60);
const ROUND_EVERY: Duration = Duration::from_secs(2);
/// With more runs than these limits allow in [`COPY_EVERY`], each is copied less often.
const RUNS_PER_ROUND: usize = 64;
const RUNS_AT_ONCE: usize = 16;
/// The most reads of one log in one round.
const READS_MAX: usize = 32;
/// What is copied whatever egress costs. A quote covers it.
const QUOTED_BYTES: u64 = 32 << 20;

/// Locked while the copy is read or saved, because saving deletes segments.
pub(super) type SharedCopy = Arc<tokio::sync::Mutex<LogCopy>>;

struct Tracked {
    copy: SharedCopy,
    run: u32,
    due: Instant,
    /// Whether the run was active when it was last handled.
    was_active: bool,
}

/// The copies at this node.
#[derive(Default)]
pub(crate) struct LogCopies(Mutex<BTreeMap<TaskId, BTreeMap<Fence, Tracked>>>);

impl LogCopies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, BTreeMap<Fence, Tracked>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds `copy` unless its run has one, and returns the run's copy.
    fn track(&self, copy: LogCopy) -> SharedCopy {
        let (key, run, due) = (copy.key, copy.run, Instant::now() + COPY_EVERY);
        let new = || Tracked { copy: Arc::new(copy.into()), run, due, was_active: true };
        Arc::clone(&self.lock().entry(key.task).or_default().entry(key.fence).or_insert_with(new).copy)
    }

    fn update(&self, key: RunKey, change: impl FnOnce(&mut Tracked)) {
        if let Some(tracked) = self.lock().get_mut(&key.task).and_then(|runs| runs.get_mut(&key.fence)) {
            change(tracked);
        }
    }

    pub(super) fn get(&self, key: RunKey) -> Option<SharedCopy> {
        Some(Arc::clone(&self.lock().get(&key.task)?.get(&key.fence)?.copy))
    }

    fn remove(&self, key: RunKey) {
        let mut tasks = self.lock();
        if let Some(runs) = tasks.get_mut(&key.task) {
            runs.remove(&key.fence);
            if runs.is_empty() {
                tasks.remove(&key.task);
            }
        }
    }

    /// Adds a provider's response to a read at offset `requested`. If earlier bytes are missing, the next round copies
    /// them.
    pub(super) async fn note(&self, key: RunKey, run: u32, part: Part, requested: u64, chunk: &Chunk) {
        let copy = self.track(LogCopy::new(key, run));
        if !copy.lock().await.append(part, requested, chunk) {
            self.update(key, |tracked| tracked.due = tracked.due.min(Instant::now()));
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunStatus {
    Active,
    Collected,
    Lost,
}

fn status(task: &TaskEntry, run: u32) -> RunStatus {
    // A provider that has lost the machine reports an end without logs.
    let ended = task.ended_runs().into_iter().rfind(|ended| ended.run == run);
    let logs = ended.and_then(|ended| ended.logs.clone()).unwrap_or_default();
    let has = |name: &str| logs.iter().any(|file| file.path == name);
    // The copy and the index are rank 0's, so a gang that returns no index has lost that rank.
    let lacks_first_rank = has(RANK_LOGS) && !has(INDEX);
    if logs.iter().any(|file| is_stream(&file.path)) && !lacks_first_rank {
        RunStatus::Collected
    } else if run == task.custody.runs && task.custody.binding.is_some() && !task.summary.state.is_ended() {
        RunStatus::Active
    } else {
        RunStatus::Lost
    }
}

/// Whether `bytes` of a run's logs may be copied unasked. Egress counts towards the task's quote, so a long log must not
/// use that up and stop the run: beyond [`QUOTED_BYTES`], the copy costs at most a hundredth of the run's time so far.
fn is_affordable(custody: &CustodyRecord, fence: Fence, bytes: u64) -> bool {
    let Some(run) = custody.facts.charged_run(fence) else { return true };
    let run_ms = now_ms().saturating_sub(run.binding.at.0);
    let time_micro = run.binding.price_hour_micro.saturating_mul(run_ms) / 3_600_000;
    run.binding.provider == custody.origin
        || run.terms.egress_micro(bytes.saturating_sub(QUOTED_BYTES)) <= time_micro / 100
}

impl TaskService {
    /// Loads the stored copies of logs, and returns the task that keeps them current until `stop` is cancelled.
    pub fn keep_logs_copied(self: Arc<Self>, stop: CancellationToken) -> impl Future<Output = ()> {
        if let Err(error) = self.read_model().records().each_log_copy(|copy| drop(self.log_copies.track(copy))) {
            tracing::warn!(%error, "failed to load the copies of logs");
        }
        async move {
            let rounds = async {
                loop {
                    node_telemetry::background::pause(ROUND_EVERY).await;
                    let due = futures::stream::iter(self.due_copies());
                    due.for_each_concurrent(RUNS_AT_ONCE, |key| self.refresh_copy(key)).await;
                }
            };
            tokio::select! {
                () = stop.cancelled() => {}
                () = rounds => {}
            }
        }
    }

    /// Tracks the runs that have started. Returns those that have ended, and those whose turn it is.
    fn due_copies(&self) -> Vec<RunKey> {
        let (mut running, now) = (BTreeMap::new(), Instant::now());
        for custody in self.read_model().running() {
            // After an adoption, the holder may be the provider itself.
            let keeps_copy = [custody.origin, custody.holder()].contains(&self.parts.mesh.me());
            if let Some(binding) = custody.binding.as_ref().filter(|_| keeps_copy && !self.is_outline(custody.task)) {
                self.log_copies.track(LogCopy::new(RunKey { task: custody.task, fence: binding.fence }, custody.runs));
                running.insert(custody.task, binding.fence);
            }
        }
        let (mut ended, mut due) = (Vec::new(), Vec::new());
        for (task, runs) in self.log_copies.lock().iter() {
            for (fence, tracked) in runs {
                let key = RunKey { task: *task, fence: *fence };
                if tracked.due <= now {
                    due.push((tracked.due, key));
                } else if tracked.was_active && running.get(task) != Some(fence) {
                    ended.push(key);
                }
            }
        }
        due.sort_unstable();
        ended.extend(due.into_iter().take(RUNS_PER_ROUND).map(|(_, key)| key));
        ended
    }

    async fn refresh_copy(&self, key: RunKey) {
        match self.try_refresh_copy(key).await {
            // The provider is unreachable, which the task's events report.
            Ok(()) | Err(TaskError::Log(_)) => {}
            Err(error) => tracing::warn!(task = %key.task, %error, "failed to copy a log; will retry"),
        }
    }

    async fn try_refresh_copy(&self, key: RunKey) -> Result<(), TaskError> {
        let Some(shared) = self.log_copies.get(key) else { return Ok(()) };
        let mut copy = shared.lock().await;
        let status = self.read_model().task(key.task)?.map(|task| status(&task, copy.run));
        let (now, mut is_due) = (Instant::now(), false);
        self.log_copies.update(key, |tracked| {
            tracked.was_active = status == Some(RunStatus::Active);
            if tracked.due <= now {
                (tracked.due, is_due) = (now + COPY_EVERY, true);
            }
        });
        match status {
            Some(RunStatus::Active) if is_due => {
                drop(copy);
                let fetched = self.fetch_new_output(key, &shared).await;
                self.save_copy(&mut *shared.lock().await).await.and(fetched)
            }
            Some(RunStatus::Active) => Ok(()),
            Some(RunStatus::Lost) if self.is_readable(&copy) => self.save_copy(&mut copy).await,
            _ => {
                let digests = copy.digests();
                if !digests.is_empty() {
                    if status == Some(RunStatus::Collected) {
                        self.release_segments(key.task, digests).await?;
                    } else {
                        self.discard_segments(key.task, digests).await?;
                    }
                    self.read_model().records().put_log_copy(key, None).await?;
                }
                self.log_copies.remove(key);
                Ok(())
            }
        }
    }

    /// Whether a copy has any output, and has not been removed with its task's results.
    fn is_readable(&self, copy: &LogCopy) -> bool {
        let (store, task) = (&self.parts.store, copy.key.task);
        let is_pinned = copy.digests().iter().all(|digest| store.is_pinned_by(PinOwner::Task(task), digest));
        !copy.is_empty() && is_pinned && !store.is_deleted(task)
    }

    async fn fetch_new_output(&self, key: RunKey, shared: &SharedCopy) -> Result<(), TaskError> {
        let log = self.open_log(key.task, None).await?;
        if !matches!(log.source, Source::Provider(_, active, _) if active == key) {
            return Ok(());
        }
        for part in Part::ALL {
            for read in 1..=READS_MAX {
                let mut copy = shared.lock().await;
                if copy.is_full(part) {
                    self.save_copy(&mut copy).await?;
                }
                let end = copy.end(part);
                let copied_bytes = Part::ALL.map(|part| copy.size(part)).into_iter().sum();
                drop(copy);
                if !is_affordable(&log.custody, key.fence, copied_bytes) {
                    return Ok(());
                }

                // Reading adds to the copy.
                log.read(part, end, CHUNK_BYTES_MAX).await?;
                if shared.lock().await.end(part) == end {
                    break;
                }
                if read == READS_MAX {
                    // The copy is behind, and continues in the next round.
                    self.log_copies.update(key, |tracked| tracked.due = Instant::now());
                }
            }
        }
        Ok(())
    }

    /// Pins the new segments before the row names them. A crash can leave spare ones, which go with the task's results.
    async fn save_copy(&self, copy: &mut LogCopy) -> Result<(), TaskError> {
        if copy.is_saved() {
            return Ok(());
        }

        let entry = self.read_model().task(copy.key.task)?;
        let variants = entry.iter().flat_map(|entry| &entry.record.need.variants);
        let storage_bytes = variants.map(|variant| variant.base.storage_bytes).max().unwrap_or(0);

        let next = copy.stored(&self.parts.store, storage_bytes).await?;
        let (store, task, kept) = (self.parts.store.clone(), copy.key.task, next.digests());
        let replaced = copy.digests().into_iter().filter(|digest| !kept.contains(digest)).collect();
        let pin = move || store.pin(PinOwner::Task(task), kept, []);
        spawn_blocking(pin).await.map_err(io::Error::other)??;
        self.read_model().records().put_log_copy(next.key, Some(&next)).await?;
        *copy = next;
        Ok(self.release_segments(task, replaced).await?)
    }

    /// The copy of a lost run is its final log, so it is deleted like other results.
    async fn discard_segments(&self, task: TaskId, digests: Vec<ContentDigest>) -> io::Result<()> {
        let store = self.parts.store.clone();
        let discard = move || digests.iter().try_for_each(|digest| store.discard(PinOwner::Task(task), digest));
        spawn_blocking(discard).await.map_err(io::Error::other)?
    }

    async fn release_segments(&self, task: TaskId, digests: Vec<ContentDigest>) -> io::Result<()> {
        let store = self.parts.store.clone();
        let release = move || digests.iter().try_for_each(|digest| store.release(PinOwner::Task(task), digest));
        spawn_blocking(release).await.map_err(io::Error::other)?
    }

    /// Finds the copy of a run that ended without its logs. `run` defaults to the last run of an ended task.
    pub(super) async fn lost_log(&self, task: &TaskEntry, run: Option<u32>) -> Option<(Fence, SharedCopy)> {
        let run = run.or(task.summary.state.is_ended().then_some(task.custody.runs))?;
        let (fence, copy) = {
            let tasks = self.log_copies.lock();
            let (fence, tracked) = tasks.get(&task.custody.task)?.iter().rfind(|(_, tracked)| tracked.run == run)?;
            (*fence, Arc::clone(&tracked.copy))
        };
        let is_used = status(task, run) == RunStatus::Lost && self.is_readable(&*copy.lock().await);
        is_used.then_some((fence, copy))
    }

    /// Like [`Self::logs`], for a lost run that has a copy.
    pub(crate) async fn read_lost_log(
        &self,
        task: &TaskEntry,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<LogPiece>, TaskError> {
        let Some((fence, copy)) = self.lost_log(task, run).await else { return Ok(None) };
        let (copy, part) = (copy.lock().await, Part::Stream(stream));
        let chunk = copy.read(&self.parts.store, part, copy.as_written(part, offset), bytes_max).await?;
        let (end, region) = (chunk.end() >= copy.end(part), self.parts.members.region(self.parts.mesh.me()));
        Ok(Some(LogPiece { offset, bytes: chunk.bytes, end, region, fence: Some(fence.to_string()) }))
    }

    /// Like [`Self::log_sizes`], for a lost run that has a copy.
    pub(crate) async fn lost_log_sizes(&self, task: &TaskEntry, run: Option<u32>) -> Option<LogSizes> {
        let (fence, copy) = self.lost_log(task, run).await?;
        let copy = copy.lock().await;
        let [stdout_bytes, stderr_bytes] = STREAMS.map(|stream| copy.size(Part::Stream(stream)));
        Some(LogSizes { stdout_bytes, stderr_bytes, complete: true, fence: Some(fence.to_string()) })
    }
}
