//! Stops the tasks of a volume that a removal moves, and retries them once the move has ended, also if it has failed.

use super::{Key, Operation, Row, Snapshots, VOLUME_SNAPSHOTS};
use crate::failed;
use cpi::ids::{MemberId, TaskId};
use node_alerts::NewAlert;
use node_api::problem::ApiError;
use node_api::time::now_ms;
use node_api::volume_snapshots::VolumeActivity;
use node_storage::restore;
use serde::{Deserialize, Serialize};

/// A retry is given up after it has been refused in this many rounds, which take ten minutes.
pub(crate) const REFUSALS_MAX: u32 = 300;

/// A task that was cancelled for a move.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Interruption {
    task: TaskId,
    at_ms: u64,
    refusals: u32,
}

impl Snapshots {
    /// The first step of such a move. The tasks are stored before they are cancelled.
    pub(super) async fn vacate(&self, key: &Key, mut row: Row, operation: Operation) -> Result<(), ApiError> {
        let users = self.ports.users(&key.0, &key.1).await?;
        if users.is_empty() {
            row.operation = Some(Operation { is_vacating: false, began_ms: now_ms(), ..operation });
            return self.store(key, &row).await;
        }

        for &task in &users {
            if self.ports.follows(task)? && row.interrupted.iter().all(|known| known.task != task) {
                row.interrupted.push(Interruption { task, at_ms: now_ms(), refusals: 0 });
            }
        }
        self.store(key, &row).await?;

        for task in users {
            self.ports.cancel(task).await?;
        }
        Ok(())
    }

    /// Returns a project and an alert for each task that is given up.
    pub(crate) async fn retry_interrupted(&self) -> Vec<(String, NewAlert)> {
        let rows: Vec<(Key, Row)> = VOLUME_SNAPSHOTS.rows(self.records()).flatten().collect();
        let mut alerts = Vec::new();

        for (key, row) in &rows {
            if row.interrupted.is_empty() || row.activity() == VolumeActivity::Move {
                continue;
            }

            // Its neighbours arrive first. A task may need them too, or take the room of the tasks that restore them.
            let place = self.place_of(&key.0, &key.1);
            if rows.iter().any(|((project, _), other)| self.destination_of(project, other) == place) {
                continue;
            }

            match self.retry_tasks_of(key).await {
                Ok(given_up) => alerts.extend(given_up.into_iter().map(|alert| (key.0.clone(), alert))),
                Err(error) => tracing::warn!(volume = key.1, error = error.detail, "failed to retry a volume's tasks"),
            }
        }
        alerts
    }

    /// A volume's region, and its worker or else its pool.
    fn place_of(&self, project: &str, name: &str) -> Option<(MemberId, String)> {
        let owned = self.volumes.find(project, name).ok()??;
        Some((owned.member, owned.status.host.unwrap_or(owned.status.pool)))
    }

    /// Where a removal is moving the row's volume.
    fn destination_of(&self, project: &str, row: &Row) -> Option<(MemberId, String)> {
        let operation = row.operation.as_ref().filter(|_| row.is_evacuating)?;
        self.place_of(project, operation.successor.as_ref()?)
    }

    async fn retry_tasks_of(&self, key: &Key) -> Result<Vec<NewAlert>, ApiError> {
        let _turn = self.turn(key).await;
        let mut row = self.row(key)?;
        let restored_at_ms = restore::last(self.records()).map_err(failed)?.map_or(0, |last| last.restored_at_ms);
        let mut alerts = Vec::new();

        for mut interruption in std::mem::take(&mut row.interrupted) {
            let task = interruption.task;
            if interruption.at_ms < restored_at_ms {
                alerts.push(not_retried(task, &key.1, "the region was restored, so a retry may already exist"));
                continue;
            }

            let Err(error) = self.ports.retry(task).await else { continue };
            interruption.refusals += 1;
            if interruption.refusals < REFUSALS_MAX {
                row.interrupted.push(interruption);
            } else {
                alerts.push(not_retried(task, &key.1, &error.detail));
            }
        }

        self.store(key, &row).await?;
        Ok(alerts)
    }
}

fn not_retried(task: TaskId, volume: &str, why: &str) -> NewAlert {
    NewAlert {
        kind: "dependency_removed",
        subject: format!("task {task}"),
        summary: format!("task {task} was cancelled for the move of volume {volume}, and is not retried: {why:.300}"),
        next_step: format!("Continue it with `causeway task retry {task}`."),
        ..NewAlert::default()
    }
}
