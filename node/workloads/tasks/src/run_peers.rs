//! Requests between a run and its task's custodians, shared by the protocols for secrets and checkpoints.

use crate::negotiation::{NegotiationHandle, TaskEntry};
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{Attempt, Input, RunNote};
use cpi::ids::{Fence, MemberId, TaskId};
use node_membership::known::KnownMembers;
use node_mesh::{Codec, Endpoint, MeshHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

pub(crate) const VERSION: u8 = 1;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a member that is not connected. Every caller retries, and should not wait long for a lost member.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// A run's status according to one custodian's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunStatus {
    /// The task is bound to this run.
    Bound,
    /// The record does not show the binding. It may be behind.
    Unknown,
    /// The task has ended, or has a later attempt.
    Superseded,
}

impl RunStatus {
    /// The status of the run that `provider` has under `fence`.
    pub fn of(custody: &CustodyRecord, provider: MemberId, fence: Fence) -> Self {
        if custody.end.is_some() || custody.fence > fence {
            Self::Superseded
        } else if custody.binding.as_ref().is_some_and(|bound| (bound.provider, bound.fence) == (provider, fence)) {
            Self::Bound
        } else {
            Self::Unknown
        }
    }
}

/// The parts of the node that both protocols use.
#[derive(Clone)]
pub struct RunPeers {
    /// The mesh. Requests to this node itself are served locally.
    pub mesh: MeshHandle,
    /// The current members.
    pub members: KnownMembers,
    /// Has the tasks' records, and writes their histories.
    pub negotiation: NegotiationHandle,
}

impl RunPeers {
    pub(crate) fn timeout_for(&self, to: MemberId) -> Duration {
        if to == self.mesh.me() || self.mesh.is_connected(to) { TIMEOUT } else { DIAL_TIMEOUT }
    }

    /// Sends a request. `None` if there is no valid response.
    pub(crate) async fn call<T: Serialize + DeserializeOwned, Q, R>(
        &self,
        to: MemberId,
        endpoint: Endpoint<Q, R>,
        request: &Q,
    ) -> Option<T> {
        let timeout = self.timeout_for(to);
        let response =
            self.mesh.call(endpoint.returning(Codec::bincode::<VERSION>()).timeout(timeout), to, request).await;
        response.inspect_err(|error| tracing::debug!(member = %to, %error, "request to a custodian failed")).ok()
    }

    /// The stored task. The error is for the peer, and is the same for a task that it may not know of.
    pub(crate) fn task(&self, id: TaskId) -> Result<TaskEntry, String> {
        self.negotiation.read_model().task(id).map_err(|error| error.to_string())?.ok_or_else(not_bound)
    }

    /// Adds a run's note to its task's history. Returns false if this node does not hold the task.
    pub(crate) async fn record(&self, task: &TaskEntry, from: MemberId, run: Attempt, note: RunNote) -> bool {
        task.custody.holder() == self.mesh.me() && self.negotiation.feed(Input::RunNote(from, run, note)).await.is_ok()
    }
}

pub(crate) fn not_bound() -> String {
    "this region has no record that the task is bound to this run".to_owned()
}
