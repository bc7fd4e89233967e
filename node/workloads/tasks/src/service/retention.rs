//! Retention of ended tasks. Only space limits what an owner has not received.
//!
//! ```text
//! download --receipt--> `fetches`: outputs, checkpoint, files left behind --each on its own--> expire
//!                                                 all three gone --> logs and inputs --later--> the task's record
//! ```
//!
//! The origin decides, in [`sweep`]. Other regions follow its `verdicts`. `left_behind` brings those files to the origin,
//! `recipes` keeps what made a dataset, and `space` makes room and refuses work when the store fills up.

mod fetches;
mod left_behind;
pub(super) mod recipes;
pub(crate) mod space;
mod verdicts;

pub(crate) use fetches::{Fetch, Fetches, Results, RetentionState};

use super::{TaskService, now_ms};
use crate::copies::RepairError;
use crate::negotiation::copies::has_large_results;
use crate::negotiation::{TaskEntry, TaskReadModel};
use crate::records::copies::{EXPIRED, EXPIRY_BY_RECEIPTS};
use adapter_contract::sync::lock;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::TaskState;
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use node_api::storage::ResultKind;
use node_artifacts::{ArtifactStore, PinOwner};
use node_storage::gate::{self, Action};
use node_telemetry::background::{self, Ticks};
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SWEEP_EVERY: Duration = Duration::from_secs(60);
const RECEIPT_PAUSE: Duration = Duration::from_millis(200);
/// Tasks removed with one write.
const REMOVED_AT_ONCE: usize = 256;

/// How long ended tasks are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskRetention {
    /// Retention of a task's files, in milliseconds after its end and their download.
    pub results_ms: u64,
    /// Without it, `results_ms` counts from the end alone.
    pub keeps_unfetched: bool,
    /// Retention of the task and its history, in milliseconds after it ends.
    pub tasks_ms: u64,
    /// Maximum number of ended tasks. Beyond it, the earliest submitted are removed early. It applies separately to
    /// this origin's tasks and to a custodian's copies, so that other regions cannot displace the former.
    pub tasks_max: usize,
    /// Retention of idempotency keys, in milliseconds after first use. A key may outlive its task.
    pub keys_ms: u64,
}

/// What a sweep removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Swept {
    /// Tasks whose files were unpinned.
    pub unpinned: usize,
    /// Tasks whose records were removed.
    pub removed: usize,
}

/// Starts the sweeps, and answers other regions. Call it before the repair of copies starts. Blocking.
pub fn start(service: &Arc<TaskService>, retention: TaskRetention, stop: &CancellationToken) {
    let results = service.results();
    let reloaded = service.parts.store.reload_receipts(results.tasks.records().records());
    if let Err(error) = reloaded.map_err(RepairError::from).and_then(|()| note_earlier_expiries(results)) {
        tracing::warn!(%error, "failed to read which results were downloaded or have expired");
    }

    service.serve_verdicts();
    service.serve_hand_overs();
    background::spawn("task_retention", keep_swept(Arc::clone(service), retention, stop.clone()));
}

/// Release 0.5.0 left no record of an expiry. Without one, the results would count as lost.
fn note_earlier_expiries(results: Results<'_>) -> Result<(), RepairError> {
    let records = results.tasks.records();
    if EXPIRY_BY_RECEIPTS.get(records.records(), &())?.is_some() {
        return Ok(());
    }

    let mut batch = RecordBatch::default();
    for custody in records.custody_records() {
        let custody = custody?;
        let is_unpinned = results.store.tasks_pinned_within(custody.task, custody.task).is_empty();
        if let Some(ms) = records.expiry_ms(&custody, results.results_ms)?.filter(|ms| *ms <= now_ms() && is_unpinned) {
            EXPIRED.put(&mut batch, &custody.task, &ms);
        }
    }
    EXPIRY_BY_RECEIPTS.put(&mut batch, &(), &now_ms());
    Ok(records.records().commit_blocking(batch)?)
}

/// Sweeps once a minute, and follows downloads at once, until `stop` is cancelled.
async fn keep_swept(service: Arc<TaskService>, retention: TaskRetention, stop: CancellationToken) {
    let mut ticks = Ticks::new(SWEEP_EVERY, &stop);
    loop {
        let is_sweep = tokio::select! {
            is_running = ticks.next() => if is_running { true } else { return },
            () = service.parts.store.receipt_added() => false,
        };

        let round = async {
            gate::wait(Action::ExpireFiles).await;
            let this = Arc::clone(&service);
            let swept = spawn_blocking(move || {
                mark_fetched(this.results())?;
                match is_sweep {
                    true => sweep(this.read_model(), &this.parts.store, retention, now_ms()),
                    false => Ok(Swept::default()),
                }
            });
            let swept = swept.await?;
            service.ask_origins(retention).await?;
            swept
        };
        match stop.run_until_cancelled(round).await {
            None => return,
            Some(Ok(swept)) if swept == Swept::default() => {}
            Some(Ok(Swept { unpinned, removed })) => tracing::info!(unpinned, removed, "cleaned up ended tasks"),
            Some(Err(error)) => tracing::warn!(%error, "failed to clean up ended tasks"),
        }

        // The downloads of an array's elements come in a row, and are handled together.
        stop.run_until_cancelled(tokio::time::sleep(RECEIPT_PAUSE)).await;
    }
}

/// Tells the store which results it may evict: the fetched ones that no owner keeps and no task waits for. Blocking.
fn mark_fetched(results: Results<'_>) -> Result<(), RepairError> {
    let Results { tasks, store, .. } = results;
    let state = tasks.retention();
    let needed = tasks.deferred().needed(u64::MAX);
    results.take_receipts();

    let mut ids = std::mem::take(&mut *lock(&state.unmarked));
    ids.extend(store.tasks_with_fetched().into_iter().filter(|id| needed.contains(*id)));
    for id in ids.into_iter().filter(|id| !tasks.is_kept(*id)) {
        let _marking = lock(&state.marking);
        if needed.contains(id) || tasks.records().kept_until_ms(id)? > Some(now_ms()) {
            results.withhold(id);
            continue;
        }

        let Some(task) = tasks.task(id)? else { continue };
        if !task.custody.closed {
            results.withhold(id);
            continue;
        }

        let fetches = results.read(&task)?;
        let fetched = results.releasable(&task, |kind| matches!(fetches.of(kind), Fetch::At(_)))?;
        if !fetched.is_empty() {
            crate::table::metrics::of_task(tasks.records(), store, &task);
        }
        store.set_fetched(id, fetched);
    }
    Ok(())
}

impl Results<'_> {
    /// Protects the results of a task from eviction, until a later round finds no reason to.
    fn withhold(&self, id: TaskId) {
        self.store.set_fetched(id, Vec::new());
        lock(&self.tasks.retention().unmarked).insert(id);
    }

    /// Call this after an owner has kept the results of `ids`.
    pub(crate) fn note_kept(&self, ids: &[TaskId]) {
        let _marking = lock(&self.tasks.retention().marking);
        ids.iter().for_each(|id| self.withhold(*id));
    }

    /// Whether the origin of a task is being asked about this node's copies.
    fn is_asking(&self, id: TaskId) -> bool {
        lock(&self.tasks.retention().next_ask).contains_key(&id)
    }

    /// Whether the copies of another origin's task need its verdict, which is then requested.
    fn needs_verdict(&self, task: &TaskEntry) -> Result<bool, RepairError> {
        let id = task.record.task;
        let records = self.tasks.records();
        let is_needed = !self.store.is_deleted(id)
            && records.may_have_results(&task.custody)?
            && records.expired_at_ms(id)?.is_none();
        if is_needed {
            lock(&self.tasks.retention().next_ask).entry(id).or_insert(0);
        }
        Ok(is_needed)
    }

    /// Whether results in this state have expired, if their task ended at or before `before_ms`.
    fn is_over(&self, fetch: Fetch, before_ms: u64) -> bool {
        self.since_ms(0, fetch).is_some_and(|since_ms| since_ms <= before_ms)
    }

    /// Expires what is due of a pin that is older than `before_ms`. Returns whether that is all of it.
    fn expire(&self, id: TaskId, before_ms: u64, now_ms: u64) -> Result<bool, RepairError> {
        let is_due =
            |fetches: Fetches, kind| fetches.of(kind) != Fetch::Nothing && self.is_over(fetches.of(kind), before_ms);
        let has_work = |fetches: Fetches| {
            self.is_over(fetches.all(), before_ms) || ResultKind::ALL.into_iter().any(|kind| is_due(fetches, kind))
        };
        let is_own = !self.tasks.is_kept(id);
        if self.is_asking(id) || (is_own && self.cached(id).is_some_and(|fetches| !has_work(fetches))) {
            return Ok(false);
        }

        let Some(task) = self.tasks.task(id)? else {
            if self.tasks.deferred().contains(id) {
                return Ok(self.is_over(self.of(id)?.all(), before_ms));
            }
            // Otherwise the task was refused after its inputs were pinned, or has been removed.
            let is_provider = !self.store.kept_for(id).is_empty();
            if is_provider {
                lock(&self.tasks.retention().next_ask).insert(id, 0);
            }
            return Ok(!is_provider);
        };
        if task.summary.ended.is_none_or(|at| at.0 > before_ms) {
            return Ok(false);
        }
        if !is_own {
            return Ok(!self.needs_verdict(&task)?);
        }

        // The table of runs still shows the numbers of an expired output.
        let records = self.tasks.records();
        crate::table::metrics::of_task(records, self.store, &task);

        let fetches = self.read(&task)?;
        if self.is_over(fetches.all(), before_ms) {
            if records.may_have_results(&task.custody)? {
                let expiry_ms = self.expiry_ms(id, task.summary.ended.map(|at| at.0), fetches.all())?;
                let mut batch = RecordBatch::default();
                EXPIRED.put(&mut batch, &id, &expiry_ms.unwrap_or(now_ms).min(now_ms));
                records.records().write_blocking(batch)?;
            }
            return Ok(true);
        }

        if has_work(fetches) {
            self.store.expire(id, &self.releasable(&task, |kind| is_due(fetches, kind))?)?;
            let rest =
                ResultKind::ALL.map(|kind| if is_due(fetches, kind) { Fetch::Nothing } else { fetches.of(kind) });
            self.tasks.retention().remember(id, Fetches(rest));
        }
        Ok(false)
    }
}

/// Removes everything that has expired under `retention` at Unix time `now_ms`. Blocking.
///
/// # Errors
/// Earlier removals are not undone. The next sweep continues the work.
pub fn sweep(
    read_model: &TaskReadModel,
    store: &ArtifactStore,
    retention: TaskRetention,
    now_ms: u64,
) -> Result<Swept, RepairError> {
    let TaskRetention { results_ms, keeps_unfetched, .. } = retention;
    let results = Results { tasks: read_model, store, results_ms, keeps_unfetched };
    results.take_receipts();

    let mut swept = Swept::default();
    let results_before = now_ms.saturating_sub(results_ms);
    // The results of an array's elements are kept as long as if they had ended with it.
    let recent = read_model.deferred().needed(results_before);
    super::holdings::apply_keeps(read_model, now_ms)?;
    let mut kept = read_model.records().kept_by_owners(now_ms)?;
    let in_recipes = recipes::tasks_in_recipes(read_model)?;
    lock(&read_model.retention().reduced).retain(|id| in_recipes.contains(id));

    for id in
        store.tasks_pinned_before(results_before).into_iter().filter(|id| !recent.contains(*id) && !kept.contains(id))
    {
        // An operator's fixed limit applies to all files.
        let keeps_inputs = keeps_unfetched && in_recipes.contains(&id);
        if keeps_inputs && results.is_reduced(id) {
            continue;
        }

        let is_unneeded =
            results.expire(id, results_before, now_ms).and_then(|is_over| match is_over && keeps_inputs {
                true => results.reduce_to_recipe(id).map(|()| false),
                false => Ok(is_over),
            });

        // One task with a damaged report must not hold up the others.
        match is_unneeded {
            Ok(false) => {}
            Ok(true) => {
                store.unpin(PinOwner::Task(id))?;
                read_model.retention().invalidate(id);
                swept.unpinned += 1;
            }
            Err(error) => tracing::warn!(task_id = %id, %error, "failed to expire the results of a task"),
        }
    }

    kept.extend(in_recipes);

    let keys_before = Timestamp(now_ms.saturating_sub(retention.keys_ms));
    read_model.records().forget_keys(keys_before)?;
    read_model.records().forget_gone(now_ms)?;
    let tasks_before = now_ms.saturating_sub(retention.tasks_ms);
    let mut arrays = read_model.deferred().due_for_removal(tasks_before, retention.tasks_max);
    arrays.retain(|id| !kept.contains(id) && results.of(*id).is_ok_and(|it| results.is_over(it.all(), results_before)));
    read_model.deferred().forget(read_model.records(), &arrays);
    for id in arrays {
        read_model.records().forget_checkpoints(id);
        read_model.records().forget_notes(id);
        store.unpin(PinOwner::Task(id))?;
        swept.removed += 1;
    }

    let needed = read_model.deferred().needed(u64::MAX);
    let mut excess_own = read_model.count(TaskState::is_ended).saturating_sub(retention.tasks_max);
    let mut excess_copies = read_model.count_ended_copies().saturating_sub(retention.tasks_max);
    let mut after = None;
    loop {
        let ids = read_model.oldest_ended(after, REMOVED_AT_ONCE);
        let Some(last) = ids.last().copied() else { return Ok(swept) };
        let mut over = Vec::new();
        for id in ids.into_iter().filter(|id| !needed.contains(*id) && !kept.contains(id)) {
            let is_own = !read_model.is_kept(id);
            let excess = if is_own { &mut excess_own } else { &mut excess_copies };
            if *excess == 0 && (submitted_ms(id) > tasks_before || results.is_asking(id)) {
                continue;
            }

            // A task that waits for its owner stays, and displaces no other.
            let fetch = if is_own { results.of(id).map_or(Fetch::Awaited, Fetches::all) } else { Fetch::Nothing };
            if results.is_held(fetch) {
                *excess = excess.saturating_sub(1);
                continue;
            }

            let Some(task) = read_model.task(id)? else { continue };
            let outcome = task.custody.end.as_ref().and_then(|end| end.outcome.as_ref());
            // Without this, a long or large array would lose the outputs of its first elements as soon as it ends.
            if recent.contains(id) && outcome.is_some_and(|run| !run.outputs.is_empty()) && !store.is_deleted(id) {
                continue;
            }

            // Expiry follows the end and the download, so a long-running task may stay while a later one is removed.
            let since_ms = task.summary.ended.and_then(|at| results.since_ms(at.0, fetch)).unwrap_or(u64::MAX);
            let expired_ms = read_model.records().expired_at_ms(id)?.filter(|_| is_own);
            let since_ms = since_ms.max(expired_ms.map_or(0, |ms| ms.saturating_sub(results_ms)));
            let is_unexpired = since_ms > results_before.max(tasks_before);
            let is_asked = !is_own && !is_unexpired && results.needs_verdict(&task)?;
            // A flood of small tasks must not take a long job's results.
            let is_costly = has_large_results(&task.custody) || read_model.records().checkpoints(id)?.latest.is_some();
            if (is_unexpired || is_asked) && is_costly && !store.is_deleted(id) {
                continue;
            }

            // Keep unclosed tasks: other members may still consider them open and ask about them.
            let is_old = since_ms <= tasks_before && !is_asked;
            if task.custody.closed && (is_old || *excess > 0) {
                *excess = excess.saturating_sub(1);
                over.push(task);
            }
        }
        for task in &over {
            // Unpin first, so a crash in between cannot leave pinned files without a task.
            store.unpin(PinOwner::Task(task.record.task))?;
            read_model.retention().invalidate(task.record.task);
        }
        if !over.is_empty() {
            read_model.forget(&over, keys_before)?;
            swept.removed += over.len();
        }
        if excess_own + excess_copies == 0 && submitted_ms(last) > tasks_before {
            return Ok(swept);
        }
        after = Some(last);
    }
}

/// Extracts the submission time from a task id.
fn submitted_ms(id: TaskId) -> u64 {
    let mut time = [0; 8];
    time[2..].copy_from_slice(&id.0[..6]);
    u64::from_be_bytes(time)
}
