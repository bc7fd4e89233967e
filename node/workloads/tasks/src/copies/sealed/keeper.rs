//! The keeper's side: stores the parts of other origins' copies, until their space is needed.

use crate::service::{TaskService, origin_of_id};
use cpi::ids::{MemberId, TaskId};
use node_artifacts::{ArtifactFetcher, PinOwner, SealedPart};
use node_mesh::Endpoint;
use node_telemetry::spawn::{spawn_blocking, spawn_task};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Fetches a part from the caller. The response is false while that goes on.
pub(super) const KEEP: Endpoint<(TaskId, SealedPart), bool> =
    Endpoint::new("tasks.keep_sealed").timeout(Duration::from_secs(30));
/// Whether all of these parts are whole.
pub(super) const HAS: Endpoint<(TaskId, Vec<SealedPart>), bool> =
    Endpoint::new("tasks.has_sealed").bytes_max(2 << 20, 1 << 10);
pub(super) const DROP: Endpoint<TaskId, ()> = Endpoint::new("tasks.drop_sealed");

/// How long a request waits for a transfer before it reports that the transfer continues.
const TRANSFER_WAIT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(super) struct Keeper {
    pub service: Arc<TaskService>,
    pub fetcher: ArtifactFetcher,
}

impl Keeper {
    pub fn serve(self) {
        let mesh = self.service.parts.mesh.clone();
        mesh.serve(KEEP, self.clone(), |this, from, (pin, part)| async move {
            this.keep(from, pin, part).await.map_err(|error| error.to_string())
        });
        mesh.serve(HAS, self.clone(), |this, from, (pin, parts)| async move {
            let has_all = move || parts.iter().all(|part| this.fetcher.store().is_kept_for(from, pin, &part.digest));
            spawn_blocking(has_all).await.map_err(|error| error.to_string())
        });
        mesh.serve(DROP, self, |this, from, pin| async move {
            let dropped = spawn_blocking(move || this.drop_parts(from, pin)).await;
            dropped.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        });
    }

    async fn keep(self, origin: MemberId, pin: TaskId, part: SealedPart) -> io::Result<bool> {
        // Otherwise a member could add to the pin of another origin's task.
        if origin_of_id(pin) != origin {
            return Err(io::Error::other("the id of the copy is not the caller's"));
        }

        let transfer = spawn_task(async move {
            self.fetcher.fetch(origin, pin, part.digest, part.size_bytes).await.map_err(io::Error::other)?;

            let store = self.fetcher.store().clone();
            let keep = move || {
                store.keep_for(&[origin], pin, part.digest)?;
                store.mark_expendable(PinOwner::Task(pin), &part.digest)
            };
            spawn_blocking(keep).await?
        });

        match tokio::time::timeout(TRANSFER_WAIT, transfer).await {
            Ok(kept) => kept?.map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn drop_parts(&self, origin: MemberId, pin: TaskId) -> io::Result<()> {
        let store = self.fetcher.store().purging();
        if origin_of_id(pin) != origin {
            return Ok(());
        }

        store.artifacts_of(pin).iter().try_for_each(|digest| store.hand_over(origin, pin, digest))
    }
}

#[cfg(test)]
golden::calls!(KEEP, HAS, DROP);
