//! The progress and result of catching up after a restore. It is stored, so catching up continues after a restart.

use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
use jiff::Timestamp;
use node_storage::restore::Restore;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub(crate) const REPORT: Table<(), RestoreReport> = Table::versioned::<1>(tables::RESTORE_REPORT);

/// What a restored node has recovered from the other members, and what it has not.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub(crate) struct RestoreReport {
    /// When the backup was taken.
    #[schema(value_type = String, format = DateTime)]
    pub backup_at: Timestamp,
    /// Whether no member is awaited any more.
    pub finished: bool,
    /// Whether the objects that are newer than the backup have returned from the escrow.
    #[serde(default)]
    pub objects: ObjectsState,
    /// How many version numbers each dataset and service skips, because they may have been issued since the backup.
    #[serde(default)]
    pub skipped_versions: u32,
    /// Tasks of this region that were added or brought up to date.
    pub tasks: u64,
    /// Leases of runs in this region that were added.
    pub leases: u64,
    /// Up to 1,000 recovered tasks whose owner is unknown. They are in the project `_restored`.
    pub tasks_without_owner: Vec<String>,
    /// Up to 1,000 arrays that neither the backup nor the escrow has. Only the elements that had been created were recovered.
    pub lost_arrays: Vec<LostArray>,
    /// Up to 1,000 arrays with elements that ended after the backup, and whose tasks and results have not returned.
    #[serde(default)]
    pub lost_elements: Vec<LostElements>,
    /// The other members.
    pub members: Vec<RestoreSource>,
}

/// What has become of the objects in escrow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectsState {
    /// A member that may have them has not responded.
    Waiting,
    /// They have returned.
    Recovered,
    /// No member has them, or the restore was to rewind them.
    #[default]
    AsBackedUp,
}

/// An array that is newer than the backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub(crate) struct LostArray {
    /// The id that it had.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The indices of the elements that were recovered as single tasks. The others never run.
    pub recovered: Vec<u64>,
}

/// Elements of an array that have ended, and of which only that is known. They do not run again.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub(crate) struct LostElements {
    /// The array's id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Their indices.
    pub indices: Vec<u32>,
}

/// What was recovered from one member.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub(crate) struct RestoreSource {
    /// The number in its member id.
    pub member: u64,
    /// Its region.
    pub region: String,
    /// How far catching up has come.
    pub state: RestoreState,
    /// The last failure.
    pub error: Option<String>,
    /// Receipts that the backup lacked.
    pub receipts: u64,
    /// Those of them whose task is lost. They are charged to the default project.
    pub receipts_without_task: u64,
    /// Statements that the backup lacked.
    pub statements: u64,
    /// Payments that the backup lacked.
    pub payments: u64,
    /// Tasks and documents that failed verification and were left out.
    pub invalid: u64,
}

/// How far catching up with a member has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RestoreState {
    /// Its tasks have not arrived.
    #[default]
    Waiting,
    /// Its tasks take effect when the node has restarted itself.
    Fetched,
    /// Its receipts, statements and payments have not arrived.
    Billing,
    /// Everything has arrived.
    Recovered,
    /// Only in a stored report of an earlier release: the member could not return anything.
    Unsupported,
    /// It was connected, but kept failing.
    Failed,
}

impl RestoreReport {
    /// Marks restored records as behind. If the backup was taken while catching up, the earlier gap remains.
    pub fn begin(records: &Records, backup_at: Timestamp, objects: ObjectsState) -> Result<(), StoreError> {
        let backup_at =
            REPORT.get(records, &())?.filter(|last| !last.finished).map_or(backup_at, |last| last.backup_at);
        let mut batch = RecordBatch::default();
        REPORT.put(&mut batch, &(), &Self { backup_at, objects, ..Self::default() });

        let backup_at_ms = backup_at.as_millisecond().unsigned_abs();
        Restore { backup_at_ms, restored_at_ms: node_api::time::now_ms(), is_caught_up: false }.put(&mut batch);
        records.commit_blocking(batch)
    }

    /// The members whose state is `last` or an earlier one.
    pub fn up_to(&self, last: RestoreState) -> impl Iterator<Item = MemberId> {
        self.members.iter().filter(move |source| source.state <= last).map(|source| MemberId(source.member))
    }

    /// A member that is not listed may have joined after the backup.
    pub fn state_of(&self, member: MemberId) -> RestoreState {
        let unlisted = if self.finished { RestoreState::Recovered } else { RestoreState::Waiting };
        self.members.iter().find(|source| source.member == member.0).map_or(unlisted, |source| source.state)
    }
}

node_storage::stored_tables!(json: REPORT);
