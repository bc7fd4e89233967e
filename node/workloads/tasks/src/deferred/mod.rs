//! The table of deferred tasks: arrays, and single tasks that wait for other tasks. They exist only at their origin, and
//! the negotiator does not know them. `service::deferred` accepts them and submits their elements as ordinary tasks.
//!
//! A change and the write of its row happen under one lock. The record store syncs writes in order, so a row is durable
//! before any task that is submitted because of it. Never take this lock while holding the read model's.

mod admissions;
mod budgets;
mod indices;
mod loaded;
mod task;

pub(crate) use admissions::{ADMISSIONS, Amounts, DeferredAdmission};
pub(crate) use budgets::micro_of;
pub use budgets::{ArrayBudget, BudgetedArray};
pub(crate) use task::{DeferredTask, Row};

use crate::negotiation::TaskReadModel;
use crate::negotiation::labels::Labels;
use crate::records::{TaskRecords, TaskRecordsError};
use consensus_core::negotiation::{TaskEvent, TaskState};
use consensus_core::schedule::{Action, Snapshot};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::TaskId;
use loaded::Loaded;
use node_api::access::Owner;
use node_storage::{Table, tables};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, oneshot};

const DEFERRED: Table<TaskId, (Row, Snapshot)> = Table::bincode::<2>(tables::DEFERRED_TASKS);

/// The stored tasks that have not ended. Blocking.
pub(crate) fn open_rows(records: &Records) -> Result<Vec<Row>, StoreError> {
    let mut rows = Vec::new();
    for stored in DEFERRED.rows(records).values() {
        let (row, _) = stored?;
        if row.ended.is_none() {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// Resolves once a change is on disk.
pub(crate) struct Written(oneshot::Receiver<Result<(), StoreError>>);

impl Written {
    pub async fn wait(self) -> Result<(), TaskRecordsError> {
        Ok(self.0.await.unwrap_or(Err(StoreError::Stopped))?)
    }
}

struct Inner {
    tasks: Loaded,
    open: BTreeSet<TaskId>,
    /// For each unmet dependency, the tasks that wait for it.
    waiters: BTreeMap<TaskId, BTreeSet<TaskId>>,
    /// Tasks whose schedule may have actions.
    changed: BTreeSet<TaskId>,
    /// Tasks of which more elements have ended than their rows show.
    unstored: BTreeSet<TaskId>,
    /// Events that watchers have not received.
    events: Vec<TaskEvent>,
    /// What is left of each array's budget, in millionths.
    funds: BTreeMap<TaskId, u64>,
    /// The budgets of the arrays that have waiting elements, at the current prices.
    repriced: BTreeMap<TaskId, ArrayBudget>,
}

/// A set of task ids, as sorted inclusive ranges that do not overlap.
#[derive(Debug, Default)]
pub(crate) struct IdRanges(Vec<(TaskId, TaskId)>);

impl IdRanges {
    pub fn contains(&self, id: TaskId) -> bool {
        let after = self.0.partition_point(|(first, _)| *first <= id);
        after > 0 && id <= self.0[after - 1].1
    }
}

/// All deferred tasks of this node.
pub(crate) struct DeferredTasks {
    inner: Mutex<Inner>,
    /// Wakes the driver.
    pub has_work: Notify,
}

impl DeferredTasks {
    pub fn new(records: Records) -> Self {
        let inner = Inner {
            tasks: Loaded::new(records),
            open: BTreeSet::new(),
            waiters: BTreeMap::new(),
            changed: BTreeSet::new(),
            unstored: BTreeSet::new(),
            events: Vec::new(),
            funds: BTreeMap::new(),
            repriced: BTreeMap::new(),
        };
        Self { inner: Mutex::new(inner), has_work: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loads the stored rows. Call once, before any task is submitted. Blocking.
    pub fn restore(&self, read_model: &TaskReadModel) -> Result<(), TaskRecordsError> {
        let records = read_model.records();
        DEFERRED.rows(records.records()).values().try_for_each(|stored| {
            // Fail if a task is unreadable, so that it is not mistaken for one that was never created.
            let mut failure = None;
            let state_of = |id| Some(records.summary(id).map_err(|error| failure = Some(error)).ok()??.state);
            let task = DeferredTask::restore(stored?, state_of);
            if let Some(error) = failure {
                return Err(error);
            }
            let (id, inner) = (task.row.id, &mut *self.lock());
            inner.tasks.insert(task);
            inner.watch_dependencies(id);
            self.settle(inner, read_model, id, None, |_| ());
            Ok(())
        })
    }

    /// Adds a task, and writes it together with `batch`.
    pub fn insert(&self, records: &TaskRecords, task: DeferredTask, mut batch: RecordBatch) -> Written {
        let (id, inner) = (task.row.id, &mut *self.lock());
        DEFERRED.put(&mut batch, &id, &task.stored());
        inner.events.extend(task.row.events.iter().cloned());
        inner.tasks.insert(task);
        inner.watch_dependencies(id);
        inner.open.insert(id);
        inner.changed.insert(id);
        self.has_work.notify_one();
        Written(records.records().write(batch))
    }

    /// Applies a change that a restart would find again. The row is written only if the history grows.
    pub fn update(&self, read_model: &TaskReadModel, id: TaskId, change: impl FnOnce(&mut DeferredTask)) {
        self.settle(&mut self.lock(), read_model, id, None, change);
    }

    /// Applies a change and writes the row. Returns `None` if there is no such task.
    pub fn write<T>(
        &self,
        read_model: &TaskReadModel,
        id: TaskId,
        change: impl FnOnce(&mut DeferredTask) -> T,
    ) -> Option<(T, Written)> {
        let (done, written) = oneshot::channel();
        let inner = &mut *self.lock();
        let result = self.settle(inner, read_model, id, Some(done), change)?;
        inner.watch_dependencies(id);
        Some((result, Written(written)))
    }

    /// Writes the rows of the arrays whose elements have ended since their last write. A restart finds those ends in the
    /// elements' tasks, but after a restore the row may be all that is left of them.
    pub fn store_progress(&self, read_model: &TaskReadModel) {
        let unstored = std::mem::take(&mut self.lock().unstored);
        for id in unstored {
            self.write(read_model, id, |_| ());
        }
    }

    fn settle<T>(
        &self,
        inner: &mut Inner,
        read_model: &TaskReadModel,
        id: TaskId,
        done: Option<oneshot::Sender<Result<(), StoreError>>>,
        change: impl FnOnce(&mut DeferredTask) -> T,
    ) -> Option<T> {
        let task = inner.tasks.load(id)?;
        let seq = task.last_seq();
        let ended = task.schedule.ended();
        let result = change(task);
        task.record_progress(read_model);
        task.schedule.compact();
        inner.events.extend(task.row.events.iter().filter(|event| event.seq > seq).cloned());
        // A released task needs its row only until a pending cancellation has reached it.
        let is_over = task.is_released() && (!task.schedule.is_cancelled() || task.schedule.state().is_ended());
        let mut batch = RecordBatch::default();
        if is_over {
            DEFERRED.delete(&mut batch, &id);
            ADMISSIONS.delete(&mut batch, &id);
        } else if done.is_some() || task.last_seq() != seq {
            DEFERRED.put(&mut batch, &id, &task.stored());
            inner.unstored.remove(&id);
        } else if task.schedule.ended() != ended {
            inner.unstored.insert(id);
        }
        if is_over || task.row.ended.is_some() {
            inner.open.remove(&id);
        } else {
            inner.open.insert(id);
            inner.changed.insert(id);
        }
        if is_over {
            inner.tasks.remove(id);
        } else {
            inner.tasks.note_change(id);
        }
        if !batch.is_empty() {
            read_model.records().records().write_then(batch, move |result| match (done, result) {
                (Some(done), result) => drop(done.send(result)),
                (None, Err(error)) => tracing::error!(task_id = %id, %error, "failed to write a deferred task"),
                (None, Ok(())) => {}
            });
        }
        self.has_work.notify_one();
        Some(result)
    }

    /// Reads a task, unless it has become an ordinary one.
    pub fn read<T>(&self, id: TaskId, read: impl FnOnce(&DeferredTask) -> T) -> Option<T> {
        self.lock().tasks.load(id).map(|task| &*task).filter(|task| !task.is_released()).map(read)
    }

    /// Whether `id` is a deferred task.
    pub fn contains(&self, id: TaskId) -> bool {
        self.state(id).is_some()
    }

    /// Reads the task of which `id` is an element, with the element's position.
    pub fn read_parent<T>(&self, id: TaskId, read: impl FnOnce(&DeferredTask, u32) -> T) -> Option<T> {
        let tasks = &mut self.lock().tasks;
        let (&parent, _) = tasks.outlines.range(..=id).next_back().filter(|(_, outline)| id <= outline.last_element)?;
        let task = &*tasks.load(parent)?;
        task.position_of(id).map(|position| read(task, position))
    }

    /// The end of the deferred task that `id` is or belongs to, if there is such a task.
    pub fn end_of_parent(&self, id: TaskId) -> Option<Option<consensus_base::time::Timestamp>> {
        let inner = self.lock();
        let (_, outline) = inner.tasks.outlines.range(..=id).next_back()?;
        (id <= outline.last_element).then_some(outline.ended)
    }

    /// Visits the tasks that have not become ordinary ones, newest first. `visit` runs under the lock.
    pub fn each(&self, mut visit: impl FnMut(TaskId, TaskState, &Labels)) {
        for (id, outline) in self.lock().tasks.outlines.iter().rev().filter(|(_, outline)| !outline.is_released) {
            visit(*id, outline.state, &outline.labels);
        }
    }

    /// Like [`Self::each`], for those that have not ended.
    pub fn each_open(&self, visit: impl FnMut(&DeferredTask)) {
        self.lock().open_tasks().rev().filter(|task| !task.is_released()).for_each(visit);
    }

    /// Whether there are no deferred tasks.
    pub fn is_empty(&self) -> bool {
        self.lock().tasks.outlines.is_empty()
    }

    /// Whether any has not ended.
    pub fn has_open(&self) -> bool {
        !self.lock().open.is_empty()
    }

    /// The number of tasks that have not ended: in all, and in `project`.
    pub fn count_open(&self, project: &str) -> (usize, usize) {
        let inner = self.lock();
        let open = inner.open_tasks();
        (inner.open.len(), open.filter(|task| Owner::parse(&task.row.principal).project == project).count())
    }

    /// The ids of all arrays' elements.
    pub fn elements(&self) -> IdRanges {
        let inner = self.lock();
        let arrays = inner.tasks.outlines.iter().filter(|(_, outline)| outline.is_array);
        let first = |id: TaskId| TaskId((u128::from_be_bytes(id.0) + 1).to_be_bytes());
        IdRanges(arrays.map(|(id, outline)| (first(*id), outline.last_element)).collect())
    }

    /// Takes the new events, and the actions of all schedules.
    pub fn take_work(&self) -> (Vec<TaskEvent>, Vec<(TaskId, Action)>) {
        let (inner, mut actions) = (&mut *self.lock(), Vec::new());
        for id in std::mem::take(&mut inner.changed) {
            let Some(task) = inner.tasks.load(id) else { continue };
            actions.extend(std::iter::from_fn(|| task.schedule.poll_action()).map(|action| (id, action)));
        }
        (std::mem::take(&mut inner.events), actions)
    }

    /// Whether a task waits for `dependency`.
    pub fn is_awaited(&self, dependency: TaskId) -> bool {
        self.lock().waiters.contains_key(&dependency)
    }

    /// Takes the tasks that wait for `dependency`.
    pub fn take_waiters(&self, dependency: TaskId) -> BTreeSet<TaskId> {
        self.lock().waiters.remove(&dependency).unwrap_or_default()
    }

    /// Lets every schedule repeat what failed, and returns the tasks that they depend on: unmet dependencies, and
    /// elements in progress.
    pub fn resume(&self) -> Vec<TaskId> {
        let Inner { tasks, open, waiters, changed, .. } = &mut *self.lock();
        let mut watched: Vec<TaskId> = waiters.keys().copied().collect();
        for id in open.iter() {
            let Some(task) = tasks.load(*id) else { continue };
            task.schedule.resume();
            changed.insert(*id);
            watched.extend(task.schedule.live().map(|position| task.element_id(position)));
        }
        watched
    }

    /// The tasks that retention must keep because of the deferred tasks that are open, or that ended after `since_ms`:
    /// those tasks, their elements, and the dependencies whose outputs they may still need.
    pub fn needed(&self, since_ms: u64) -> IdRanges {
        let inner = self.lock();
        let mut ranges = BTreeSet::new();
        let range = |id| inner.tasks.range(id);
        for (id, outline) in inner.tasks.outlines.iter().filter(|(_, it)| it.ended.is_none_or(|at| at.0 > since_ms)) {
            ranges.insert(range(*id));
            let Some(task) = inner.tasks.open(*id) else {
                ranges.extend(outline.sources.iter().copied().map(range));
                continue;
            };
            ranges.extend(task.unread_sources().map(range));
            if !task.schedule.snapshot().is_prepared {
                ranges.extend(task.row.after.iter().copied().map(range));
            }
        }
        // A dependency may be an element of a listed array.
        let mut end = None;
        ranges.retain(|(_, last)| end < Some(*last) && end.replace(*last) < Some(*last));
        IdRanges(ranges.into_iter().collect())
    }

    /// The id and name of an open task that has yet to take the outputs of `id`, its elements or its array.
    pub fn reader_of(&self, id: TaskId) -> Option<(TaskId, String)> {
        let inner = self.lock();
        let overlaps = |source: TaskId| source <= inner.tasks.range(id).1 && id <= inner.tasks.range(source).1;
        let mut open = inner.open_tasks();
        open.find(|task| task.unread_sources().any(overlaps)).map(|task| (task.row.id, task.row.name.clone()))
    }

    /// The first and the last id of a deferred task and its elements.
    pub fn id_range(&self, id: TaskId) -> Option<(TaskId, TaskId)> {
        self.contains(id).then(|| self.lock().tasks.range(id))
    }

    /// The tasks that ended at or before `before_ms`, and the oldest ended ones beyond `ended_max`.
    pub fn due_for_removal(&self, before_ms: u64, ended_max: usize) -> Vec<TaskId> {
        let needed = self.needed(u64::MAX);
        let inner = self.lock();
        let excess = (inner.tasks.outlines.len() - inner.open.len()).saturating_sub(ended_max);
        let ended = inner.tasks.outlines.iter().filter_map(|(id, outline)| Some((*id, outline.ended?)));
        let expired =
            ended.enumerate().filter(|(rank, (id, at))| (*rank < excess || at.0 <= before_ms) && !needed.contains(*id));
        expired.map(|(_, (id, _))| id).collect()
    }

    /// Removes ended tasks. A removal that a crash undoes is due again.
    pub fn forget(&self, records: &TaskRecords, ids: &[TaskId]) {
        let inner = &mut *self.lock();
        let mut batch = RecordBatch::default();
        for id in ids {
            inner.tasks.remove(*id);
            DEFERRED.delete(&mut batch, id);
            ADMISSIONS.delete(&mut batch, id);
            crate::places::DEFERRED_RESTRICTIONS.delete(&mut batch, id);
            crate::places::forget_lifting(records.records(), &mut batch, *id);
        }
        drop(records.records().commit(batch));
    }

    /// The state of a deferred task.
    pub fn state(&self, id: TaskId) -> Option<TaskState> {
        self.lock().tasks.outlines.get(&id).filter(|outline| !outline.is_released).map(|outline| outline.state)
    }
}

impl Inner {
    fn open_tasks(&self) -> impl DoubleEndedIterator<Item = &DeferredTask> {
        self.open.iter().filter_map(|id| self.tasks.open(*id))
    }

    fn watch_dependencies(&mut self, id: TaskId) {
        let Some(task) = self.tasks.open(id) else { return };
        for dependency in &task.schedule.snapshot().after {
            self.waiters.entry(*dependency).or_default().insert(id);
        }
    }
}

node_storage::stored_tables!(binary: DEFERRED);
