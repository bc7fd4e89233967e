//! Inputs of the negotiation state machine.

use super::action::PersistId;
use super::cause::Cause;
use super::credit::{CreditPolicy, CreditScores};
use super::digest::Digest;
use super::external::Scores;
use super::message::{Attempt, Message};
use super::need::{Need, Preferences};
use super::origin::spending::Allowance;
use super::outcome::RunOutcome;
use super::provider::{OwnPool, PriceSchedule, Restrictions, Signal};
use super::quota::Quota;
use crate::admission::{Admission, Evidence, Guest};
use bytes::Bytes;
use cpi::dictionary::Dictionary;
use cpi::identifier::Cpi;
use cpi::ids::ContentDigest;
use cpi::ids::{MemberId, PlanId, StableKey, TaskId};
use cpi::reason::Reason;
use cpi::resource::{Quantity, RegionPlace};
use cpi::task::Retry;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A task submitted to this node.
#[derive(Debug, Clone)]
pub struct Submission {
    /// Its id, allotted by the driver.
    pub task: TaskId,
    /// The submitter.
    pub principal: String,
    /// The client's idempotency key.
    pub idempotency_key: Option<String>,
    /// The document as JSON text.
    pub document: Bytes,
    /// The resources required.
    pub need: Need,
    /// Placement constraints and preferences.
    pub wishes: Preferences,
    /// Deadline in ms from submission, if any.
    pub deadline_ms: Option<u64>,
    /// What to do after a failed run.
    pub retry: Retry,
    /// Use exactly this plan's placement, or fail with `plan_changed`.
    pub plan: Option<PlanId>,
    /// External scores of the regions. If `plan` is set, the plan's scores apply instead.
    pub scores: Scores,
    /// What admission decided. Simulations and tests leave it out, and it is then inferred from the document.
    pub admission: Option<Box<Admission>>,
    /// The [`submission_proof`](super::recovery::submission_proof), which the driver adds.
    pub proof: Option<ContentDigest>,
}

impl Submission {
    /// The record that the document implies.
    pub fn inferred_admission(&self) -> Admission {
        let evidence = Evidence {
            principal: &self.principal,
            idempotency_key: self.idempotency_key.as_deref(),
            document: &self.document,
            need: &self.need,
            is_pinned: self.scores.pin().is_some(),
            profile: None,
        };
        evidence.admission()
    }
}

/// A request to collect offers without submitting a task.
#[derive(Debug, Clone)]
pub struct PlanRequest {
    /// Its id; the task made from it takes the same 128 bits.
    pub plan: PlanId,
    /// The task document that would be submitted.
    pub document: Bytes,
    /// The resources required.
    pub need: Need,
    /// Placement constraints and preferences.
    pub wishes: Preferences,
    /// Deadline in ms from submission, if any.
    pub deadline_ms: Option<u64>,
    /// Whether to hold the first choice for a while.
    pub hold: bool,
    /// External scores of the regions.
    pub scores: Scores,
}

/// An executor's report about a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunNotice {
    /// The inputs are fetched and verified.
    Staged,
    /// Staging or starting failed, before the program ran.
    Failed(Reason),
    /// The pool did not start the command, for a [`Cause::StartFailure`] or a [`Cause::OrderFailure`]. The origin places
    /// the task again without using an attempt.
    NotStarted(Box<RunOutcome>, Cause),
    /// The program runs.
    Started,
    /// The run is frozen because its lease expired.
    Frozen,
    /// The run ended; its outputs and logs are in the artifact store.
    Ended(Box<RunOutcome>),
    /// The executor cannot find the run, and the loss is permanent.
    Lost(Reason),
    /// What the run is doing besides its command, such as pulling an image.
    Activity(String),
    /// The run is pending on its platform (`Queued`), or the platform is down (`AdapterDown`).
    Waiting(Reason),
}

impl RunNotice {
    /// A [`Self::NotStarted`] without logs.
    pub fn not_started(reason: Reason, cause: Cause) -> Self {
        Self::NotStarted(Box::new(RunOutcome { reason: Some(reason), ..RunOutcome::default() }), cause)
    }
}

/// An event for the state machine to handle.
#[derive(Debug, Clone)]
pub enum Input {
    /// A task is submitted.
    Submit(Box<Submission>),
    /// A plan is requested.
    Plan(Box<PlanRequest>),
    /// Cancel a task of which this node is the origin or the holder.
    Cancel {
        /// The task.
        task: TaskId,
        /// The requester.
        principal: String,
    },
    /// A negotiation message from a peer or from this node. The driver has already verified signatures.
    Message {
        /// The sender.
        from: MemberId,
        /// The message received.
        message: Message,
    },
    /// A custody message from a peer.
    Custody {
        /// The sender.
        from: MemberId,
        /// The message received.
        message: Box<crate::custody::Message>,
    },
    /// The response to [`super::Action::Load`].
    Loaded {
        /// The task.
        task: TaskId,
        /// The stored task, if there is one.
        found: Option<crate::custody::Found>,
    },
    /// All persists up to this one are on disk.
    Persisted {
        /// The latest completed persist.
        up_to: PersistId,
    },
    /// A member's location and status, from the registry.
    Member {
        /// The member described.
        member: MemberId,
        /// Its region, city and country.
        place: RegionPlace,
        /// Whether its membership is active.
        active: bool,
    },
    /// A member left.
    MemberGone(MemberId),
    /// A capacity digest without its catalogue. Simulations and tests use it in place of the catalogue protocol.
    Digest(Arc<Digest>),
    /// A measured round trip; `None` when the peer is not connected.
    Rtt {
        /// The peer measured.
        member: MemberId,
        /// Milliseconds.
        rtt_ms: Option<u32>,
    },
    /// A transfer to or from a region completed; used to estimate the link's bandwidth.
    Moved {
        /// Which region.
        member: MemberId,
        /// How many bytes.
        bytes: u64,
        /// Duration of the transfer, in ms.
        ms: u64,
    },
    /// Descriptions of identifiers that digests name, for filters and prefixes.
    Identifiers {
        /// The owner of the identifiers.
        member: MemberId,
        /// Key and canonical text.
        identifiers: Vec<(StableKey, Cpi)>,
    },
    /// A newer dictionary took effect.
    Dictionary(Arc<Dictionary>),
    /// This region's own pools, as configured or as its adapters report.
    Pools(Vec<OwnPool>),
    /// Capacity used by other users of a shared platform, excluding Causeway's leases.
    Others {
        /// The pool.
        pool: String,
        /// The server class.
        class: String,
        /// Usage on each server of the class.
        taken: Vec<Quantity>,
    },
    /// A local pool was cordoned or uncordoned.
    Cordon {
        /// The pool.
        pool: String,
        /// Whether it refuses new work.
        cordoned: bool,
    },
    /// Replaces all credit scores.
    Credit(CreditScores),
    /// Replaces the weight and the minimum of credit scores.
    CreditPolicy(CreditPolicy),
    /// Replaces the weights, the served regions and the limits.
    Policy(Box<super::Policy>),
    /// Replaces the restrictions on new work in local pools.
    Restrict(Restrictions),
    /// The price or carbon intensity of a local pool changed.
    Signal {
        /// The pool.
        pool: String,
        /// What changed.
        signal: Signal,
    },
    /// The backend of a local pool stopped responding or recovered.
    PoolDown {
        /// The pool.
        pool: String,
        /// The failure; `None` on recovery.
        why: Option<String>,
    },
    /// This region started or stopped draining.
    Draining(bool),
    /// While true, only local tasks are accepted, because this node's view of the membership is stale.
    OwnOnly(bool),
    /// The host resumed from suspension, during which the monotonic clock did not advance.
    Woke,
    /// A report from the executor.
    Run(Attempt, RunNotice),
    /// Fetching a run's results completed or failed.
    Fetched {
        /// Which run.
        attempt: Attempt,
        /// The reason, on failure.
        result: Result<(), Reason>,
    },
    /// The mesh could not accept a message for this peer.
    PeerBusy {
        /// The peer.
        member: MemberId,
        /// The message's attempt, if it had one.
        attempt: Option<Attempt>,
        /// Whether the message was an ask. If so, the peer is treated as not having replied.
        question: bool,
    },
    /// While true, the region takes no new work, because it has no space for inputs and results.
    DiskFull(bool),
    /// While space is short: the origin that stores the most here, and the reason with which its work is declined.
    StoresMost(Option<(MemberId, String)>),
    /// A provider's run has a line for the history of a task that this node holds.
    RunNote(MemberId, Attempt, super::RunNote),
    /// This region's operator evicts the runs of another region's task.
    Evict {
        /// The task.
        task: TaskId,
        /// The operator's explanation for the origin. May be empty.
        why: String,
    },
    /// A stored [`super::Record::AllowedCustodians`], after a restart.
    AllowedCustodians(MemberId, BTreeSet<MemberId>),
    /// Replaces the quota of one of this region's projects. The driver stores quotas, and passes them in before `restore`.
    ProjectQuota(String, Quota),
    /// Replaces the quota of an origin at this provider.
    PartnerQuota(MemberId, Quota),
    /// Replaces or removes the tariffs of a local pool.
    PriceSchedule(String, Option<Arc<dyn PriceSchedule>>),
    /// Replaces or removes the restriction that a project's hard budgets put on placement.
    Allowance(String, Option<Allowance>),
    /// Like `Plan`, within the allowance of a project, and among the regions that have not banned the guest.
    ProjectPlan(String, Option<Guest>, Box<PlanRequest>),
}
