//! A custodian's record of one task: its promise, the bound provider and the end. All operations are idempotent
//! compare-and-set updates.

use super::error::{BindError, CancelError, EndError, PromiseError};
use super::quorum::Quorum;
use crate::json::is_default;
use crate::negotiation::{Actor, EventKind, Record, RunOutcome, Target, TaskEvent, TaskState};
use crate::negotiation::{Canceller, EventFacts, TaskFacts};
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::reason::Reason;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::sync::Arc;

/// A task's replicated state. Each step makes a new copy; the large parts are immutable and shared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustodyRecord {
    /// The task.
    pub task: TaskId,
    /// The region that the task was submitted to.
    pub origin: MemberId,
    /// Chosen at submission: the origin and two successors on the ring, or only the origin for `durability: local`.
    pub custodians: Vec<MemberId>,
    /// The previous custodians, during a change. A step then needs a majority of both sets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former: Option<Vec<MemberId>>,
    /// The highest epoch that this custodian promised; lower ones are refused. Not part of the replicated state.
    pub promised: Epoch,
    /// The epoch whose holder wrote this state.
    pub written: Epoch,
    /// Increases with every step. A later revision includes all earlier ones of its epoch.
    pub revision: u64,
    /// Number of events emitted up to this state.
    pub events: u32,
    /// The task's state after those events.
    pub state: TaskState,
    /// The newest fence issued.
    pub fence: Fence,
    /// Number of runs bound so far, including the current one.
    pub runs: u32,
    /// The currently bound provider, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub binding: Option<Arc<Binding>>,
    /// Set once cancellation is requested.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cancel: Option<CancelMark>,
    /// Set once, at the end. It takes effect when a majority has stored it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end: Option<Arc<EndMark>>,
    /// Set once the end is committed. The record is then final and promises no more epochs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub closed: bool,
    /// What its holder has learned or decided since the submission.
    #[serde(default, skip_serializing_if = "is_default")]
    pub facts: Arc<TaskFacts>,
}

/// A provider bound to a task under a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The attempt.
    pub fence: Fence,
    /// The region that runs it.
    pub provider: MemberId,
    /// The provider's lease.
    pub lease: LeaseId,
    /// Pool, server class and variant.
    pub target: Target,
    /// The agreed price per hour in millionths of the currency.
    pub price_hour_micro: u64,
    /// ISO 4217.
    pub currency: SmolStr,
    /// When it was bound, by the holder's clock; for display only.
    pub at: Timestamp,
}

/// A cancellation request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelMark {
    /// The requester.
    pub by: Canceller,
    /// When it was requested; for display only.
    pub at: Timestamp,
}

/// How a task ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndMark {
    /// The run whose result counts; `None` if the task ended without one.
    pub fence: Option<Fence>,
    /// Content digest of the outcome, used by the compare-and-set.
    pub digest: ContentDigest,
    /// `None` for success.
    pub reason: Option<Reason>,
    /// The outcome that the provider reported.
    pub outcome: Option<RunOutcome>,
    /// When it ended; for display only.
    pub at: Timestamp,
}

impl CustodyRecord {
    /// The record of a new task: epoch 1 of the origin, no attempt yet.
    pub fn submitted(task: TaskId, custodians: Vec<MemberId>, origin: MemberId) -> Self {
        let epoch = Epoch { counter: 1, member: origin };
        Self {
            task,
            origin,
            custodians,
            former: None,
            promised: epoch,
            written: epoch,
            revision: 0,
            events: 0,
            state: TaskState::Pending,
            fence: Fence { epoch, attempt: 0 },
            runs: 0,
            binding: None,
            cancel: None,
            end: None,
            closed: false,
            facts: Arc::default(),
        }
    }

    /// The facts for a change. They are copied first if an earlier state shares them.
    pub fn facts_mut(&mut self) -> &mut TaskFacts {
        Arc::make_mut(&mut self.facts)
    }

    /// The key that orders states: epoch first, then revision.
    pub fn version(&self) -> (Epoch, u64) {
        (self.written, self.revision)
    }

    /// The holder according to this custodian's promise.
    pub fn holder(&self) -> MemberId {
        self.promised.member
    }

    /// All members that store a copy, in order and without duplicates: the custodians, then the former ones during a
    /// change.
    pub fn seats(&self) -> impl Iterator<Item = MemberId> {
        let former = self.former.iter().flatten().filter(|m| !self.custodians.contains(m));
        self.custodians.iter().chain(former).copied()
    }

    /// Whether `member` keeps a copy.
    pub fn is_seated(&self, member: MemberId) -> bool {
        self.seats().any(|holder| holder == member)
    }

    /// An empty quorum over this record's custodians.
    pub fn quorum(&self) -> Quorum {
        Quorum::joint(&self.custodians, self.former.as_deref().unwrap_or_default())
    }

    /// Whether the records differ in custodians, epoch, binding, cancellation, end or facts. Revision and history are
    /// ignored.
    pub fn differs(&self, other: &Self) -> bool {
        self.custodians != other.custodians
            || self.former != other.former
            || self.written != other.written
            || self.binding != other.binding
            || self.cancel != other.cancel
            || self.end != other.end
            || self.closed != other.closed
            || self.facts != other.facts
    }

    /// The records to persist for a state received without its history. For a closed task this recreates the final
    /// event, which watchers wait for.
    pub(super) fn with_last_line(self: Arc<Self>) -> Vec<Record> {
        let Some(end) = self.end.as_ref().filter(|_| self.closed) else { return vec![Record::Custody(self)] };
        let binding = self.binding.as_ref().filter(|binding| end.fence == Some(binding.fence));
        let line = TaskEvent {
            task: self.task,
            seq: self.events,
            at: end.at,
            actor: Actor::Origin(self.written.member),
            kind: EventKind::Ended,
            state: self.state,
            reason: end.reason.clone(),
            fence: end.fence,
            member: binding.map(|binding| binding.provider),
            target: binding.map(|binding| binding.target.clone()),
            detail: "recovered from another custodian; earlier events may be missing".to_owned(),
            facts: EventFacts::default(),
        };
        vec![Record::Event(Box::new(line)), Record::Custody(self)]
    }

    /// The record that remains after a task is deleted: its custodians, its version and how it ended.
    pub fn tombstone(&self) -> Self {
        let end = self.end.as_ref().map(|end| Arc::new(EndMark { outcome: None, reason: end.reason.clone(), ..**end }));
        Self { binding: None, cancel: None, end, facts: Arc::default(), ..self.clone() }
    }

    /// Promises `epoch`; lower epochs are refused afterwards.
    ///
    /// # Errors
    /// [`PromiseError`]; promising the same epoch again is no error.
    pub fn promise(&mut self, epoch: Epoch) -> Result<(), PromiseError> {
        if self.closed {
            return Err(PromiseError::Ended);
        }
        if epoch < self.promised {
            return Err(PromiseError::Lower { asked: epoch, promised: self.promised });
        }
        self.promised = epoch;
        Ok(())
    }

    /// Issues the next attempt's fence under the holder's epoch, superseding the current binding.
    pub fn next_fence(&mut self) -> Fence {
        let attempt = if self.fence.epoch == self.written { self.fence.attempt.saturating_add(1) } else { 1 };
        self.fence = Fence { epoch: self.written, attempt };
        self.binding = None;
        self.fence
    }

    /// Binds a provider under its fence. At most one per fence.
    ///
    /// # Errors
    /// [`BindError`]; binding the same provider again under the same fence is no error.
    pub fn bind(&mut self, binding: Binding) -> Result<(), BindError> {
        if self.end.is_some() {
            return Err(BindError::Ended);
        }
        if self.cancel.is_some() {
            return Err(BindError::Cancelled);
        }
        if binding.fence < self.fence || binding.fence.epoch < self.promised {
            return Err(BindError::Fenced { asked: binding.fence, current: self.fence });
        }
        if let Some(held) = &self.binding
            && held.fence == binding.fence
        {
            return if held.provider == binding.provider {
                Ok(())
            } else {
                Err(BindError::Taken { fence: held.fence, holder: held.provider })
            };
        }
        self.fence = binding.fence;
        self.runs = self.runs.saturating_add(1);
        self.binding = Some(Arc::new(binding));
        Ok(())
    }

    /// Clears the binding after its run was lost or failed retryably.
    pub fn unbind(&mut self) {
        self.binding = None;
    }

    /// Records a cancellation request. No provider can be bound afterwards.
    ///
    /// # Errors
    /// [`CancelError::Ended`]; cancelling twice is no error and keeps the first mark.
    pub fn cancel(&mut self, mark: CancelMark) -> Result<(), CancelError> {
        if self.end.is_some() {
            return Err(CancelError::Ended);
        }
        self.cancel.get_or_insert(mark);
        Ok(())
    }

    /// Records the end by compare-and-set: under the bound fence, or without a fence if no run's result counts.
    ///
    /// # Errors
    /// [`EndError`]; the same end again (by digest) is no error.
    pub fn end(&mut self, mark: EndMark) -> Result<(), EndError> {
        if let Some(held) = &self.end {
            return if held.digest == mark.digest && held.fence == mark.fence { Ok(()) } else { Err(EndError::Ended) };
        }
        let bound = self.binding.as_ref().map(|b| b.fence);
        if let Some(asked) = mark.fence
            && bound != Some(asked)
        {
            return Err(EndError::Fenced { asked, bound });
        }
        self.end = Some(Arc::new(mark));
        Ok(())
    }
}
