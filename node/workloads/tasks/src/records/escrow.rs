//! Copies the tasks that have no other custodian into a table that other members keep in escrow.
//!
//! Those are replicas of services, and all tasks in a federation of two. Without a copy, a restore would lose the owners
//! of new ones, and run again those that have ended since the backup.

use super::recovery::{Merged, STAGED};
use super::rows::{CUSTODY, EVENTS, OPEN, TOMBSTONES};
use super::{TaskRecords, TaskRecordsError};
use crate::negotiation::TaskReadModel;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::recovery::{TaskCopy, UNVERIFIED_OWNER};
use consensus_core::negotiation::{TaskRecord, TaskState};
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use node_membership::known::KnownMembers;
use node_storage::{Table, tables};
use node_telemetry::spawn::spawn_blocking;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const ESCROWED: Table<TaskId, TaskCopy> = Table::versioned::<2>(tables::ESCROWED_TASKS).skipping_damaged();

/// The limits of the table. Running tasks come first, then those whose results are kept, and then those that have
/// existed the longest.
const TASKS_MAX: usize = 1_000;
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Tasks that have ended leave the rest to new ones.
const ENDED_MAX: usize = 250;
const EVENTS_MAX: u32 = 16;
/// The pause after a round, and how it grows with each task that the round has read.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_TASK: Duration = Duration::from_millis(5);

impl TaskReadModel {
    /// Keeps the copies current. It never returns.
    pub async fn keep_escrowed(self: Arc<Self>, me: MemberId, members: KnownMembers) {
        let watch = CUSTODY.watch(&self.records().records);
        let mut joins = members.changes();
        let mut seen = BTreeSet::new();
        loop {
            while members.load().len() < 2 {
                let _ = joins.changed().await;
            }

            // A short task is submitted and ends between two rounds, so no round finds it open.
            let newest = BTreeSet::from_iter(self.ids_before(|_| true, None, ENDED_MAX));
            let unseen = &newest - &seen;

            let this = self.clone();
            let read = match spawn_blocking(move || this.update_escrowed(me, unseen)).await {
                Ok(Ok(count)) => {
                    seen = newest;
                    count
                }
                failure => {
                    tracing::warn!(?failure, "failed to copy tasks for the escrow; will retry");
                    TASKS_MAX
                }
            };
            tokio::time::sleep(PAUSE + PAUSE_PER_TASK * read as u32).await;
            watch.changed().await;
        }
    }

    /// Returns how many tasks it has read. Blocking.
    fn update_escrowed(&self, me: MemberId, unseen: BTreeSet<TaskId>) -> Result<usize, TaskRecordsError> {
        let tasks = self.records();
        let mut stored: BTreeMap<TaskId, TaskCopy> = ESCROWED.rows(&tasks.records).collect::<Result<_, _>>()?;

        let mut ids: BTreeSet<TaskId> = OPEN.rows(&tasks.records).keys().take(TASKS_MAX).collect::<Result<_, _>>()?;
        ids.extend(self.ids_before(|state| state == TaskState::Running, None, TASKS_MAX));
        ids.extend(stored.keys());
        ids.extend(unseen);

        // An old task is in a backup, so the newest matter most.
        let kept: BTreeSet<TaskId> = tasks.marked_as_kept()?.into_iter().rev().take(ENDED_MAX).collect();
        ids.extend(&kept);

        let mut copies = Vec::new();
        for id in &ids {
            if tasks.custody(*id)?.is_some_and(|custody| custody.origin == me && custody.seats().eq([me])) {
                copies.extend(tasks.copy_of(*id)?.filter(|copy| copy.record.principal != UNVERIFIED_OWNER));
            }
        }

        let mut batch = RecordBatch::default();
        for mut copy in select(copies, &kept) {
            let id = copy.record.task;
            if stored.remove(&id).is_none_or(|old| old.custody != copy.custody) {
                copy.events = tasks.events(id, copy.custody.events.saturating_sub(EVENTS_MAX), EVENTS_MAX as usize)?;
                ESCROWED.put(&mut batch, &id, &copy);
            }
        }
        for id in stored.keys() {
            ESCROWED.delete(&mut batch, id);
        }

        if !batch.is_empty() {
            tasks.records.write_unsynced(batch)?;
        }
        Ok(ids.len())
    }
}

/// The copies that fit the table.
fn select(mut copies: Vec<TaskCopy>, kept: &BTreeSet<TaskId>) -> Vec<TaskCopy> {
    let now = node_api::time::now();
    copies.sort_by_key(|copy| {
        let until = copy.custody.end.as_ref().map_or(now, |end| end.at);
        let age = until.0.saturating_sub(copy.record.submitted.0);
        (copy.custody.state != TaskState::Running, !kept.contains(&copy.record.task), Reverse(age))
    });

    let mut ended = 0;
    let mut bytes = 0;
    copies.retain(|copy| {
        ended += usize::from(copy.custody.closed);
        bytes += copy.record.document.len();
        bytes <= DOCUMENT_BYTES_MAX && (!copy.custody.closed || ended <= ENDED_MAX)
    });
    copies.truncate(TASKS_MAX);
    copies
}

/// What an open task becomes when its copy returns. If the escrow is late, `known` has been written since the restore, and
/// would outrank the copy. The task then gains its owner, its cancellation and, unless it runs again already, its end.
fn reconcile(escrowed: TaskCopy, mut known: CustodyRecord) -> TaskCopy {
    let theirs = &escrowed.custody;
    if known.fence <= theirs.fence && known.version() < theirs.version() {
        return escrowed;
    }

    let is_bound_again = known.runs > theirs.runs || known.binding.as_ref().is_some_and(|it| it.fence > theirs.fence);
    if theirs.end.is_some() && !is_bound_again {
        let CustodyRecord { promised, written, revision, .. } = known;
        let custody = CustodyRecord { promised, written, revision: revision + 1, ..escrowed.custody };
        return TaskCopy { custody, ..escrowed };
    }

    if known.cancel.is_none() && known.end.is_none() && theirs.cancel.is_some() {
        known.cancel.clone_from(&theirs.cancel);
        known.revision += 1;
    }
    TaskCopy::new(escrowed.record, known)
}

impl TaskRecords {
    /// Adds the copy of an ended task to `batch` if it has no other custodian, so that it reaches the escrow with that write.
    pub(crate) fn put_escrowed(
        &self,
        batch: &mut RecordBatch,
        me: MemberId,
        id: TaskId,
    ) -> Result<(), TaskRecordsError> {
        let Some(mut copy) = self.copy_of(id)? else { return Ok(()) };
        if copy.custody.closed && copy.custody.seats().eq([me]) && copy.record.principal != UNVERIFIED_OWNER {
            copy.events = self.events(id, copy.custody.events.saturating_sub(EVENTS_MAX), EVENTS_MAX as usize)?;
            ESCROWED.put(batch, &id, &copy);
        }
        Ok(())
    }

    /// Updates a task's copy at once, if it has one, so that the response to its cancellation can wait for the escrow.
    pub(crate) fn refresh_escrowed(&self, id: TaskId) -> Result<(), TaskRecordsError> {
        if !ESCROWED.contains(&self.records, &id)? {
            return Ok(());
        }
        let Some(mut copy) = self.copy_of(id)? else { return Ok(()) };
        copy.events = self.events(id, copy.custody.events.saturating_sub(EVENTS_MAX), EVENTS_MAX as usize)?;

        let mut batch = RecordBatch::default();
        ESCROWED.put(&mut batch, &id, &copy);
        Ok(self.records.write_unsynced(batch)?)
    }

    /// The open tasks of `me` that have an owner, and no other custodian. Blocking.
    pub(crate) fn open_without_custodians(&self, me: MemberId) -> Result<Vec<TaskRecord>, TaskRecordsError> {
        let mut tasks = Vec::new();
        for id in OPEN.rows(&self.records).keys() {
            let Some(TaskCopy { record, custody, .. }) = self.copy_of(id?)? else { continue };
            if custody.origin == me && custody.seats().eq([me]) && record.principal != UNVERIFIED_OWNER {
                tasks.push(record);
            }
        }
        Ok(tasks)
    }

    /// Merges the copies that have returned from the escrow. The negotiator must not be running. Blocking.
    pub fn merge_escrowed(&self, me: MemberId) -> Result<Merged, TaskRecordsError> {
        let mut batch = RecordBatch::default();
        for row in ESCROWED.rows(&self.records) {
            let (task, mut copy) = row?;
            if TOMBSTONES.contains(&self.records, &task)? {
                continue;
            }

            if let Some(known) = self.custody(task)?.filter(|known| !known.closed) {
                copy = reconcile(copy, known);
                EVENTS.rows(&self.records).within(&task).after(&(task, copy.custody.events)).delete(&mut batch)?;
            }
            STAGED.put(&mut batch, &(task, me), &copy);
        }

        self.records.commit_blocking(batch)?;
        self.merge_copies(me)
    }
}

node_storage::stored_tables!(json: ESCROWED);
