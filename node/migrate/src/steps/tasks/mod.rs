//! Converts tasks, leases, events and decisions from bincode with tags to JSON with named fields.
//!
//! Up to release 0.5.0 these rows could not gain a field. Later facts were numbered *tags* in a row of `ROW_EXTENSIONS`,
//! and some were packed into spare bits or into text. This step joins each row with its tags. `old` has the shapes of
//! that time, and `tags` their numbers.
//!
//! A tag that is unknown or cannot be decoded fails the whole migration, which leaves the old records in place. Tags
//! whose row no longer exists stay where they are, and nothing reads them.

mod old;
mod tags;
#[cfg(test)]
mod tests;

use super::convert_each;
use consensus_base::codec;
use consensus_base::time::Timestamp;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::recovery::TaskCopy;
use consensus_core::negotiation::{Decision, LeaseRecord, TaskEvent, TaskRecord, WaitingGang};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{Fence, MemberId, TaskId};
use node_storage::{Key, Table, tables};
use tags::{Tags, UnconvertibleTag};

type Run = (TaskId, Fence);

const OLD_TASKS: Table<TaskId, old::Task> = Table::bincode::<3>(tables::TASKS);
const OLD_CUSTODY: Table<TaskId, old::Custody> = Table::bincode::<3>(tables::TASK_CUSTODY);
const OLD_TOMBSTONES: Table<TaskId, old::Custody> = Table::bincode::<3>(tables::TASK_TOMBSTONES);
const OLD_EVENTS: Table<(TaskId, u32), old::Event> = Table::bincode::<3>(tables::TASK_EVENTS);
const OLD_DECISIONS: Table<Run, old::Decision> = Table::bincode::<3>(tables::TASK_DECISIONS);
const OLD_LEASES: Table<Run, old::Lease> = Table::bincode::<3>(tables::LEASES);
const OLD_ESCROWED: Table<TaskId, old::Copy> = Table::bincode::<1>(tables::ESCROWED_TASKS);
const OLD_STAGED: Table<(TaskId, MemberId), old::Copy> = Table::bincode::<1>(tables::RECOVERED_TASKS).under(b"copy/");

const TASK_TAGS: Table<TaskId, Tags> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"t");
const LEASE_TAGS: Table<Run, Tags> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"l");
const DECISION_TAGS: Table<Run, Tags> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"d");
const GANG_TAGS: Table<TaskId, Tags> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"k");
/// The key includes the time, because an adopter may reuse an event's number.
const EVENT_TAGS: Table<(TaskId, (u32, Timestamp)), Tags> = Table::bincode::<1>(tables::ROW_EXTENSIONS).under(b"e");

const TASKS: Table<TaskId, TaskRecord> = Table::versioned::<4>(tables::TASKS);
const CUSTODY: Table<TaskId, CustodyRecord> = Table::versioned::<4>(tables::TASK_CUSTODY);
const TOMBSTONES: Table<TaskId, CustodyRecord> = Table::versioned::<4>(tables::TASK_TOMBSTONES);
const EVENTS: Table<(TaskId, u32), TaskEvent> = Table::versioned::<4>(tables::TASK_EVENTS);
const DECISIONS: Table<Run, Decision> = Table::versioned::<4>(tables::TASK_DECISIONS);
const LEASES: Table<Run, LeaseRecord> = Table::versioned::<4>(tables::LEASES);
const WAITING_GANGS: Table<TaskId, WaitingGang> = Table::versioned::<1>(tables::WAITING_GANGS);
const ESCROWED: Table<TaskId, TaskCopy> = Table::versioned::<2>(tables::ESCROWED_TASKS);
const STAGED: Table<(TaskId, MemberId), TaskCopy> = Table::versioned::<2>(tables::RECOVERED_TASKS).under(b"copy/");

/// Both versions, as their stored bytes.
const DEFERRED: Table<TaskId, Vec<u8>> = Table::plain(tables::DEFERRED_TASKS);

/// Why one row was not converted.
enum Failure {
    Store(StoreError),
    Tag(UnconvertibleTag),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl From<UnconvertibleTag> for Failure {
    fn from(error: UnconvertibleTag) -> Self {
        Self::Tag(error)
    }
}

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    // A task and its custody record share one row of tags, which the second pass deletes.
    convert(records, OLD_TASKS, |batch, id, task| {
        let tags = TASK_TAGS.get(records, id)?.unwrap_or_default();
        TASKS.put(batch, id, &task.convert(&tags)?);
        Ok(())
    })?;
    convert(records, OLD_CUSTODY, |batch, id, custody| {
        let tags = take_tags(records, batch, TASK_TAGS, id)?;
        CUSTODY.put(batch, id, &custody.convert(&tags)?);
        Ok(())
    })?;
    convert(records, OLD_TOMBSTONES, |batch, id, custody| {
        TOMBSTONES.put(batch, id, &custody.convert(&Tags::default())?);
        Ok(())
    })?;

    convert(records, OLD_EVENTS, |batch, key, event| {
        let tags = take_tags(records, batch, EVENT_TAGS, &(key.0, (key.1, event.at)))?;
        EVENTS.put(batch, key, &event.convert(&tags)?);
        Ok(())
    })?;
    convert(records, OLD_DECISIONS, |batch, run, decision| {
        take_tags(records, batch, DECISION_TAGS, run)?.expect_only(&[])?;
        DECISIONS.put(batch, run, &decision.convert());
        Ok(())
    })?;

    convert(records, OLD_LEASES, |batch, run, lease| {
        let tags = take_tags(records, batch, LEASE_TAGS, run)?;
        LEASES.put(batch, run, &lease.convert(&tags)?);
        Ok(())
    })?;
    convert(records, GANG_TAGS, |batch, id, tags| {
        tags.expect_only(&[tags::WAITING_GANG])?;
        WAITING_GANGS.set(batch, id, tags.get::<Option<WaitingGang>>(tags::WAITING_GANG)?.flatten().as_ref());
        GANG_TAGS.delete(batch, id);
        Ok(())
    })?;

    convert(records, OLD_ESCROWED, |batch, id, copy| {
        ESCROWED.put(batch, id, &copy.convert()?);
        Ok(())
    })?;
    convert(records, OLD_STAGED, |batch, key, copy| {
        STAGED.put(batch, key, &copy.convert()?);
        Ok(())
    })?;

    convert(records, DEFERRED, |batch, id, stored| {
        let (row, schedule_bytes) = codec::decode_head::<old::Deferred>(1, &stored, stored.len())
            .map_err(|error| DEFERRED.damaged(records, &DEFERRED.key(id), error))?;

        // The schedule follows the row, and keeps its encoding.
        let mut converted = codec::encode(2, &row.convert()?).expect("a row has only plain fields");
        converted.extend_from_slice(&stored[stored.len() - schedule_bytes..]);
        DEFERRED.put(batch, id, &converted);
        Ok(())
    })
}

/// Like [`convert_each`], and fails with the first row that has an unconvertible tag.
fn convert<K: Key, V>(
    records: &Records,
    old: Table<K, V>,
    mut convert_row: impl FnMut(&mut RecordBatch, &K, V) -> Result<(), Failure>,
) -> Result<(), StoreError> {
    let mut first_failure = None;

    convert_each(records, old, |batch, key, row| match convert_row(batch, &key, row) {
        Ok(()) => Ok(()),
        Err(Failure::Store(error)) => Err(error),
        Err(Failure::Tag(error)) => {
            first_failure.get_or_insert_with(|| old.damaged(records, &old.key(&key), &error));
            Err(old.damaged(records, &old.key(&key), &error))
        }
    })?;

    first_failure.map_or(Ok(()), Err)
}

/// Reads the tags of a row, and adds their removal to `batch`.
fn take_tags<K: Key>(
    records: &Records,
    batch: &mut RecordBatch,
    table: Table<K, Tags>,
    key: &K,
) -> Result<Tags, StoreError> {
    let Some(tags) = table.get(records, key)? else { return Ok(Tags::default()) };
    table.delete(batch, key);
    Ok(tags)
}
