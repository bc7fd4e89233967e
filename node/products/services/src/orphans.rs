//! Compares the services with what exists after a start: ends replicas that no service has, and watches for lost inputs.
//!
//! Such a replica is not adopted, because its version may be one that the service has lost too.

use crate::driver::USER;
use crate::service::{Entry, KEY_PREFIX, Services};
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::TaskRecord;
use consensus_core::negotiation::recovery::UNVERIFIED_OWNER;
use node_api::problem::ApiError;
use node_storage::gate::{self, Action};

/// A task that was recovered from its provider has lost its key.
fn may_be_replica(task: &TaskRecord) -> bool {
    task.principal == UNVERIFIED_OWNER || task.idempotency_key.as_ref().is_some_and(|key| key.starts_with(KEY_PREFIX))
}

impl Entry {
    fn has_replica(&self, task: &TaskRecord) -> bool {
        self.controller.state().replicas.iter().any(|(number, replica)| match replica.task {
            Some(id) => id == task.task,
            None => task.idempotency_key == Some(self.idempotency_key(*number)),
        })
    }
}

impl Services {
    pub(crate) async fn end_orphans(self) -> Result<(), ApiError> {
        for (task, _) in self.tasks.own_tasks(None, may_be_replica).await? {
            let is_known = self.all.lock().await.values().any(|entry| entry.has_replica(&task));
            if !is_known && matches!(self.tasks.task_kind(task.task), Some(TaskKind::Replica { .. })) {
                gate::wait(Action::RemoveOrphans).await;
                tracing::warn!(task_id = %task.task, "cancelling a replica that belongs to no service");
                self.tasks.cancel(USER, task.task).await?;
            }
        }
        Ok(())
    }

    /// Pins the inputs of every version, and notes the versions that lack some.
    pub(crate) async fn renew_pins(&self, entry: &mut Entry) {
        entry.without_inputs.clear();
        for (number, template) in &entry.templates {
            let Ok(document) = template.pinned_document() else { continue };
            if let Err(error) = self.tasks.pin_template(Some(template.pin), &document).await {
                entry.without_inputs.insert(*number, error.to_string());
            }
        }
    }

    /// Inputs may return from a replica's provider, or be uploaded again.
    pub(crate) async fn check_inputs(self) {
        for entry in self.all.lock().await.values_mut() {
            if !entry.without_inputs.is_empty() {
                self.renew_pins(entry).await;
            }
        }
    }
}
