//! Read model of the tasks stored at this node. It shows only durable state.
//!
//! The negotiation driver and the services share one `TaskReadModel`, so reading a task does not go through the
//! driver's queues. A `TaskEntry` combines the submitted `TaskRecord`, its `CustodyRecord`, and a `Summary` of its
//! latest status. Open tasks and the most recently ended ones are cached in memory; others are read from `TaskRecords`.
//! A `TaskIndex` by state serves lists and counts. Tasks that this node keeps as another origin's custodian have a
//! separate index, so that they stay out of this origin's lists.
//!
//! The driver makes two calls for each write. Before it, `summarise` adds the new summaries to the same batch, so a
//! crash cannot separate them from their records. After the sync, `show` publishes the records to readers. At startup,
//! `restore_index` rebuilds the indexes from the stored summaries, and `restore` adds each open task.
//!
//! Events of all tasks form one numbered stream, which `watch` follows and `events_from` resumes from a bounded buffer.
//! Numbering starts from the wall clock, so it keeps increasing across restarts unless the clock is set back.

mod replacing;

use super::index::TaskIndex;
use super::labels::{Labels, provider_of};
use super::summary::{advance, follow};
use crate::copies::Repairs;
use crate::deferred::DeferredTasks;
use crate::privacy::KeyRing;
use crate::records::{Summary, TaskRecords, TaskRecordsError};
use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_core::custody::{CustodyRecord, Durability};
use consensus_core::negotiation::{Attempt, Decision, EndedRun, LeaseRecord, Record, TaskEvent, TaskRecord, TaskState};
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::broadcast;

/// Ended tasks kept in memory.
const ENDED_KEPT: usize = 4_096;
/// Events kept for watchers that resume.
const EVENTS_KEPT: usize = 65_536;
/// How many events a watcher may fall behind before it has to resume.
const WATCHERS_LAG_MAX: usize = 8_192;
/// Tasks that a search visits before it releases the lock, which the driver needs.
const SEARCH_BATCH: usize = 1_024;

/// The current state of one task.
#[derive(Debug, Clone)]
pub struct TaskEntry {
    /// The task as submitted.
    pub record: Arc<TaskRecord>,
    /// Its custody record.
    pub custody: Arc<CustodyRecord>,
    /// Its latest status.
    pub summary: Summary,
    /// The durability that it has reached.
    pub durability: Durability,
    /// Runs that this node saw end and whose result does not count, oldest first.
    pub past_runs: Vec<Arc<EndedRun>>,
    /// Custodians that confirmed to this node that they hold its inputs. Not persisted: after a restart, the node
    /// claims fewer copies.
    pub copies: BTreeSet<MemberId>,
}

impl TaskEntry {
    /// Returns the ended runs, oldest first. The last run is included once its result counts.
    pub fn ended_runs(&self) -> Vec<Arc<EndedRun>> {
        let (custody, binding) = (&self.custody, self.custody.binding.as_ref());
        // A run that this node gave up on during a partition may have continued under another custodian.
        let counted = match &custody.end {
            Some(end) => end.fence,
            None => binding.map(|binding| binding.fence),
        };
        let mut runs: Vec<_> = self.past_runs.iter().filter(|run| Some(run.fence) != counted).cloned().collect();
        let end = custody.end.as_ref().filter(|_| self.summary.state.is_ended());
        runs.extend(end.and_then(|end| {
            let (fence, outcome) = (end.fence?, end.outcome.as_ref()?);
            let provider = binding.filter(|binding| binding.fence == fence)?.provider;

            // The provider does not know that a budget cancelled the run. The rest of its detail names limits that were hit.
            let mut reason = outcome.reason.clone();
            if let (Some(reported), Some(own)) = (&mut reason, &end.reason)
                && custody.cancel.is_some()
                && !own.detail.is_empty()
                && own.detail != reported.detail
            {
                reported.detail = reported.detail.replace("by its owner", &own.detail);
            }
            Some(Arc::new(EndedRun {
                task: custody.task,
                fence,
                run: custody.runs,
                provider,
                exit_code: outcome.exit_code,
                signal: outcome.signal,
                reason,
                logs: Some(outcome.logs.clone()),
                at: end.at,
            }))
        }));
        runs
    }
}

#[derive(Default)]
struct Inner {
    tasks: BTreeMap<TaskId, TaskEntry>,
    index: TaskIndex,
    /// The labels of the tasks in `index`.
    labels: BTreeMap<TaskId, Labels>,
    /// Whether any of those has been upkeep since the node started.
    has_upkeep: bool,
    /// Tasks of other origins for which this node is a custodian. They can be read by id but are never listed.
    kept: BTreeSet<TaskId>,
    kept_index: TaskIndex,
    ended: VecDeque<TaskId>,
    events: VecDeque<(u64, Arc<TaskEvent>)>,
    next_index: u64,
    summaries: BTreeMap<TaskId, Summary>,
    asked: BTreeMap<TaskId, BTreeSet<MemberId>>,
    /// For each run in this region, the member that currently decides for its task. The run's pins may not name that
    /// member.
    deciders: BTreeMap<Attempt, MemberId>,
}

impl Inner {
    fn place(&mut self, id: TaskId, before: Option<TaskState>, state: TaskState) {
        let index = if self.kept.contains(&id) { &mut self.kept_index } else { &mut self.index };
        index.place(id, before, state);
    }

    /// Adds a newly submitted task with a placeholder custody record.
    fn begin(&mut self, record: TaskRecord) {
        let id = record.task;
        let custody = Arc::new(CustodyRecord::submitted(id, Vec::new(), MemberId(0)));
        if !self.kept.contains(&id) {
            let labels = Labels::of(&record, &custody);
            self.has_upkeep |= labels.is_upkeep();
            self.labels.insert(id, labels);
        }
        let summary = Summary { submitted: record.submitted, ..Summary::default() };
        let durability = Durability::Local;
        let task = TaskEntry {
            record: Arc::new(record),
            custody,
            summary,
            durability,
            past_runs: Vec::new(),
            copies: BTreeSet::new(),
        };
        self.tasks.insert(id, task);
        self.place(id, None, TaskState::Pending);
    }
}

/// Durable state of the tasks that this node is the origin or a custodian of.
pub struct TaskReadModel {
    inner: Shared<RwLock<Inner>>,
    records: TaskRecords,
    deferred: Shared<DeferredTasks>,
    repairs: Repairs,
    keys: std::sync::OnceLock<KeyRing>,
    retention: Shared<crate::service::retention::RetentionState>,
    watchers: Shared<broadcast::Sender<(u64, Arc<TaskEvent>)>>,
}

impl TaskReadModel {
    /// Creates an empty read model over `records`.
    pub fn new(records: TaskRecords) -> Self {
        let started = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros() as u64);
        let inner = Inner { next_index: started, ..Inner::default() };
        let deferred = Shared::new(DeferredTasks::new(records.records().clone()));
        let watchers = Shared::new(broadcast::channel(WATCHERS_LAG_MAX).0);
        let inner = Shared::new(RwLock::new(inner));
        let retention = Shared::new(Default::default());
        Self { inner, records, deferred, repairs: Repairs::default(), keys: Default::default(), retention, watchers }
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The underlying records.
    pub fn records(&self) -> &TaskRecords {
        &self.records
    }

    /// Only the first call counts. The negotiation makes it when it starts.
    pub(crate) fn set_keys(&self, keys: KeyRing) -> &KeyRing {
        self.keys.get_or_init(|| keys)
    }

    pub(crate) fn keys(&self) -> Option<&KeyRing> {
        self.keys.get()
    }

    /// Builds the index of stored tasks. Call once at startup. Blocking.
    pub fn restore_index(&self) -> Result<(), TaskRecordsError> {
        let inner = &mut *self.write();
        self.records.each_kept(|id| {
            inner.kept.insert(id);
        })?;
        let mut own = Vec::new();
        self.records.each_summary(|id, summary| {
            inner.place(id, None, summary.state);
            own.extend((!inner.kept.contains(&id)).then_some(id));
        })?;
        inner.labels = self.records.restore_labels(&own)?;
        inner.has_upkeep = inner.labels.values().any(Labels::is_upkeep);
        Ok(())
    }

    /// Adds an open task that was read from disk.
    pub fn restore(&self, record: &TaskRecord, custody: &CustodyRecord) -> Result<(), TaskRecordsError> {
        let summary = self.records.summary(record.task)?.unwrap_or_default();
        let past_runs = self.past_runs(custody)?;
        let mut inner = self.write();
        inner.summaries.insert(record.task, summary.clone());
        inner.place(record.task, None, summary.state);
        if !inner.kept.contains(&record.task) {
            inner.labels.insert(record.task, Labels::of(record, custody));
        }
        let durability = custody.quorum().durability();
        let (kept, held) = (Arc::new(record.clone()), Arc::new(custody.clone()));
        let task = TaskEntry { record: kept, custody: held, summary, durability, past_runs, copies: BTreeSet::new() };
        if let Some(binding) = &custody.binding {
            inner.asked.entry(record.task).or_default().insert(binding.provider);
        }
        inner.tasks.insert(record.task, task);
        Ok(())
    }

    /// Restores, from stored leases, which member decides for each run in this region.
    pub fn restore_leases(&self, leases: &[LeaseRecord]) {
        self.write().deciders.extend(leases.iter().map(|lease| (lease.attempt, lease.origin)));
    }

    /// Computes the task summaries for `records` and adds them to `batch`. Call before the write.
    pub fn summarise(&self, batch: &mut RecordBatch, records: &[Record]) {
        let mut inner = self.write();
        let mut touched = BTreeSet::new();
        for record in records {
            match record {
                Record::Task(task) | Record::Kept(task) => {
                    let summary = Summary { submitted: task.submitted, ..Summary::default() };
                    inner.summaries.insert(task.task, summary);
                }
                Record::Event(event) => {
                    let summary = self.summary_of(&mut inner, event.task);
                    advance(summary, event);
                    touched.insert(event.task);
                }
                Record::Unseated(custody) => {
                    inner.summaries.remove(&custody.task);
                    touched.remove(&custody.task);
                }
                Record::Custody(custody) => {
                    // The custody record follows its events and has the authoritative count: the local history may have
                    // gaps, and events that this node recorded after another custodian adopted the task do not count.
                    let summary = self.summary_of(&mut inner, custody.task);
                    if (summary.events, summary.state) != (custody.events, custody.state) || custody.closed {
                        follow(summary, custody);
                        touched.insert(custody.task);
                    }
                    if custody.closed && !inner.kept.contains(&custody.task) {
                        let provider = provider_of(custody);
                        let labels = inner.labels.get(&custody.task).map(|it| Labels { provider, ..it.clone() });
                        TaskRecords::set_labels(batch, custody.task, labels.as_ref());
                    }
                }
                _ => {}
            }
        }
        for task in touched {
            if let Some(summary) = inner.summaries.get(&task) {
                TaskRecords::put_summary(batch, task, summary);
            }
        }
    }

    /// Returns the summary being written. Reloads a task that was evicted as closed but turns out to continue.
    fn summary_of<'a>(&self, inner: &'a mut Inner, id: TaskId) -> &'a mut Summary {
        inner.summaries.entry(id).or_insert_with(|| match self.read_rows(id) {
            Ok(Some(task)) => inner.tasks.entry(id).or_insert(task).summary.clone(),
            Ok(None) => Summary::default(),
            Err(error) => {
                tracing::error!(task_id = %id, %error, "failed to read task records; resetting the task's summary");
                Summary::default()
            }
        })
    }

    /// Publishes `records` to readers. Call after they are durable.
    pub fn show(&self, records: Vec<Record>) {
        let mut inner = self.write();
        for record in records {
            match record {
                Record::Task(record) => inner.begin(Arc::unwrap_or_clone(record)),
                Record::Kept(record) => {
                    inner.kept.insert(record.task);
                    inner.begin(Arc::unwrap_or_clone(record));
                }
                Record::Custody(custody) => {
                    let id = custody.task;
                    let ended = custody.closed;
                    if let Some(labels) = inner.labels.get_mut(&id) {
                        labels.provider = provider_of(&custody);
                    }
                    let Inner { tasks, index, kept, kept_index, .. } = &mut *inner;
                    if let Some(task) = tasks.get_mut(&id) {
                        let before = task.summary.state;
                        follow(&mut task.summary, &custody);
                        if before != custody.state {
                            let index = if kept.contains(&id) { kept_index } else { index };
                            index.place(id, Some(before), custody.state);
                        }
                        if custody.promised.counter > 1 || kept.contains(&id) {
                            // The task was adopted, claimed or replicated from another origin, so it is on two disks.
                            task.durability = custody.quorum().durability();
                        }
                        task.copies.retain(|member| custody.is_seated(*member));
                        task.custody = custody;
                    }
                    if ended {
                        inner.asked.remove(&id);
                        inner.ended.push_back(id);
                        if inner.ended.len() > ENDED_KEPT
                            && let Some(oldest) = inner.ended.pop_front()
                            && inner.tasks.get(&oldest).is_none_or(|task| task.custody.closed)
                        {
                            inner.tasks.remove(&oldest);
                            inner.summaries.remove(&oldest);
                        }
                    }
                }
                Record::Unseated(custody) => {
                    let id = custody.task;
                    if let Some(task) = inner.tasks.remove(&id) {
                        inner.index.remove(id, task.summary.state);
                        inner.kept_index.remove(id, task.summary.state);
                    }
                    inner.summaries.remove(&id);
                    inner.labels.remove(&id);
                    inner.kept.remove(&id);
                    inner.asked.remove(&id);
                }
                Record::Event(event) => {
                    let Inner { tasks, index, kept, kept_index, .. } = &mut *inner;
                    if let Some(task) = tasks.get_mut(&event.task) {
                        let before = task.summary.state;
                        advance(&mut task.summary, &event);
                        let index = if kept.contains(&event.task) { kept_index } else { index };
                        index.place(event.task, Some(before), task.summary.state);
                    }
                    self.publish(&mut inner, *event);
                }
                Record::EndedRun(run) => {
                    if let Some(task) = inner.tasks.get_mut(&run.task) {
                        task.past_runs.push(Arc::from(run));
                    }
                }
                Record::Lease(lease) => {
                    inner.deciders.insert(lease.attempt, lease.origin);
                }
                Record::LeaseSettled(attempt) => {
                    inner.deciders.remove(&attempt);
                }
                Record::Decision(_) | Record::Stay(_) | Record::AllowedCustodians(..) | Record::KeptServers(..) => {}
            }
        }
    }

    fn publish(&self, inner: &mut Inner, event: TaskEvent) {
        let (index, event) = (inner.next_index, Arc::new(event));
        inner.next_index += 1;
        inner.events.push_back((index, Arc::clone(&event)));
        if inner.events.len() > EVENTS_KEPT {
            inner.events.pop_front();
        }
        // Sending fails if there are no watchers.
        let _ = self.watchers.send((index, event));
    }

    /// The arrays, and the tasks that wait for others.
    pub(crate) fn deferred(&self) -> &DeferredTasks {
        &self.deferred
    }

    pub(crate) fn retention(&self) -> &crate::service::retention::RetentionState {
        &self.retention
    }

    /// The loop that repairs copies.
    pub fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    /// Adds events of deferred tasks to the stream of all events.
    pub(crate) fn announce(&self, events: Vec<TaskEvent>) {
        events.into_iter().for_each(|event| self.publish(&mut self.write(), event));
    }

    /// Returns a task's state, without reading the rest of it.
    pub(crate) fn state(&self, id: TaskId) -> Result<Option<TaskState>, TaskRecordsError> {
        if let Some(task) = self.read().tasks.get(&id) {
            return Ok(Some(task.summary.state));
        }
        Ok(self.records.summary(id)?.map(|summary| summary.state))
    }

    /// Returns the stored form of the `Owner` of one of this origin's tasks. Reads no rows.
    pub(crate) fn principal(&self, id: TaskId) -> Option<Box<str>> {
        self.read().labels.get(&id).map(|labels| labels.principal.clone())
    }

    /// Whether this node stores the task as a custodian for another origin.
    pub fn is_kept(&self, task: TaskId) -> bool {
        self.read().kept.contains(&task)
    }

    /// Records the durability that a task has reached.
    pub fn note_durable(&self, task: TaskId, durability: Durability) {
        if let Some(task) = self.write().tasks.get_mut(&task) {
            task.durability = durability;
        }
    }

    /// Records that `member` holds a task's inputs. Returns false if it is not a known custodian of the task.
    pub fn note_copy(&self, member: MemberId, task: TaskId) -> bool {
        let mut inner = self.write();
        let Some(task) = inner.tasks.get_mut(&task).filter(|task| task.custody.is_seated(member)) else { return false };
        task.copies.insert(member);
        true
    }

    /// Replaces the custodians that are known to have a task's inputs.
    pub(crate) fn set_copies(&self, task: TaskId, members: &[MemberId]) {
        if let Some(task) = self.write().tasks.get_mut(&task) {
            task.copies = members.iter().copied().collect();
        }
    }

    /// Records that `member` was asked to commit or received an award, which allows it to fetch the task's inputs.
    pub fn note_asked(&self, task: TaskId, member: MemberId) {
        self.write().asked.entry(task).or_default().insert(member);
    }

    /// Whether `member` is the task's origin, custodian or provider, or was asked to commit to it.
    pub fn takes_part(&self, member: MemberId, task: TaskId) -> bool {
        if self.read().asked.get(&task).is_some_and(|members| members.contains(&member)) {
            return true;
        }
        let kept = self.task(task).ok().flatten();
        kept.is_some_and(|t| {
            t.custody.is_seated(member)
                || t.custody.origin == member
                || t.custody.binding.as_ref().is_some_and(|b| b.provider == member)
        })
    }

    /// Whether `member` holds the lease of `run` in this region.
    pub fn decides(&self, member: MemberId, run: Attempt) -> bool {
        self.read().deciders.get(&run) == Some(&member)
    }

    /// Whether this region still has a lease for `run`.
    pub fn is_leased(&self, run: Attempt) -> bool {
        self.read().deciders.contains_key(&run)
    }

    /// Returns a task's current state, from memory or disk.
    pub fn task(&self, id: TaskId) -> Result<Option<TaskEntry>, TaskRecordsError> {
        if let Some(task) = self.read().tasks.get(&id) {
            return Ok(Some(task.clone()));
        }
        self.read_rows(id)
    }

    fn read_rows(&self, id: TaskId) -> Result<Option<TaskEntry>, TaskRecordsError> {
        let (Some(record), Some(custody)) = (self.records.task(id)?, self.records.custody(id)?) else {
            return Ok(None);
        };
        let summary = self.records.summary(id)?.unwrap_or_default();
        let (durability, past_runs) = (custody.quorum().durability(), self.past_runs(&custody)?);
        Ok(Some(TaskEntry {
            record: Arc::new(record),
            custody: Arc::new(custody),
            summary,
            durability,
            past_runs,
            copies: BTreeSet::new(),
        }))
    }

    fn past_runs(&self, custody: &CustodyRecord) -> Result<Vec<Arc<EndedRun>>, TaskRecordsError> {
        // Most tasks have only one run; skip the scan for them.
        let is_first = custody.runs == 1 && custody.binding.is_some();
        if custody.runs == 0 || is_first && custody.end.as_ref().is_none_or(|end| end.fence.is_some()) {
            return Ok(Vec::new());
        }
        Ok(self.records.ended_runs(custody.task)?.into_iter().map(Arc::new).collect())
    }

    /// Returns tasks older than `before` whose state matches `wanted`, newest first.
    pub fn tasks_before(
        &self,
        wanted: impl Fn(TaskState) -> bool,
        before: Option<TaskId>,
        limit: usize,
    ) -> Result<Vec<TaskEntry>, TaskRecordsError> {
        let ids = self.ids_before(wanted, before, limit);
        let mut tasks = Vec::with_capacity(ids.len());
        for id in ids {
            // The task may have been removed since the index was read.
            if let Some(task) = self.task(id)? {
                tasks.push(task);
            }
        }
        Ok(tasks)
    }

    /// Whether the index may have tasks that lists leave out.
    pub(crate) fn has_upkeep(&self) -> bool {
        self.read().has_upkeep
    }

    /// Like [`Self::tasks_before`], but returns only the ids.
    pub fn ids_before(&self, wanted: impl Fn(TaskState) -> bool, before: Option<TaskId>, limit: usize) -> Vec<TaskId> {
        self.read().index.page(wanted, before, limit)
    }

    /// Visits this origin's tasks whose state matches `wanted`, newest first. `visit` runs under the lock. Blocking.
    pub(crate) fn search(&self, wanted: impl Fn(TaskState) -> bool, visit: impl FnMut(TaskId, TaskState, &Labels)) {
        self.search_skipping(wanted, |oldest| oldest, visit);
    }

    /// Like [`Self::search`]. After each batch it goes on below the id that `skip` returns for the batch's oldest.
    pub(crate) fn search_skipping(
        &self,
        wanted: impl Fn(TaskState) -> bool,
        skip: impl Fn(TaskId) -> TaskId,
        mut visit: impl FnMut(TaskId, TaskState, &Labels),
    ) {
        let mut before = None;
        loop {
            before = before.map(&skip);
            let inner = self.read();
            let batch = inner.index.page_with_states(&wanted, before, SEARCH_BATCH);
            let (Some(&(newest, _)), Some(&(oldest, _))) = (batch.first(), batch.last()) else { return };
            before = Some(oldest);
            // Both are sorted, so one pass joins them.
            let mut known = inner.labels.range(oldest..=newest).rev().peekable();
            for (id, state) in batch {
                while known.next_if(|(other, _)| **other > id).is_some() {}
                if let Some((_, labels)) = known.next_if(|(other, _)| **other == id) {
                    visit(id, state, labels);
                }
            }
        }
    }

    /// Returns ids older than `before`, newest first, including tasks stored for other origins.
    pub fn known_before(&self, before: Option<TaskId>, limit: usize) -> Vec<TaskId> {
        let inner = self.read();
        let mut newest = inner.index.page(|_| true, before, limit);
        newest.extend(inner.kept_index.page(|_| true, before, limit));
        newest.sort_unstable_by(|a, b| b.cmp(a));
        newest.truncate(limit);
        newest
    }

    /// Returns the custody records of the running tasks, including those stored for other origins.
    pub(crate) fn running(&self) -> Vec<Arc<CustodyRecord>> {
        let inner = self.read();
        let running = inner.tasks.values().filter(|task| task.summary.state == TaskState::Running);
        running.map(|task| Arc::clone(&task.custody)).collect()
    }

    /// Counts this origin's tasks whose state matches `wanted`.
    pub fn count(&self, wanted: impl Fn(TaskState) -> bool) -> usize {
        self.read().index.count(wanted)
    }

    /// Counts the ended tasks that this node stores as a custodian for other origins.
    pub fn count_ended_copies(&self) -> usize {
        self.read().kept_index.count(TaskState::is_ended)
    }

    /// Returns up to `limit` ended tasks newer than `after`, oldest first.
    pub fn oldest_ended(&self, after: Option<TaskId>, limit: usize) -> Vec<TaskId> {
        let inner = self.read();
        let mut oldest = inner.index.oldest_ended(after, limit);
        oldest.extend(inner.kept_index.oldest_ended(after, limit));
        oldest.sort_unstable();
        oldest.truncate(limit);
        oldest
    }

    /// Deletes ended tasks and their rows, durably. Keeps idempotency keys first used after `keys_before`. Blocking.
    ///
    /// # Errors
    /// On [`TaskRecordsError`], no task was removed.
    pub fn forget(&self, ended: &[TaskEntry], keys_before: Timestamp) -> Result<(), TaskRecordsError> {
        let mut batch = RecordBatch::default();
        for task in ended {
            self.records.remove(&mut batch, (&task.record, &task.custody), keys_before)?;
        }
        self.records.records().write_blocking(batch)?;
        let mut inner = self.write();
        for task in ended {
            let id = task.record.task;
            inner.tasks.remove(&id);
            inner.summaries.remove(&id);
            inner.labels.remove(&id);
            inner.index.remove(id, task.summary.state);
            inner.kept_index.remove(id, task.summary.state);
            inner.kept.remove(&id);
        }
        Ok(())
    }

    /// Submission time of the oldest pending task, in Unix milliseconds.
    pub fn oldest_pending(&self) -> Option<u64> {
        let inner = self.read();
        let mut pending = inner.tasks.values().filter(|t| t.summary.state == TaskState::Pending);
        pending.next().map(|first| pending.map(|t| t.summary.submitted.0).fold(first.summary.submitted.0, u64::min))
    }

    /// Counts this origin's open tasks by state name.
    pub fn open_states(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        let inner = self.read();
        let own = inner.tasks.values().filter(|t| !inner.kept.contains(&t.record.task));
        for task in own.filter(|t| !t.summary.state.is_ended()) {
            *counts.entry(task.summary.state.as_str()).or_default() += 1;
        }
        counts
    }

    /// Returns a task's events with a sequence number above `after`.
    pub fn events(&self, task: TaskId, after: u32, limit: usize) -> Result<Vec<TaskEvent>, TaskRecordsError> {
        let shown = self.read().tasks.get(&task).map(|t| t.summary.events);
        let known = match shown {
            Some(events) => Some(events),
            None => self.records.summary(task)?.map(|summary| summary.events),
        };
        let events = self.records.events(task, after, limit)?;
        // Hide events that are readable but not yet durable, and events that no longer count.
        Ok(events.into_iter().filter(|e| known.is_none_or(|k| e.seq <= k)).collect())
    }

    /// Decisions of a task, newest first.
    pub fn decisions(&self, task: TaskId, limit: usize) -> Result<Vec<Decision>, TaskRecordsError> {
        self.records.decisions(task, limit)
    }

    /// Returns events of all tasks after `index`. Returns `None` if some were evicted, or if this node never issued
    /// that index (it came from another node, or the clock was set back).
    pub fn events_from(&self, index: u64, limit: usize) -> Option<Vec<(u64, Arc<TaskEvent>)>> {
        let inner = self.read();
        let first = inner.events.front().map_or(inner.next_index, |(index, _)| *index);
        if index != 0 && (index >= inner.next_index || index + 1 < first) {
            return None;
        }
        let skip = (index + 1).saturating_sub(first) as usize;
        Some(inner.events.iter().skip(skip).take(limit).cloned().collect())
    }

    /// The index of the newest event.
    pub fn last_index(&self) -> u64 {
        self.read().next_index.saturating_sub(1)
    }

    /// Subscribes to new events of all tasks.
    pub fn watch(&self) -> broadcast::Receiver<(u64, Arc<TaskEvent>)> {
        self.watchers.subscribe()
    }
}
