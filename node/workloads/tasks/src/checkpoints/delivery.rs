//! Runs that deliver their work as they go, such as the replicas of a service, and so have no checkpoint.
//!
//! An interrupted run is charged up to its last checkpoint. The origin of such a run therefore acknowledges its work from
//! time to time, and both sides record that like a saved checkpoint. If a response is lost, the buyer's record counts.

use super::TaskCheckpoints;
use crate::service::now_ms;
use consensus_core::negotiation::{Attempt, CheckpointMark};
use consensus_core::time::Timestamp;
use cpi::ids::{MemberId, TaskId};
use node_mesh::Endpoint;

/// From a task's holder to the provider of its run. The response is the present, by the provider's clock.
const DELIVERED: Endpoint<Attempt, CheckpointMark> = Endpoint::new("runs.delivered");

impl TaskCheckpoints {
    /// Lets origins acknowledge the work of their runs in this region, and serves the other calls about checkpoints
    /// that are not on the released endpoint.
    pub fn serve_acknowledgements(&self) {
        self.peers.mesh.serve(DELIVERED, self.clone(), Self::note_delivered);
        self.peers.mesh.serve(
            super::OFFER,
            self.clone(),
            |this, from, offer| async move { this.offer(from, offer).await },
        );
        self.peers.mesh.serve(super::local::SHARE, self.clone(), Self::share);
        self.peers.mesh.serve(super::local::RENEW, self.clone(), Self::renew);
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
