//! Who submitted each task or ordered each machine, the task's name, and what it is a part of. Like receipts, they outlive the task.

use crate::store::NodeStore;
use consensus_billing::allocation::Subject;
use consensus_billing::receipt::Receipt;
use consensus_core::admission::TaskKind;
use consensus_core::operation::OperationRecord;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_storage::{Table, tables};
use node_tasks::spending::build_paid_by;
use node_tasks::table::TaskGroup;
use serde::{Deserialize, Serialize};

/// By the id of the task, machine or reservation.
const LABELS: Table<TaskId, Labels> = Table::versioned::<1>(tables::RUN_LABELS);

/// More moves than a volume makes.
const MOVES_MAX: usize = 1_000;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Labels {
    pub user: String,
    pub name: Option<String>,
    #[serde(default)]
    pub group: Option<TaskGroup>,
    /// Whether the task builds an environment.
    #[serde(default)]
    pub is_build: bool,
    /// The build that the task has started.
    #[serde(default)]
    pub build: Option<TaskId>,
    /// The id that a volume got when it moved.
    #[serde(default)]
    pub successor: Option<TaskId>,
}

/// `None` if the task is not stored here. Placement reports one that cannot be read.
fn of_task(store: &NodeStore, task: TaskId) -> Option<Labels> {
    #[derive(Deserialize)]
    struct Document {
        name: Option<String>,
    }
    let entry = store.tasks.task(task).ok()??;
    let record = &entry.record;
    let name = serde_json::from_slice(&record.document).ok().and_then(|document: Document| document.name);

    Some(Labels {
        user: Owner::parse(&record.principal).user.to_owned(),
        name,
        group: TaskGroup::of(&store.tasks, &entry),
        is_build: record.admission.kind == TaskKind::Build,
        build: build_paid_by(store.tasks.records(), task, &record.principal, &record.document),
        successor: None,
    })
}

/// Adds the labels of a task to `batch`, if the task is still stored.
pub(crate) fn note_task(store: &NodeStore, task: TaskId, batch: &mut RecordBatch) {
    let Some(mut labels) = of_task(store, task) else { return };

    // Its service, workspace or environment may have been removed since they were first stored.
    if let Ok(Some(earlier)) = LABELS.get(&store.records, &task) {
        labels.group = earlier.group.or(labels.group);
        labels.build = earlier.build.or(labels.build);
    }
    LABELS.put(batch, &task, &labels);
}

/// Stores the user of an operation that creates a machine or reservation.
pub(crate) async fn note_order(records: &Records, operation: &OperationRecord) -> Result<(), StoreError> {
    if LABELS.contains(records, &operation.resource)? {
        return Ok(());
    }
    let labels = Labels { user: Owner::parse(&operation.principal).user.to_owned(), ..Labels::default() };
    LABELS.store(records, &operation.resource, &labels).await
}

pub(crate) async fn note_volume(records: &Records, volume: TaskId, name: &str, user: &str) -> Result<(), StoreError> {
    let labels = Labels { user: user.to_owned(), name: Some(name.to_owned()), ..Labels::default() };
    LABELS.store(records, &volume, &labels).await
}

/// Stores that `volume` goes on under the id `successor`.
pub(crate) async fn note_move(records: &Records, volume: TaskId, successor: TaskId) -> Result<(), StoreError> {
    let labels = Labels { successor: Some(successor), ..LABELS.get(records, &volume)?.unwrap_or_default() };
    LABELS.store(records, &volume, &labels).await
}

/// The id that a volume has after all its moves.
pub(crate) fn last_successor(records: &Records, mut volume: TaskId) -> Result<TaskId, StoreError> {
    for _ in 0..MOVES_MAX {
        let Some(successor) = LABELS.get(records, &volume)?.and_then(|labels| labels.successor) else { break };
        volume = successor;
    }
    Ok(volume)
}

/// Stores who bought a booking, and its name.
pub(crate) async fn note_booking(records: &Records, id: TaskId, user: String, name: &str) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    put_booking(&mut batch, id, user, name);
    records.commit(batch).await
}

/// Like [`note_booking`], as a part of `batch`.
pub(crate) fn put_booking(batch: &mut RecordBatch, id: TaskId, user: String, name: &str) {
    LABELS.put(batch, &id, &Labels { user, name: Some(name.to_owned()), ..Labels::default() });
}

fn id_of(receipt: &Receipt) -> TaskId {
    if Subject::of(receipt.run) == Subject::Task { receipt.run.task } else { TaskId(receipt.terms.lease.0) }
}

/// The labels of a purchase. After a restore, its task may have come back later than its receipt.
pub(crate) fn of_purchase(store: &NodeStore, receipt: &Receipt) -> Result<Option<Labels>, StoreError> {
    Ok(LABELS.get(&store.records, &id_of(receipt))?.or_else(|| of_task(store, receipt.run.task)))
}

/// The labels of a task, machine, volume or reservation.
pub(crate) fn stored(store: &NodeStore, id: TaskId) -> Result<Option<Labels>, StoreError> {
    Ok(LABELS.get(&store.records, &id)?.or_else(|| of_task(store, id)))
}

/// The user whose task, machine or reservation a purchase is for, if that is known. Blocking.
pub fn user_of(records: &Records, receipt: &Receipt) -> Result<Option<String>, StoreError> {
    Ok(LABELS.get(records, &id_of(receipt))?.map(|labels| labels.user))
}

node_storage::stored_tables!(json: LABELS);
