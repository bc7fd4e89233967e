//! Runs that deliver their work as they go, and so have no checkpoint: the replicas of a service, and runs that keep
//! their work in a lasting volume, as workspaces do.
//!
//! An interrupted run is charged up to its last checkpoint. The origin of such a run therefore acknowledges its work from
//! time to time, and both sides record that like a saved checkpoint. If a response is lost, the buyer's record counts.

use super::TaskCheckpoints;
use crate::negotiation::TaskEntry;
use crate::service::now_ms;
use consensus_base::time::Timestamp;
use consensus_core::admission::TaskNeeds;
use consensus_core::negotiation::{Attempt, CheckpointMark, TaskState};
use cpi::ids::{MemberId, TaskId};
use cpi::task::job::JobFeatures;
use futures::StreamExt as _;
use node_mesh::Endpoint;
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// From a task's holder to the provider of its run. The response is the present, by the provider's clock.
const DELIVERED: Endpoint<Attempt, CheckpointMark> = Endpoint::new("runs.delivered");
/// An interrupted run is not charged for at most this much of the work in its volumes.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(20);
const CALLS_MAX: usize = 32;

/// Whether a task's work is kept in its volumes. One with a checkpoint continues from that, and repeats the rest.
fn keeps_work_in_volumes(needs: &TaskNeeds) -> bool {
    needs.features.contains(JobFeatures::LASTING_VOLUMES) && !needs.features.contains(JobFeatures::CHECKPOINTS)
}

impl TaskCheckpoints {
    /// Acknowledges the work that running tasks keep in lasting volumes, until `stop`.
    pub fn acknowledge_kept_work(&self, stop: &CancellationToken) {
        background::every("kept_work", ACKNOWLEDGE_EVERY, stop, self.clone(), Self::acknowledge_volumes);
    }

    async fn acknowledge_volumes(self) {
        let this = self.clone();
        let tasks = spawn_blocking(move || this.running_with_volumes()).await.unwrap_or_default();

        let acknowledge = |id: TaskId| {
            let this = self.clone();
            async move {
                if let Err(error) = this.acknowledge_work(id).await {
                    tracing::debug!(task_id = %id, error, "failed to acknowledge a run's work");
                }
            }
        };
        futures::stream::iter(tasks).for_each_concurrent(CALLS_MAX, acknowledge).await;
    }

    /// Those that this node holds. Blocking.
    fn running_with_volumes(&self) -> Vec<TaskId> {
        let read_model = self.peers.negotiation.read_model();
        let me = self.peers.mesh.me();
        let is_wanted =
            |task: TaskEntry| task.custody.written.member == me && keeps_work_in_volumes(&task.record.admission.needs);

        let mut tasks = read_model.ids_before(|state| state == TaskState::Running, None, usize::MAX);
        tasks.retain(|id| read_model.task(*id).ok().flatten().is_some_and(is_wanted));
        tasks
    }

    /// Lets origins acknowledge the work of their runs in this region, and serves the other calls about checkpoints
    /// that are not on the released endpoint.
    pub fn serve_acknowledgements(&self) {
        self.peers.mesh.serve(DELIVERED, self.clone(), Self::note_delivered);
        self.peers.mesh.serve(
            super::OFFER,
            self.clone(),
            |this, from, offer| async move { this.offer(from, offer).await },
        );
        self.peers.mesh.serve(super::fallback::RESUMING, self.clone(), Self::resuming);
        self.peers.mesh.serve(super::local::SHARE, self.clone(), Self::share);
    }

    async fn note_delivered(self, from: MemberId, run: Attempt) -> Result<CheckpointMark, String> {
        if !self.peers.negotiation.read_model().decides(from, run) {
            return Err("this region has no such run of yours".to_owned());
        }
        let now = now_ms();
        let mark = CheckpointMark::new(now, Timestamp(now));
        if let Some(observer) = &self.records().observer {
            observer.saved(run, mark);
        }
        Ok(mark)
    }

    /// Agrees to pay for the current run of a task without checkpoints up to now, even if it is interrupted later.
    pub(crate) async fn acknowledge_work(&self, id: TaskId) -> Result<(), String> {
        let task = self.peers.task(id)?;
        let Some(binding) = task.custody.binding.as_deref() else { return Ok(()) };
        let run = Attempt { task: id, fence: binding.fence };
        let mark = self.peers.mesh.call(DELIVERED, binding.provider, &run).await.map_err(|error| error.to_string())?;
        let noted = self.peers.negotiation.update(move |machine, now| machine.note_stored_checkpoint(now, run, mark));
        noted.await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
golden::calls!(DELIVERED);
