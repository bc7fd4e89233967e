//! A task's user-visible history: every state change, with its actor and reason.

use super::facts::EventFacts;
use super::target::Target;
use crate::json::is_default;
use consensus_base::time::Timestamp;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::Reason;
use serde::{Deserialize, Serialize};

/// Maximum length of an event's detail, in characters.
pub const DETAIL_CHARS_MAX: usize = 400;

/// Who caused a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// A person or program, by its principal.
    Principal(String),
    /// The origin's node, acting automatically.
    Origin(MemberId),
    /// A providing region.
    Provider(MemberId),
}

/// The lifecycle state of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// Waits for its turn or for capacity.
    Pending,
    /// Regions are being asked.
    Placing,
    /// Bound to a provider; inputs are being transferred.
    Staging,
    /// The program runs.
    Running,
    /// The program ended; results are being transferred.
    Finishing,
    /// Ended successfully.
    Succeeded,
    /// Ended unsuccessfully, with a reason.
    Failed,
    /// Ended on request.
    Cancelled,
}

impl TaskState {
    /// Whether the state is terminal.
    pub fn is_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }

    /// The stable name used in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Placing => "placing",
            Self::Staging => "staging",
            Self::Running => "running",
            Self::Finishing => "finishing",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The type of a task event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The task was submitted.
    Submitted,
    /// It waits, for the reason given.
    Waiting,
    /// A region was asked.
    Asked,
    /// A region offered.
    Offered,
    /// A region declined.
    Declined,
    /// A region did not answer in time.
    TimedOut,
    /// An offer was taken.
    Awarded,
    /// The region committed.
    Accepted,
    /// The custodians bound the region.
    Bound,
    /// The inputs are in the region.
    Staged,
    /// The program runs.
    Started,
    /// The run lost its lease and is frozen.
    Frozen,
    /// The program ended.
    RunEnded,
    /// The results are at the origin.
    Collected,
    /// The run was lost, or failed in a way that may be retried.
    AttemptEnded,
    /// Cancellation was requested.
    CancelRequested,
    /// The task was resumed after a restart or an adoption.
    Resumed,
    /// The task reached a terminal state.
    Ended,
}

/// One line of a task's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskEvent {
    /// The task.
    pub task: TaskId,
    /// Position in the task's history, starting at 1.
    pub seq: u32,
    /// When, by the origin's clock.
    pub at: Timestamp,
    /// Who caused it.
    pub actor: Actor,
    /// What happened.
    pub kind: EventKind,
    /// The task's state after the event.
    pub state: TaskState,
    /// The cause, if there is one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<Reason>,
    /// Under which fence.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fence: Option<Fence>,
    /// Which region it is about. If the actor is a principal, the region at which it acted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub member: Option<MemberId>,
    /// The placement within the region.
    #[serde(default, skip_serializing_if = "is_default")]
    pub target: Option<Target>,
    /// Human-readable detail, at most `DETAIL_CHARS_MAX` characters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub detail: String,
    /// What it says beyond its kind and its text.
    #[serde(default, skip_serializing_if = "is_default")]
    pub facts: EventFacts,
}

impl TaskEvent {
    /// Whether the event only reports progress, which its detail describes.
    pub fn is_progress(&self) -> bool {
        self.kind == EventKind::Waiting && self.reason.is_none() && !self.detail.is_empty()
    }

    /// The reason to display for the task after this event, given the one `shown` before it.
    pub fn shows(&self, shown: Option<Reason>) -> Option<Reason> {
        match self.kind {
            _ if self.is_progress() => shown,
            EventKind::Started | EventKind::Accepted => None,
            EventKind::Resumed if matches!(self.actor, Actor::Provider(_)) => None,
            // A user has raised the task's quote.
            EventKind::Resumed if matches!(self.actor, Actor::Principal(_)) => {
                shown.filter(|reason| reason.code != cpi::reason::ReasonCode::BudgetExceeded)
            }
            EventKind::Resumed => {
                use cpi::reason::ReasonCode::{AdapterDown, PeerUnreachable};
                shown.filter(|reason| !matches!(reason.code, PeerUnreachable | AdapterDown))
            }
            EventKind::Ended
            | EventKind::Waiting
            | EventKind::AttemptEnded
            | EventKind::CancelRequested
            | EventKind::Frozen => self.reason.clone(),
            _ => shown,
        }
    }
}
