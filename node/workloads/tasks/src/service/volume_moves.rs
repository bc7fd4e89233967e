//! What happens to a task whose volume must move. A task's document names the volume's place and never changes, so the
//! task is cancelled, and its retry continues from its checkpoint in the new place.

use super::{TaskError, TaskService};
use consensus_core::admission::TaskKind;
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_api::tasks::checkpoint::RetryRequest;
use std::sync::Arc;

/// Begins the idempotency keys of the tasks that take a volume's snapshot.
pub const SNAPSHOT_KEY_PREFIX: &str = "snapshot:";
/// Begins those of the tasks that restore one.
pub const RESTORE_KEY_PREFIX: &str = "restore:";
/// Submits the tasks of automatic snapshots, which lists show only if they are filtered by this user. No account can have
/// this name.
pub const AUTOMATIC_SNAPSHOT_USER: &str = "system:snapshots";

/// What the move of a volume does to one of its users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnMove {
    /// It waits, and continues in the new place.
    Follows,
    /// The move itself stops it. Its service or its own region starts its successor.
    IsReplaced,
    /// It ends before the move.
    Ends,
}

impl OnMove {
    pub(super) fn of(kind: &TaskKind) -> Self {
        match kind {
            TaskKind::Replica { .. } => Self::IsReplaced,
            // An array retries its elements with the document that it has, and the others have a controller.
            TaskKind::Element { .. } | TaskKind::Workspace { .. } | TaskKind::Snapshot | TaskKind::Restore => {
                Self::Ends
            }
            TaskKind::Batch | TaskKind::Build | TaskKind::Probe => Self::Follows,
        }
    }
}

impl TaskService {
    /// Whether a task that names a volume has yet to end. If it is just being submitted, this waits for that.
    pub async fn is_volume_user_open(&self, id: TaskId) -> Result<bool, TaskError> {
        if self.read_model().task(id)?.is_none() {
            drop(self.lock_volume_restrictions().await);
        }
        Ok(self.read_model().task(id)?.is_some_and(|task| !task.summary.state.is_ended()))
    }

    /// Whether a task that is about to be cancelled for a move is to be retried after it.
    pub fn follows_its_volumes(&self, id: TaskId) -> Result<bool, TaskError> {
        let Some(task) = self.read_model().task(id)? else { return Ok(false) };
        Ok(task.custody.cancel.is_none() && OnMove::of(&task.record.admission.kind) == OnMove::Follows)
    }

    /// Retries such a task for its owner, unless it has been retried or has ended by itself.
    pub async fn retry_after_move(self: Arc<Self>, id: TaskId) -> Result<(), ApiError> {
        if self.latest_retry(id)? != id || matches!(self.get(id)?.state.as_str(), "succeeded" | "failed") {
            return Ok(());
        }

        let user = Owner::parse(&self.find(id)?.record.principal).user.to_owned();
        self.run_again(user, id, RetryRequest::default(), None).await.map(drop)
    }
}
