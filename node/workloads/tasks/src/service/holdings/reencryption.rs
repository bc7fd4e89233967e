//! Replaces the readable copies of tasks that release 0.5.0 or an earlier one left with custodians.
//!
//! Once such a task has ended, its custodian asks the origin for the encrypted record. It replaces its own with that and
//! deletes the plain files, and the repair loop fetches their bundles. An open task stays as it is, because its runs have no key.

use crate::checkpoints::CheckpointRecord;
use crate::copies::{RepairError, Subject};
use crate::run_peers::not_bound;
use crate::service::TaskService;
use consensus_core::negotiation::recovery::TaskCopy;
use consensus_core::privacy::Privacy;
use cpi::ids::{MemberId, TaskId};
use futures::StreamExt as _;
use node_artifacts::PinOwner;
use node_mesh::Endpoint;
use node_storage::gate::{self, Action};
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// From a custodian to the origin. There is no response while the origin lacks files that the custodian may have.
const ENCRYPTED_COPY: Endpoint<TaskId, Option<EncryptedCopy>> =
    Endpoint::new("tasks.encrypted_copy").bytes_max(1 << 10, 2 << 20);
const EVENTS_MAX: u32 = 128;
const TASKS_AT_ONCE: usize = 4;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
struct EncryptedCopy {
    task: TaskCopy,
    /// It names the latest checkpoint, and stores none.
    checkpoints: CheckpointRecord,
}

impl TaskService {
    /// Serves the origin's side, and returns the custodian's, which ends when no readable copy is left.
    pub(super) fn replace_readable_copies(self: Arc<Self>) -> impl Future<Output = ()> {
        self.parts.mesh.serve(ENCRYPTED_COPY, Arc::clone(&self), |this, from, task| async move {
            this.encrypted_copy(from, task).await.map_err(|error| error.to_string())
        });

        async move {
            let this = Arc::clone(&self);
            let mut left = spawn_blocking(move || this.readable_copies()).await.unwrap_or_default();
            let mut pause = PAUSE_MIN;

            while !left.is_empty() {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);

                let attempts: Vec<_> = left.into_iter().map(|task| Arc::clone(&self).unless_replaced(task)).collect();
                let attempts = futures::stream::iter(attempts).buffer_unordered(TASKS_AT_ONCE);
                left = attempts.collect::<Vec<_>>().await.into_iter().flatten().collect();
            }
        }
    }

    /// Blocking.
    fn readable_copies(&self) -> Vec<TaskId> {
        let tasks = self.read_model();
        let is_readable = |id| {
            tasks.records().task(id).ok().flatten().is_some_and(|record| record.admission.privacy == Privacy::Readable)
        };

        let mut ids = tasks.known_before(None, usize::MAX);
        ids.retain(|id| tasks.is_kept(*id) && is_readable(*id));
        ids
    }

    async fn unless_replaced(self: Arc<Self>, task: TaskId) -> Option<TaskId> {
        let is_replaced = self.replace_copy(task).await.unwrap_or_else(|error| {
            tracing::debug!(task_id = %task, %error, "failed to replace a readable copy of a task; will retry");
            false
        });
        (!is_replaced).then_some(task)
    }

    /// Returns whether no readable copy is left.
    async fn replace_copy(self: Arc<Self>, id: TaskId) -> Result<bool, RepairError> {
        let Some(task) = self.read_model().task(id)? else { return Ok(true) };
        let origin = task.custody.origin;
        if origin == self.parts.mesh.me() {
            return Ok(true);
        }
        if !task.custody.closed || !self.parts.mesh.is_connected(origin) || !gate::allows(Action::DeleteChunks) {
            return Ok(false);
        }

        let response = self.parts.mesh.call(ENCRYPTED_COPY, origin, &id).await.map_err(io::Error::other)?;
        let is_same_task = |copy: &EncryptedCopy| {
            let TaskCopy { record, custody, events, .. } = &copy.task;
            let is_outline = record.task == id && record.admission.privacy.is_outline();
            is_outline
                && (custody.task, custody.origin, custody.closed) == (id, origin, true)
                && events.iter().all(|it| it.task == id)
        };
        let Some(copy) = response.filter(is_same_task) else { return Ok(false) };

        // The files go first, so that a crash cannot leave them under an encrypted record.
        let this = Arc::clone(&self);
        let replace = move || -> Result<(), RepairError> {
            let store = this.parts.store.purging();
            store.artifacts_of(id).iter().try_for_each(|digest| store.release(PinOwner::Task(id), digest))?;
            Ok(this.read_model().replace_ended(copy.task)?)
        };
        spawn_blocking(replace).await??;

        self.read_model().records().put_checkpoints(id, &copy.checkpoints).await?;
        self.read_model().repairs().request(Subject::Task(id));
        tracing::info!(task_id = %id, "replaced the readable copy of a task");
        Ok(true)
    }

    /// Serves [`ENCRYPTED_COPY`].
    async fn encrypted_copy(self: Arc<Self>, from: MemberId, id: TaskId) -> Result<Option<EncryptedCopy>, RepairError> {
        let tasks = self.read_model();
        let task =
            tasks.task(id)?.filter(|task| !tasks.is_kept(id) && task.custody.closed && task.custody.is_seated(from));
        let task = task.ok_or_else(|| io::Error::other(not_bound()))?;
        if !self.bring_home(&task, from).await?.is_empty() {
            return Ok(None);
        }

        let mut copy = TaskCopy::new((*task.record).clone(), (*task.custody).clone());
        if copy.record.admission.privacy == Privacy::Readable {
            copy.record.admission.privacy = Privacy::Private;
            tasks.replace_record(copy.record.clone()).await?;
        }

        copy.events = tasks.events(id, task.custody.events.saturating_sub(EVENTS_MAX), EVENTS_MAX as usize)?;
        tasks.encrypt_copy(&mut copy);

        let mut checkpoints = CheckpointRecord { stored: None, is_shared: false, ..tasks.records().checkpoints(id)? };
        if let Some(key) = tasks.key_for(from, id) {
            checkpoints
                .checkpoints_mut()
                .for_each(|checkpoint| checkpoint.digest = key.encrypted_name(&checkpoint.digest));
        }
        Ok(Some(EncryptedCopy { task: copy, checkpoints }))
    }
}

#[cfg(test)]
golden::calls!(ENCRYPTED_COPY);
