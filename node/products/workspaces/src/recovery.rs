//! Starts a workspace whose home is lost: restores the home from its newest snapshot, and then submits the task.

use crate::service::{Key, Workspaces, failed};
use crate::task::volume_of;
use cpi::task::job::TaskDocument;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_volumes::snapshots::{MoveProgress, Snapshots};
use serde::{Deserialize, Serialize};

/// A start that waits for its home.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AwaitedStart {
    user: String,
    /// The unresolved task document, as JSON.
    document: String,
    without_chips: bool,
    /// What its owner is shown meanwhile.
    pub detail: String,
}

impl Workspaces {
    /// Like [`Self::start`], and restores the home first if it is lost.
    pub(crate) async fn start_or_recover(
        &self,
        snapshots: &Snapshots,
        owner: &Owner<'_>,
        key: &Key,
        document: TaskDocument,
        without_chips: bool,
    ) -> Result<(), ApiError> {
        let home = volume_of(&key.1);
        snapshots.cancel_automatic_task(&key.0, &home).await?;

        if self.volumes.is_lost(&key.0, &home)? {
            // Its task may still wait for the lost home.
            self.stop(owner.user, key, None).await?;

            if let Some(detail) = snapshots.recover(owner, &home).await? {
                let document = serde_json::to_string(&document).map_err(failed)?;
                let _changing = self.changing.lock().await;

                let mut row = self.row(key)?;
                row.awaited_start = Some(AwaitedStart { user: owner.user.to_owned(), document, without_chips, detail });
                row.start_problem = None;
                return self.store(key, &row).await;
            }
        }
        self.start(owner, key, document, without_chips).await
    }

    /// Makes the awaited start once the restoration has ended.
    pub(crate) async fn start_if_recovered(&self, key: &Key) -> Result<(), ApiError> {
        let home = volume_of(&key.1);
        let MoveProgress::Ended { problem } = self.volumes.move_progress(&key.0, &home)? else { return Ok(()) };

        // A stop withdraws the start.
        let _changing = self.changing.lock().await;
        let Some(awaited) = self.row(key)?.awaited_start else { return Ok(()) };
        let problem = match problem {
            Some(problem) => Some(format!("its home is lost, and was not restored: {problem}")),
            None => self.start_awaited(key, awaited).await.err().map(|error| error.detail),
        };

        let mut row = self.row(key)?;
        row.awaited_start = None;
        row.start_problem = problem;
        self.store(key, &row).await
    }

    /// The caller holds `changing`.
    async fn start_awaited(&self, key: &Key, awaited: AwaitedStart) -> Result<(), ApiError> {
        let owner = Owner { user: &awaited.user, project: &key.0 };
        let document: TaskDocument = serde_json::from_str(&awaited.document).map_err(failed)?;

        let submission = self.submission(&owner, key, document.clone()).await?;
        self.start_resolved(&owner, key, &document, submission, awaited.without_chips).await
    }
}
