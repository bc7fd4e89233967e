//! The tables of policies and restrictions. An ordinary task's inherited restrictions are a tag on the task.

use super::failed;
use super::volume_use::VolumeUser;
use consensus_store::{RecordBatch, Records};
use cpi::ids::TaskId;
use cpi::reason::Reason;
use node_api::places::{ProjectPolicy, Restrictions};
use node_storage::{Table, tables};

/// By project.
pub(crate) const POLICIES: Table<String, ProjectPolicy> = Table::versioned::<1>(tables::PLACES).under(b"p");
/// By the volume's id.
const VOLUME_RESTRICTIONS: Table<TaskId, Restrictions> = Table::versioned::<1>(tables::PLACES).under(b"v");
/// What remains on the results of a task or an array that was declassified.
pub(crate) const LIFTED: Table<TaskId, Restrictions> = Table::versioned::<1>(tables::PLACES).under(b"l");
/// What an array or a waiting task has inherited, for its elements.
pub(crate) const DEFERRED_RESTRICTIONS: Table<TaskId, Restrictions> =
    Table::versioned::<1>(tables::PLACE_NOTES).under(b"d");
/// The last task that has named each volume.
pub(super) const VOLUME_USERS: Table<TaskId, VolumeUser> = Table::versioned::<1>(tables::PLACE_NOTES).under(b"u");
/// The last two tasks of a workspace, by the id of its home.
pub(super) const VOLUME_STARTS: Table<TaskId, Vec<TaskId>> = Table::versioned::<1>(tables::PLACE_NOTES).under(b"w");

/// What the tasks that have used a volume have passed on to it.
pub fn volume_restrictions(records: &Records, volume: TaskId) -> Result<Restrictions, Reason> {
    Ok(VOLUME_RESTRICTIONS.get(records, &volume).map_err(failed)?.unwrap_or_default())
}

/// Durable on return.
pub async fn set_volume_restrictions(records: &Records, volume: TaskId, new: &Restrictions) -> Result<(), Reason> {
    VOLUME_RESTRICTIONS.write(records, &volume, (!new.is_empty()).then_some(new)).await.map_err(failed)
}

/// Adds the removal of a deleted volume's rows to `batch`.
pub fn forget_volume(batch: &mut RecordBatch, volume: TaskId) {
    VOLUME_RESTRICTIONS.delete(batch, &volume);
    VOLUME_USERS.delete(batch, &volume);
    VOLUME_STARTS.delete(batch, &volume);
}

/// Adds the removal of a task's row to `batch`. Few tasks have one, and each write to the table renews the escrow.
pub(crate) fn forget_lifting(records: &Records, batch: &mut RecordBatch, task: TaskId) {
    if LIFTED.contains(records, &task).unwrap_or(true) {
        LIFTED.delete(batch, &task);
    }
}

node_storage::stored_tables!(json: POLICIES, VOLUME_RESTRICTIONS, LIFTED, DEFERRED_RESTRICTIONS, VOLUME_USERS, VOLUME_STARTS);
