//! Compares the workspaces with the open tasks after a start. A task that its workspace does not know would run for days
//! without an idle stop, so the workspace adopts the newest, and all others are cancelled.

use crate::service::{KEY_PREFIX, Key, WORKSPACES, Workspaces, failed, state_of};
use crate::task::{SCRIPT, volume_of};
use consensus_core::negotiation::TaskRecord;
use consensus_core::negotiation::recovery::UNVERIFIED_OWNER;
use cpi::ids::TaskId;
use cpi::task::job::TaskDocument;
use node_api::problem::ApiError;
use node_api::workspaces::WorkspaceState;
use node_storage::gate::{self, Action};

/// Who cancels such tasks, in their histories.
const USER: &str = "workspace-controller";

/// A task that was recovered from its provider has lost its key.
fn may_be_workspace(task: &TaskRecord) -> bool {
    task.principal == UNVERIFIED_OWNER || task.idempotency_key.as_ref().is_some_and(|key| key.starts_with(KEY_PREFIX))
}

/// The id of the home volume, if this is a workspace's task.
fn home_of(task: &TaskDocument) -> Option<TaskId> {
    let home = task.job.lasting_volumes.iter().find(|volume| volume.home && volume.name == volume_of(&task.name))?;
    let sleeps = task.command.iter().any(|script| script.ends_with(SCRIPT));
    home.site.as_ref().filter(|_| sleeps).map(|site| site.id)
}

impl Workspaces {
    pub(crate) async fn adopt_orphans(self) -> Result<(), ApiError> {
        let mut orphans = Vec::new();
        for (task, document) in self.tasks.own_tasks(None, may_be_workspace).await? {
            let Some(home) = home_of(&document) else { continue };
            let key = self.workspace_with(&task, &document.name, home)?;
            let unwanted = match key {
                Some(key) => self.adopt(&key, task.task, &document).await?,
                None => Some(task.task),
            };

            orphans.extend(unwanted);
        }
        self.renew_pins().await?;

        for id in orphans {
            gate::wait(Action::RemoveOrphans).await;
            tracing::warn!(task_id = %id, "cancelling a task that belongs to no workspace");
            self.tasks.cancel(USER, id).await?;
        }
        Ok(())
    }

    /// Pins the inputs of every workspace again. One whose inputs are gone reports that at its next start.
    async fn renew_pins(&self) -> Result<(), ApiError> {
        let _changing = self.changing.lock().await;
        let rows: Vec<_> = WORKSPACES.rows(&self.records).collect::<Result<_, _>>().map_err(failed)?;
        for ((_, name), row) in rows {
            if let Some((pin, task)) = row.pin.zip(crate::task::parse(&name, &row.document).ok()) {
                let _ = self.tasks.pin_workspace(Some(pin), &task).await;
            }
        }
        self.release_pins().await
    }

    /// The workspace that names `task`, or else has its home. The project of a recovered task may be unknown.
    fn workspace_with(&self, task: &TaskRecord, name: &str, home: TaskId) -> Result<Option<Key>, ApiError> {
        let home = home.to_string();
        for row in WORKSPACES.rows(&self.records) {
            let (key, row) = row.map_err(failed)?;
            if key.1 != name {
                continue;
            }
            if row.task == Some(task.task) || self.volumes.list(&key.0)?.iter().any(|volume| volume.id == home) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Returns the older task, if the workspace would have two.
    async fn adopt(&self, key: &Key, task: TaskId, document: &TaskDocument) -> Result<Option<TaskId>, ApiError> {
        let _changing = self.changing.lock().await;
        let mut row = self.row(key)?;
        self.submit(key, &mut row).await?;

        // Ids begin with the time.
        if row.task >= Some(task) {
            return Ok(Some(task).filter(|task| row.task != Some(*task)));
        }

        let is_open = state_of(self.task_of(&row)?.as_ref()) != WorkspaceState::Stopped;
        let replaced = row.task.replace(task).filter(|_| is_open);
        row.without_chips =
            row.has_chips() && document.resources.chips.is_none() && document.resources.compute.is_none();
        row.was_idle = false;
        self.store(key, &row).await?;

        tracing::info!(project = %key.0, workspace = %key.1, task_id = %task, "a workspace adopted its task");
        Ok(replaced)
    }
}
