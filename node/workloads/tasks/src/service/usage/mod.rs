//! Live usage. The origin and the holder of a running task poll its provider for samples, and keep their history.
//!
//! A provider keeps nothing, so its restarts lose nothing. The time in which this node is down is not measured.

pub(crate) mod history;

use super::{TaskError, TaskService, now_ms};
use crate::negotiation::TaskEntry;
use crate::records::TaskRecords;
use adapter_contract::contract::RunKey;
use adapter_contract::sync::lock;
use adapter_contract::usage::{CHIPS_MAX, Sample};
use consensus_core::negotiation::TaskState;
use consensus_store::{RecordBatch, StoreError};
use cpi::ids::{Fence, MemberId, TaskId};
use futures::StreamExt as _;
use history::{ChipPower, History, Period, Unsaved};
use node_api::tasks::usage::{ChipUsageView, RankUsageView, TaskUsageView, UsagePoint};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const ROUND_EVERY: Duration = Duration::from_secs(2);
/// A run is polled at a twentieth of its age, within these bounds. A shorter run costs no request and no write.
const INTERVAL: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(30));
/// With thousands of runs, the lower bound is this much for each.
const INTERVAL_PER_RUN: Duration = Duration::from_millis(3);
/// A reader gets a new sample if the last request is older than this.
const FRESH_FOR: Duration = Duration::from_secs(2);
/// How long a reader waits for it.
const READER_WAIT: Duration = Duration::from_secs(4);
/// An older sample is not shown as the current one.
const CURRENT_MS: u64 = 90_000;
const SAVE_EVERY: Duration = Duration::from_secs(600);
/// Histories in one write. Each takes up to 80 KiB.
const SAVES_AT_ONCE: usize = 32;
const CALLS_AT_ONCE: usize = 32;
/// Chips that are idle for this long are flagged. Loading data or saving a checkpoint takes less.
const IDLE_FLAG_MS: u64 = 30 * 60_000;

/// A running task.
struct Tracked {
    fence: Fence,
    ranks: u32,
    began: Instant,
    asked: Instant,
    saved: Instant,
    /// `None` until the first sample.
    unsaved: Option<Unsaved>,
    latest: Vec<Sample>,
}

/// The running tasks that this node samples.
#[derive(Default)]
pub(crate) struct LiveUsage(Mutex<BTreeMap<TaskId, Tracked>>);

impl TaskService {
    /// Samples the running tasks until `stop` is cancelled.
    pub async fn keep_usage_sampled(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(self.usage_round()).await.is_some() {}
        self.save_usage(None).await;
    }

    async fn usage_round(&self) {
        node_telemetry::background::pause(ROUND_EVERY).await;
        let mut running = BTreeMap::new();
        for custody in self.read_model().running() {
            let is_own = [custody.origin, custody.holder()].contains(&self.parts.mesh.me());
            if let Some(binding) = custody.binding.as_ref().filter(|_| is_own) {
                running.insert(custody.task, (binding.provider, binding.fence));
            }
        }
        self.save_usage(Some(&running)).await;
        let shortest = (INTERVAL_PER_RUN * running.len() as u32).clamp(INTERVAL.0, INTERVAL.1);
        let mut due = BTreeMap::<MemberId, Vec<RunKey>>::new();
        for (task, (provider, fence)) in running {
            let key = RunKey { task, fence };
            if self.claim_sample(key, |age| (age / 20).clamp(shortest, INTERVAL.1)) {
                due.entry(provider).or_default().push(key);
            }
        }
        let mut calls = Vec::new();
        for (provider, keys) in due {
            for keys in keys.chunks(node_runs::usage::RUNS_MAX) {
                calls.push(self.sample(provider, keys.to_vec()));
            }
        }
        futures::stream::iter(calls).buffer_unordered(CALLS_AT_ONCE).count().await;
    }

    /// Tracks a run. Returns true, once, if its last request is older than the `interval` for its age.
    fn claim_sample(&self, key: RunKey, interval: impl FnOnce(Duration) -> Duration) -> bool {
        let (mut tasks, now, fence) = (lock(&self.usage.0), Instant::now(), key.fence);
        let tracked = tasks.entry(key.task).or_insert_with(|| Tracked {
            fence,
            ranks: 0,
            began: now,
            asked: now,
            saved: now,
            unsaved: None,
            latest: Vec::new(),
        });
        if tracked.fence != fence {
            (tracked.fence, tracked.ranks, tracked.began, tracked.latest) = (fence, 0, now, Vec::new());
        }
        let is_due = now - tracked.asked >= interval(now - tracked.began);
        if is_due {
            tracked.asked = now;
        }
        is_due
    }

    async fn sample(&self, provider: MemberId, keys: Vec<RunKey>) {
        match node_runs::usage::read(&self.parts.mesh, provider, keys.clone()).await {
            Ok(runs) => keys.into_iter().zip(runs).for_each(|(key, samples)| self.note_samples(key, samples)),
            Err(error) => tracing::debug!(%provider, %error, "failed to sample the usage of runs"),
        }
    }

    fn note_samples(&self, key: RunKey, mut samples: Vec<Sample>) {
        let mut tasks = lock(&self.usage.0);
        let Some(tracked) = tasks.get_mut(&key.task).filter(|it| it.fence == key.fence && !samples.is_empty()) else {
            return;
        };
        if tracked.ranks == 0 {
            tracked.ranks = self.find(key.task).ok().as_ref().and_then(ranks_of).unwrap_or(1).max(1);
        }
        if tracked.unsaved.is_none() {
            tracked.unsaved = self.read_model().records().usage(key.task).ok().as_ref().map(Unsaved::after);
        }
        let Some(unsaved) = &mut tracked.unsaved else { return };
        samples.truncate(tracked.ranks as usize);
        samples.iter_mut().for_each(|sample| sample.chips.truncate(CHIPS_MAX));
        unsaved.add((key.fence, tracked.ranks), &samples, now_ms());
        tracked.latest = samples;
    }

    /// Saves the histories that are due, and forgets the tasks that are not `running`. Without that, saves all.
    async fn save_usage(&self, running: Option<&BTreeMap<TaskId, (MemberId, Fence)>>) {
        let is_running = |task: &TaskId| running.is_some_and(|running| running.contains_key(task));
        let is_due = |(task, tracked): &(&TaskId, &Tracked)| !is_running(task) || tracked.saved.elapsed() >= SAVE_EVERY;
        let due: Vec<TaskId> = lock(&self.usage.0).iter().filter(is_due).map(|(task, _)| *task).collect();
        for tasks in due.chunks(SAVES_AT_ONCE) {
            if let Err(error) = self.write_usage(tasks).await {
                tracing::warn!(%error, "failed to save the usage of tasks");
            }
        }
        lock(&self.usage.0).retain(|task, _| is_running(task));
    }

    /// Writes under the lock, so that a reader finds each sample exactly once. The future waits for the sync.
    fn write_usage(&self, tasks: &[TaskId]) -> impl Future<Output = Result<(), StoreError>> + use<> {
        let (mut live, mut batch, records) = (lock(&self.usage.0), RecordBatch::default(), self.read_model().records());
        for task in tasks {
            // The rows of a task that has been removed would stay for ever.
            if let Some(Tracked { unsaved: Some(unsaved), saved, .. }) = live.get_mut(task)
                && !unsaved.is_empty()
                && self.find(*task).is_ok()
                && let Ok(stored) = records.usage(*task)
            {
                let history = unsaved.added_to(stored);
                TaskRecords::put_usage(&mut batch, *task, &history);
                (*unsaved, *saved) = (Unsaved::after(&history), Instant::now());
            }
        }
        records.records().commit(batch)
    }

    /// The task's history and its latest samples. A running task is sampled first, unless that has just been done.
    async fn current_usage(&self, task: &TaskEntry) -> Result<(History, Vec<Sample>), TaskError> {
        let id = task.record.task;
        let binding = task.custody.binding.as_ref().filter(|_| task.summary.state == TaskState::Running);
        if let Some(binding) = binding {
            let key = RunKey { task: id, fence: binding.fence };
            if self.claim_sample(key, |age| FRESH_FOR.min(age)) {
                let _ = tokio::time::timeout(READER_WAIT, self.sample(binding.provider, vec![key])).await;
            }
        }
        let live = lock(&self.usage.0);
        let stored = self.read_model().records().usage(id).map_err(crate::records::TaskRecordsError::from)?;
        let Some(Tracked { unsaved: Some(unsaved), latest, .. }) = live.get(&id) else {
            return Ok((stored, Vec::new()));
        };
        let history = unsaved.added_to(stored);
        let is_recent = history.recent.last().is_some_and(|last| now_ms().saturating_sub(last.until_ms) < CURRENT_MS);
        Ok((history, if binding.is_some() && is_recent { latest.clone() } else { Vec::new() }))
    }

    /// Returns a task's usage. One that has not been placed has none.
    pub(crate) async fn usage(&self, id: TaskId) -> Result<TaskUsageView, TaskError> {
        let mut view = TaskUsageView::default();
        if self.deferred().contains(id) {
            return Ok(view);
        }
        let (history, latest) = self.current_usage(&self.find(id)?).await?;
        if !latest.is_empty() {
            view.now = history.recent.last().map(Period::view);
            (view.chips_idle_s, view.chips_idle) = (history.idle_ms / 1000, history.idle_ms >= IDLE_FLAG_MS);
        }
        let summary = history.summary();
        view.ranks = latest.iter().map(rank_view).collect();
        (view.summary, view.chip_energy_mwh) = (summary.map(|it| it.view()), summary.and_then(|it| it.power.hours()));
        view.recent = history.recent.iter().map(Period::view).collect();
        view.history = history.periods.iter().map(Period::view).collect();
        Ok(view)
    }

    /// The usage of a running task over the last `window`. `None` unless most of that time was measured.
    pub async fn recent_load(&self, id: TaskId, window: Duration) -> Option<UsagePoint> {
        let (history, latest) = self.current_usage(&self.find(id).ok()?).await.ok()?;
        let window_ms = u64::try_from(window.as_millis()).ok()?;
        let period = history.since(now_ms().saturating_sub(window_ms))?;
        (!latest.is_empty() && period.measured_ms >= window_ms / 5 * 4).then(|| period.view())
    }

    /// The measured power of the chips of a task's latest run.
    pub(super) fn chip_power(&self, id: TaskId) -> Option<ChipPower> {
        let tracked = lock(&self.usage.0).get(&id).and_then(|tracked| tracked.unsaved.as_ref()?.power);
        tracked.or_else(|| self.read_model().records().chip_power(id).ok().flatten())
    }
}

fn ranks_of(task: &TaskEntry) -> Option<u32> {
    let variant = task.custody.binding.as_ref()?.target.variant;
    Some(task.record.need.variants.get(usize::from(variant))?.ranks)
}

fn rank_view(sample: &Sample) -> RankUsageView {
    let chips = sample.chips.iter().map(|chip| {
        let mut view = ChipUsageView::default();
        (view.load_permille, view.power_mw) = (chip.load_permille, chip.power_mw);
        (view.memory_bytes, view.memory_total_bytes) = (chip.memory_bytes, chip.memory_total_bytes);
        view
    });
    let mut view = RankUsageView::default();
    (view.rank, view.cpu_milli, view.chips) = (sample.rank, sample.cpu_milli, chips.collect());
    (view.memory_bytes, view.disk_bytes) = (sample.memory_bytes, sample.disk_bytes);
    view
}
