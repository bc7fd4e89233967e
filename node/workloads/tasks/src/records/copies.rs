//! What this node stores about the copies of tasks' files.

use super::{TaskRecords, TaskRecordsError};
use crate::checkpoints::RunStarts;
use crate::negotiation::copies::{has_report, outputs_of};
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::Attempt;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use node_api::time::now_ms;
use node_runs::custodians::Checkpoint;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(crate) const COPIES: Table<TaskId, CopyState> = Table::versioned::<1>(tables::TASK_COPIES).under(b"c");
/// Until when an owner keeps the results of a task or array, in Unix ms.
pub(crate) const KEPT_UNTIL: Table<TaskId, u64> = Table::versioned::<1>(tables::TASK_COPIES).under(b"k");
/// When all files of a task that had results expired at this node, in Unix ms.
pub(crate) const EXPIRED: Table<TaskId, u64> = Table::versioned::<1>(tables::TASK_COPIES).under(b"e");
/// Since when [`EXPIRED`] is complete, in Unix ms.
pub(crate) const EXPIRY_BY_RECEIPTS: Table<(), u64> = Table::versioned::<1>(tables::TASK_COPIES).under(b"E");
pub(crate) const RUN_SAVES: Table<(TaskId, Fence), RunSaves> = Table::versioned::<1>(tables::TASK_COPIES).under(b"r");
pub(crate) const SCRUB: Table<(), ScrubState> =
    Table::versioned::<1>(tables::TASK_COPIES).under(b"s").skipping_damaged();

/// What a custodian knows about the copies of one task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CopyState {
    /// The newest checkpoint in a provider's store.
    pub newest: Option<Checkpoint>,
    /// The longest time between two consecutive values of `newest` from one run, in ms.
    pub longest_gap_ms: Option<u64>,
    /// The newest that has left its provider's region, and the region that got it.
    pub copied: Option<(Checkpoint, MemberId)>,
    /// The last one of a run that ended before it was copied.
    pub handed_over: Option<Checkpoint>,
    /// The latest checkpoint, if a run has had to start without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Checkpoint>,
    /// The one that this run restored in its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<Checkpoint>,
    /// The checkpoints that the latest runs began with.
    pub starts: RunStarts,
    /// The bytes of checkpoints and of second copies of results that this region has received.
    pub received_bytes: u64,
    /// At the origin: a run, and how many of those bytes it may charge as egress.
    pub charged: Option<(Fence, u64)>,
    /// Whether this region has made a second copy of the large results.
    pub has_made_spare: bool,
    /// The same for the large inputs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_copied_inputs: bool,
    /// At the origin: the time of expiry that the owner was warned of, in Unix ms.
    pub warned_of_ms: Option<u64>,
    /// At the origin of a closed task: whether no provider has files any more that its runs left behind.
    pub has_collected_left_behind: bool,
}

/// The checkpoints that a provider stores for one run. Often all three are the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RunSaves {
    pub newest: Option<Checkpoint>,
    /// How often the run had saved files other than logs by then, if its backend reports that.
    pub work_saves: Option<u64>,
    /// The one that is being offered to the custodians.
    pub offered: Option<Checkpoint>,
    /// The latest that a majority of them has recorded.
    pub saved: Option<Checkpoint>,
    /// Whether they may have recorded one that no other region stores.
    pub is_only_copy: bool,
    /// Whether the run went back behind the task's latest checkpoint, which only new work may replace.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_fallen_back: bool,
    /// The bytes that billing has been told to charge.
    pub charged_bytes: u64,
}

impl RunSaves {
    pub fn digests(&self) -> BTreeSet<ContentDigest> {
        [self.newest, self.offered, self.saved].into_iter().flatten().map(|checkpoint| checkpoint.digest).collect()
    }
}

/// The progress of the verification of all stored files.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScrubState {
    /// During a pass: the artifacts up to this one are verified.
    pub verified_through: Option<ContentDigest>,
    /// When the last complete pass ended, in Unix ms.
    pub ended_ms: Option<u64>,
}

impl TaskRecords {
    pub(crate) fn copy_state(&self, task: TaskId) -> Result<CopyState, TaskRecordsError> {
        Ok(COPIES.get(&self.records, &task)?.unwrap_or_default())
    }

    pub(crate) fn kept_until_ms(&self, task: TaskId) -> Result<Option<u64>, TaskRecordsError> {
        Ok(KEPT_UNTIL.get(&self.records, &task)?)
    }

    /// The earliest that a task's files expire, if they are normally kept for `results_ms`. `None` before its end.
    pub(crate) fn expiry_ms(&self, custody: &CustodyRecord, results_ms: u64) -> Result<Option<u64>, TaskRecordsError> {
        let Some(end) = &custody.end else { return Ok(None) };
        Ok(self.kept_until_ms(custody.task)?.max(Some(end.at.0.saturating_add(results_ms))))
    }

    pub(crate) fn has_expired(&self, custody: &CustodyRecord, results_ms: u64) -> Result<bool, TaskRecordsError> {
        let is_due = self.expiry_ms(custody, results_ms)?.is_some_and(|expiry_ms| expiry_ms <= now_ms());
        Ok(self.expired_at_ms(custody.task)?.is_some() || (is_due && !self.may_have_results(custody)?))
    }

    pub(crate) fn expired_at_ms(&self, task: TaskId) -> Result<Option<u64>, TaskRecordsError> {
        Ok(EXPIRED.get(&self.records, &task)?)
    }

    /// Whether a task may have files that wait for their download. The others expire by their age alone.
    pub(crate) fn may_have_results(&self, custody: &CustodyRecord) -> Result<bool, TaskRecordsError> {
        Ok(!outputs_of(custody).is_empty()
            || has_report(custody)
            || custody.runs > 1
            || self.checkpoints(custody.task)?.latest.is_some())
    }

    /// Whether `origin` had this task, and has removed it.
    pub(crate) fn was_removed_by(&self, origin: MemberId, task: TaskId) -> Result<bool, TaskRecordsError> {
        Ok(super::rows::TOMBSTONES.get(&self.records, &task)?.is_some_and(|custody| custody.origin == origin))
    }

    /// The origin of a run in this region.
    pub(crate) fn origin_of_run(&self, run: Attempt) -> Result<Option<MemberId>, TaskRecordsError> {
        Ok(self.lease(run)?.map(|lease| lease.origin))
    }

    /// The tasks and arrays whose owners keep their results beyond `now_ms`. Removes the others' rows. Blocking.
    pub(crate) fn kept_by_owners(&self, now_ms: u64) -> Result<BTreeSet<TaskId>, TaskRecordsError> {
        let mut kept = BTreeSet::new();
        let mut batch = RecordBatch::default();
        for row in KEPT_UNTIL.rows(&self.records) {
            let (task, until_ms) = row?;
            if until_ms > now_ms {
                kept.insert(task);
            } else {
                KEPT_UNTIL.delete(&mut batch, &task);
            }
        }

        if !batch.is_empty() {
            self.records.write_blocking(batch)?;
        }
        Ok(kept)
    }
}

node_storage::stored_tables!(json: COPIES, EXPIRED, EXPIRY_BY_RECEIPTS, KEPT_UNTIL, RUN_SAVES, SCRUB);
