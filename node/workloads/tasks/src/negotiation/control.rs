//! Requests from services to the driver, including an operator's cordon and drain settings.

use super::batches::BatchSize;
use super::views::{PoolSnapshot, ProviderRun, QueueState};
use crate::admission::Slot;
use consensus_base::time::Now;
use consensus_core::admission::Guest;
use consensus_core::custody::Durability;
use consensus_core::negotiation::{
    Experience, Input, Negotiator, OriginStats, PlanRequest, PlanResult, ProviderStats, Submission,
};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use node_telemetry::trace::TraceId;
use std::time::Instant;
use tokio::sync::oneshot;

type Update = Box<dyn FnOnce(&mut Negotiator, Now) + Send>;

/// A request to the driver.
pub(super) enum Control {
    Submit(Box<SubmitRequest>, BatchSize),
    Plan(String, Option<Guest>, Box<PlanRequest>, oneshot::Sender<PlanResult>),
    Cancel(TaskId, String, oneshot::Sender<()>),
    Feed(Box<Input>),
    Switch(Switch, oneshot::Sender<()>),
    ReadPools(oneshot::Sender<PoolSnapshot>),
    ReadRuns(oneshot::Sender<Vec<ProviderRun>>),
    ReadStats(oneshot::Sender<(OriginStats, ProviderStats, usize)>),
    ReadQueue(TaskId, oneshot::Sender<Option<QueueState>>),
    ReadLearned(Vec<MemberId>, oneshot::Sender<Vec<(MemberId, Experience)>>),
    Update(Update),
}

/// A new task, and the caller that waits for it to be stored.
pub(super) struct SubmitRequest {
    pub submission: Submission,
    pub trace: TraceId,
    /// An admitted task comes with its slot and the time at which it was sent.
    pub slot: Option<(Slot, Instant)>,
    pub response: oneshot::Sender<Result<Durability, Reason>>,
}

/// An operator setting that persists across restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Switch {
    Cordon { pool: String, on: bool },
    Draining { on: bool },
}

impl Switch {
    pub(super) fn input(self) -> Input {
        match self {
            Self::Cordon { pool, on } => Input::Cordon { pool, cordoned: on },
            Self::Draining { on } => Input::Draining(on),
        }
    }
}
