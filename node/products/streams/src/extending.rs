//! Raises the time limit of a run, for a workspace or for `task_extension`. The request travels as a stream without
//! content, so it takes the same way to the run's backend.

use crate::{Provider, Streams};
use adapter_contract::attach::{AttachError, Refusal, RunStream, Target};
use adapter_contract::contract::{Adapter, RunKey};
use consensus_core::negotiation::{EventKind, TaskState};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use node_tasks::negotiation::{HandleError, NegotiationHandle};
use std::fmt;
use std::time::Duration;

/// Longer than a backend waits for its supervisors.
const LENGTHEN_TIMEOUT: Duration = Duration::from_secs(20);

/// The time of a run that has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunClock {
    /// Its limit, with all extensions.
    pub limit_ms: u64,
    /// At least this is left. The time for which a run was frozen comes on top.
    pub left_ms: u64,
}

/// Why a run was not extended.
#[derive(Debug)]
pub enum ExtendError {
    /// A budget does not cover the time, or the run is ending.
    Origin(Reason),
    /// The provider refused, or could not be reached.
    Run(AttachError),
}

impl fmt::Display for ExtendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Origin(reason) => f.write_str(&reason.detail),
            Self::Run(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for ExtendError {}

impl From<AttachError> for ExtendError {
    fn from(error: AttachError) -> Self {
        Self::Run(error)
    }
}

fn unavailable(error: HandleError) -> AttachError {
    Refusal::Unavailable.because(error.to_string())
}

impl Streams {
    /// The time of a task's current run, if that is running.
    pub fn run_clock(&self, id: TaskId) -> Option<RunClock> {
        let task = self.tasks.task(id).ok()??;
        let fence = task.custody.binding.as_ref().filter(|_| task.summary.state == TaskState::Running)?.fence;

        // The summary has the start of the first run.
        let started = if task.custody.runs > 1 {
            let events = self.tasks.events(id, 0, usize::MAX).ok()?;
            events.iter().find(|event| event.kind == EventKind::Started && event.fence == Some(fence))?.at
        } else {
            task.summary.started?
        };

        let raised_ms = self.tasks.records().task_facts(id).ok()?.raised_limit_ms(fence);
        let limit_ms = raised_ms.unwrap_or(task.record.need.max_runtime_ms);
        let elapsed_ms = node_api::time::now_ms().saturating_sub(started.0);
        Some(RunClock { limit_ms, left_ms: limit_ms.saturating_sub(elapsed_ms) })
    }

    /// Has the provider raise the time limit of `run` and of all its ranks. Idempotent.
    pub(crate) async fn lengthen(&self, run: RunKey, limit_ms: u64, user: &str) -> Result<(), AttachError> {
        if self.run_of(run.task)?.1 != run {
            return Err(Refusal::NotRunning.because("the run has ended"));
        }

        let opened =
            tokio::time::timeout(LENGTHEN_TIMEOUT, self.open(run.task, 0, Target::TimeLimit { limit_ms }, user));
        opened.await.map_err(|_| Refusal::Unavailable.because("the run's provider has not responded"))?.map(drop)
    }

    /// Raises the time limit of a workspace's current run to `limit_ms`. Idempotent. The caller has checked that `user` may.
    pub async fn extend(&self, id: TaskId, limit_ms: u64, user: &str) -> Result<(), ExtendError> {
        let (_, run) = self.run_of(id)?;
        let negotiation = self.provider.negotiation()?;
        let checked = negotiation.inspect(move |machine| machine.check_task_extension(run, limit_ms)).await;
        checked.map_err(unavailable)?.map_err(ExtendError::Origin)?;

        self.lengthen(run, limit_ms, user).await?;

        let user = user.to_owned();
        let recorded = negotiation.update(move |machine, now| machine.extend_task(now, run, limit_ms, &user)).await;
        recorded.map_err(unavailable)?;

        // The read model follows the disk, and the caller shows the new limit next.
        for _ in 0..100 {
            if self.run_clock(id).is_none_or(|clock| clock.limit_ms >= limit_ms) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

impl Provider {
    /// Lets runs be extended, here and at other regions.
    pub fn extend_through(&self, negotiation: NegotiationHandle) {
        let _ = self.negotiation_slot().set(negotiation);
    }

    fn negotiation(&self) -> Result<&NegotiationHandle, AttachError> {
        self.negotiation_slot().get().ok_or_else(|| Refusal::Unavailable.because("the node is starting"))
    }

    pub(crate) async fn extend(
        &self,
        adapter: &dyn Adapter,
        run: RunKey,
        limit_ms: u64,
    ) -> Result<RunStream, AttachError> {
        let negotiation = self.negotiation()?;
        let checked = negotiation.update(move |machine, now| machine.check_lease_extension(now, run, limit_ms)).await;
        let ranks = checked.map_err(unavailable)?.map_err(|reason| {
            let refusal = match reason.code {
                ReasonCode::BackendUnsupported => Refusal::Unsupported,
                ReasonCode::Fenced => Refusal::NotRunning,
                _ => Refusal::Denied,
            };
            refusal.because(reason.detail)
        })?;

        // If only some ranks are lengthened, the others end the run at its old limit.
        let requests = (0..ranks).map(|rank| adapter.attach(run, rank, Target::TimeLimit { limit_ms }));
        futures::future::try_join_all(requests).await?;

        negotiation.update(move |machine, now| machine.extend_lease(now, run, limit_ms)).await.map_err(unavailable)?;
        Ok(Box::new(tokio::io::empty()))
    }
}
