//! Which tasks have last named each volume. Only a task can change a volume, so this shows whether it needs a snapshot.

use super::failed;
use super::rows::{VOLUME_STARTS, VOLUME_USERS};
use consensus_core::admission::TaskKind;
use consensus_store::{RecordBatch, Records};
use cpi::ids::TaskId;
use cpi::reason::Reason;
use cpi::task::TaskDocument;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VolumeUser {
    task: TaskId,
    image: Option<String>,
}

/// The last uses of a volume. A task that is named here may have been refused.
#[derive(Debug, Default)]
pub struct VolumeUse {
    pub last_task: Option<TaskId>,
    /// The image of that task, if it needs no login.
    pub image: Option<String>,
    /// The last two tasks of the workspace whose home it is, oldest first.
    pub starts: Vec<TaskId>,
}

pub fn volume_use(records: &Records, volume: TaskId) -> Result<VolumeUse, Reason> {
    let user = VOLUME_USERS.get(records, &volume).map_err(failed)?;
    Ok(VolumeUse {
        last_task: user.as_ref().map(|user| user.task),
        image: user.and_then(|user| user.image),
        starts: VOLUME_STARTS.get(records, &volume).map_err(failed)?.unwrap_or_default(),
    })
}

/// Call it before the task is stored. Durable on return.
pub async fn note_volume_use(
    records: &Records,
    task: TaskId,
    kind: &TaskKind,
    spec: &TaskDocument,
) -> Result<(), Reason> {
    // A snapshot only reads, and a restore fills a volume that nobody knows yet.
    if spec.job.lasting_volumes.is_empty() || matches!(kind, TaskKind::Snapshot | TaskKind::Restore) {
        return Ok(());
    }

    let user = VolumeUser { task, image: spec.image.clone().filter(|_| spec.job.image_pull_secret.is_none()) };
    let mut batch = RecordBatch::default();
    for volume in &spec.job.lasting_volumes {
        let Some(site) = &volume.site else { continue };
        VOLUME_USERS.put(&mut batch, &site.id, &user);

        if volume.home && matches!(kind, TaskKind::Workspace { .. }) {
            let previous = VOLUME_STARTS.get(records, &site.id).map_err(failed)?.unwrap_or_default().pop();
            VOLUME_STARTS.put(&mut batch, &site.id, &previous.into_iter().chain([task]).collect::<Vec<_>>());
        }
    }

    records.commit(batch).await.map_err(failed)?;
    Ok(())
}
