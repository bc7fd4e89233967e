//! The in-memory state of one task at its origin.

use super::fair_queue::Rank;
use super::projects::Charge;
use super::round::Round;
use super::sizing::Sizing;
use crate::admission::{Admission, Guest, RunProfile, TaskKind};
use crate::custody::CustodyRecord;
use crate::negotiation::cause::Cause;
use crate::negotiation::cost::RunTime;
use crate::negotiation::directory::Directory;
use crate::negotiation::event::{Actor, DETAIL_CHARS_MAX, EventKind, TaskEvent, TaskState};
use crate::negotiation::external::Scores;
use crate::negotiation::facts::EventFacts;
use crate::negotiation::message::{Adopt, Attempt};
use crate::negotiation::need::{Need, Preferences};
use crate::negotiation::outage::interruptions_max;
use crate::negotiation::outcome::{EndedRun, RunOutcome};
use crate::negotiation::record::Record;
use crate::negotiation::target::Target;
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::reason::{Fault, Reason, ReasonCode};
use cpi::resource::Quantity;
use cpi::task::Retry;
use cpi::task::job::JobFeatures;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The origin's internal phase of a task.
#[derive(Debug)]
pub enum Phase {
    /// Waits for its turn.
    Ready,
    /// Waits for capacity or for its next round.
    Waiting,
    /// Asks regions.
    Placing(Box<Round>),
    /// A region accepted; the custodians are recording this revision.
    Binding(Box<Bound>, u64),
    /// A region runs it.
    Bound(Box<Bound>),
    /// The run ended; its results are being fetched.
    Collecting(Box<Bound>, Box<RunOutcome>),
    /// The end is being replicated at this revision; afterwards the given provider is acknowledged.
    Ending(u64, Option<(MemberId, Attempt)>),
}

/// A bound run as its origin sees it.
#[derive(Debug, Clone)]
pub struct Bound {
    /// The region that runs it.
    pub provider: MemberId,
    /// Under which fence.
    pub fence: Fence,
    /// Capacity subtracted from the local copy of the provider's digest.
    pub taken: Option<(Target, Quantity)>,
    /// When it was bound or resumed.
    pub bound_at: Monotonic,
    /// Whether the provider has confirmed the binding.
    pub acknowledged: bool,
    /// Lease expiry on this node's clock.
    pub lease_until: Monotonic,
    /// Whether the program was seen running.
    pub started: bool,
    /// When the program started, if this node saw it.
    pub began: Option<consensus_base::time::Timestamp>,
    /// The running time that its latest checkpoint preserves.
    pub saved_ms: u64,
    /// When the lease first expired, until it is renewed.
    pub silent_since: Option<Monotonic>,
    /// Whether a loss of the run is the buyer's doing.
    pub own_outage: super::charging::OwnOutage,
    /// Fetches that failed.
    pub fetches_failed: u32,
    /// When to retransmit the binding or cancellation, or retry the fetch.
    pub repeat_at: Monotonic,
}

/// A region's start estimate for a task that it declined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expected {
    /// Which region.
    pub member: MemberId,
    /// Tasks of all origins ahead of it in that region's waitlist.
    pub position: u32,
    /// The earliest start that is likely.
    pub low: Monotonic,
    /// The latest start that is likely.
    pub high: Monotonic,
}

/// An unfinished task that this node holds.
#[derive(Debug)]
pub struct Task {
    /// The resources required.
    pub need: Need,
    /// Content digest of `need`.
    pub need_digest: ContentDigest,
    /// The range of `need`, if the document omits amounts.
    pub sizing: Option<Sizing>,
    /// Placement constraints and preferences.
    pub wishes: Preferences,
    /// The document as JSON text.
    pub document: Bytes,
    /// Its `capacity`, `start` and `price_per_tonne`, which `document` lacks.
    pub flexibility: Option<Box<super::flexibility::Flexibility>>,
    /// What its origin decided when it admitted it.
    pub admission: Admission,
    /// The job features that `document` needs. They differ from those of `admission` only in spot capacity.
    pub features: JobFeatures,
    /// How many activity reports of its runs were recorded, and when the next may be.
    pub activity: (u32, Monotonic),
    /// How long a run can be charged.
    pub time: RunTime,
    /// What its runs have cost, and whether they have all ended. Known only if it has a budget.
    pub spent: (u64, bool),
    /// The most that it is charged, if it has a quote.
    pub ceiling: Option<Box<crate::negotiation::ceiling::Ceiling>>,
    /// The state of that for its bound run.
    pub ceiling_watch: super::ceiling::CeilingWatch,
    /// The retry policy.
    pub retry: Retry,
    /// The task's deadline, if any.
    pub deadline_at: Option<Monotonic>,
    /// The replicated record.
    pub custody: CustodyRecord,
    /// Number of events emitted.
    pub events: u32,
    /// Number of events already submitted for persisting.
    pub events_written: u32,
    /// The user-visible state.
    pub state: TaskState,
    /// The last waiting reason shown, kept to avoid writing it twice.
    pub shown: Option<ReasonCode>,
    /// The next backoff delay.
    pub backoff_ms: u64,
    /// Regions that refused a direct commit and must be asked for an offer.
    pub compare: BTreeSet<MemberId>,
    /// The internal phase.
    pub phase: Phase,
    /// Records for the next persist.
    pub unwritten: Vec<Record>,
    /// The cause that the provider reported with the latest outcome.
    pub cause: Cause,
    /// The bound run, while a replacement for it is being placed.
    pub overdue: Option<Box<super::overdue::Overdue>>,
    /// The latest fence that was issued while a run was overdue.
    pub unrecorded_fence: Option<Fence>,
    /// Whether its deadline passed.
    pub expired: bool,
    /// Why the last run was lost or failed.
    pub last_failure: Option<Reason>,
    /// Whether its run was lost. The region's other tasks are then likely being placed at the same time.
    pub displaced: bool,
    /// The provider of each earlier run that failed for no fault of the task. Those regions are asked last.
    pub failed_at: Vec<MemberId>,
    /// Runs that used no attempt, because they were evicted or interrupted.
    pub evictions: u32,
    /// Its wait for servers that have left a region's catalogue.
    pub shortage: Option<super::returning::Shortage>,
    /// Once regions were asked which of its inputs they have: those whose replies it waits for.
    pub sought: Option<BTreeSet<MemberId>>,
    /// Its wait for regions to confirm the digests by which it has no candidate.
    pub recheck: Option<super::rechecking::Recheck>,
    /// Whether its custodians changed in this incarnation. A region asked earlier knows only the previous ones.
    pub custodians_changed: bool,
    /// The current start estimate while it waits.
    pub expected: Option<Expected>,
    /// When an estimate was last requested.
    pub inquired: Option<Monotonic>,
    /// The region where it is counted for its spread preference.
    pub counted_at: Option<MemberId>,
    /// A description of the placement that its plan promised.
    pub promised: Option<String>,
    /// External scores obtained at submission.
    pub scores: Scores,
    /// Its project, and what it counts with there.
    pub charge: Charge,
    /// When it was submitted or resumed.
    pub queued: Monotonic,
    /// Its predicted run time, and the regions that list it.
    pub queue: super::enlisting::Queued,
    /// The quota or lack of capacity that stopped its last round. The stored reason changes only with its code.
    pub stopped_by: Option<Reason>,
}

impl Task {
    /// Counts the task at `member` for its spread preference. Before binding this is the likeliest region, so that
    /// tasks submitted together also avoid each other.
    pub fn counts_at(&mut self, member: Option<MemberId>, directory: &mut Directory) {
        let Some(label) = &self.wishes.spread else { return };
        for (member, add) in [(std::mem::replace(&mut self.counted_at, member), false), (member, true)] {
            if let Some(region) = member.and_then(|member| directory.get_mut(member)) {
                region.label(label, add);
            }
        }
    }

    /// Whether the retry policy allows another run. Interrupted runs do not count.
    pub fn has_attempts_left(&self) -> bool {
        let exempt = self.evictions.saturating_add(self.custody.facts.spot.exempt);
        self.custody.runs.saturating_sub(exempt) < self.retry.max_attempts
    }

    /// Whether one more interruption would use no attempt.
    pub fn may_be_interrupted(&self) -> bool {
        let interruptions = self.evictions.saturating_sub(self.history().free_runs);

        // A task whose document is unreadable has no attempts.
        self.retry.max_attempts > 0 && interruptions < interruptions_max(self.need.max_runtime_ms)
    }

    /// Exempts the latest run from the attempts, within the bound on interruptions.
    pub fn count_interruption(&mut self) {
        self.evictions += u32::from(self.may_be_interrupted());
    }

    /// Whether it is a verification probe. Repeating a lost one would only load a faulty provider further.
    pub fn is_probe(&self) -> bool {
        self.admission.kind == TaskKind::Probe
    }

    /// What a provider learns with the current `document`.
    pub fn profile(&self) -> RunProfile {
        let mut profile = RunProfile::from(&self.admission);
        profile.needs.features = self.features;
        self.set_learned_timeout(&mut profile);

        // Without a guest, a provider would take a custodian that has adopted the task for its origin.
        if self.custody.promised.member != self.custody.origin {
            profile.guest.get_or_insert(Guest::unnamed(self.custody.origin));
        }
        profile
    }

    /// Whether it was cancelled or has passed its deadline.
    pub fn is_stopping(&self) -> bool {
        self.custody.cancel.is_some() || self.expired
    }

    /// Clears the binding of a run that is given up, and records why.
    pub fn end_attempt(&mut self, now: Now, me: MemberId, provider: MemberId, why: Reason) {
        let preempted = self.custody.facts.spot.last_preempted;
        let is_preempted = self.custody.binding.as_ref().is_some_and(|binding| Some(binding.fence) == preempted);
        let fence = self.custody.binding.as_ref().map(|binding| binding.fence);
        let is_at_pool_limit = fence.is_some_and(|fence| self.custody.facts.cause_of(fence) == Cause::PoolTimeLimit);

        let is_failure = why.code.fault() != Fault::Submitter && !is_preempted && !is_at_pool_limit;
        self.failed_at.extend(is_failure.then_some(provider));
        self.last_failure = Some(why.clone());
        self.custody.unbind();
        let (actor, kind) = (Actor::Origin(me), EventKind::AttemptEnded);
        self.record_event(now, actor, kind, TaskState::Pending, Some(why), Some(provider), None, String::new());
    }

    /// Its id.
    pub fn id(&self) -> TaskId {
        self.custody.task
    }

    /// Position in its project's queues: priority first, then age.
    pub fn rank(&self) -> Rank {
        (100 - self.need.priority.min(100), self.id(), self.charge.project)
    }

    /// Appends an event to the history and sets the state.
    #[allow(clippy::too_many_arguments, reason = "the fields of one event")]
    pub fn record_event(
        &mut self,
        now: Now,
        actor: Actor,
        kind: EventKind,
        state: TaskState,
        reason: Option<Reason>,
        member: Option<MemberId>,
        target: Option<Target>,
        detail: String,
    ) {
        self.events += 1;
        self.state = state;
        self.meter_grant(now.wall);

        let mut detail = detail;
        if detail.len() > DETAIL_CHARS_MAX
            && let Some((cut, _)) = detail.char_indices().nth(DETAIL_CHARS_MAX)
        {
            detail.truncate(cut);
        }
        let fence = if self.overdue.is_some() { self.fence() } else { self.custody.fence };
        let fence = (fence.attempt > 0).then_some(fence);
        self.unwritten.push(Record::Event(Box::new(TaskEvent {
            task: self.custody.task,
            seq: self.events,
            at: now.wall,
            actor,
            kind,
            state,
            reason,
            fence,
            member,
            target,
            detail,
            facts: EventFacts::default(),
        })));
    }

    /// Sets the facts of the event that was just recorded.
    pub fn describe_event(&mut self, facts: EventFacts) {
        if let Some(Record::Event(event)) = self.unwritten.last_mut() {
            event.facts = facts;
        }
    }

    /// Records the end of a bound run whose result does not count. `collected` is true if its files were fetched.
    pub fn note_run(&mut self, now: Now, reason: Reason, collected: bool) {
        let (bound, outcome) = match &self.phase {
            Phase::Binding(bound, _) | Phase::Bound(bound) => (bound, None),
            Phase::Collecting(bound, outcome) => (bound, Some(outcome)),
            _ => return,
        };
        let run = EndedRun {
            task: self.custody.task,
            fence: bound.fence,
            run: self.custody.runs,
            provider: bound.provider,
            exit_code: outcome.and_then(|outcome| outcome.exit_code),
            signal: outcome.and_then(|outcome| outcome.signal),
            reason: Some(reason),
            logs: outcome.filter(|_| collected).map(|outcome| outcome.logs.clone()),
            at: now.wall,
        };
        let ending = outcome.filter(|_| collected).map_or(bound.own_outage.ending(now), |outcome| (&**outcome).into());
        self.end_charged(now, run.fence, ending);
        self.unwritten.push(Record::EndedRun(Box::new(run)));
    }

    /// Takes the unwritten records and appends the next revision of the custody record.
    pub fn take_records(&mut self) -> Vec<Record> {
        if self.custody.facts.failed_regions != self.failed_at || self.custody.facts.evictions != self.evictions {
            let facts = self.custody.facts_mut();
            facts.failed_regions.clone_from(&self.failed_at);
            facts.evictions = self.evictions;
        }
        self.events_written = self.events;
        self.custody.revision += 1;
        self.custody.events = self.events;
        self.custody.state = self.state;
        let mut records = std::mem::take(&mut self.unwritten);
        records.push(Record::Custody(Arc::new(self.custody.clone())));
        records
    }

    /// Discards unwritten records, after a round that found nothing new.
    pub fn drop_unwritten(&mut self) {
        self.unwritten.clear();
        self.events = self.events_written;
    }

    /// The `Adopt` message that makes the provider report to this node.
    pub fn adoption(&self, fence: Fence) -> Adopt {
        Adopt {
            attempt: Attempt { task: self.id(), fence },
            epoch: self.custody.written,
            custodians: self.custody.custodians.clone(),
            stop: self.is_stopping(),
            cancelled_ms_ago: 0,
        }
    }

    /// Whether the run has ended. Fetching results does not count against the deadline, but another run would.
    pub fn run_is_over(&self) -> bool {
        matches!(self.phase, Phase::Collecting(..) | Phase::Ending(..))
    }

    /// The bound run, if there is one.
    pub fn bound(&self) -> Option<&Bound> {
        match &self.phase {
            Phase::Binding(bound, _) | Phase::Bound(bound) | Phase::Collecting(bound, _) => Some(bound),
            _ => None,
        }
    }

    /// Mutable access to the bound run.
    pub fn bound_mut(&mut self) -> Option<&mut Bound> {
        match &mut self.phase {
            Phase::Binding(bound, _) | Phase::Bound(bound) | Phase::Collecting(bound, _) => Some(bound),
            _ => None,
        }
    }

    /// Whether `member` is bound under `attempt`.
    pub fn is_bound_to(&self, member: MemberId, attempt: &Attempt) -> bool {
        self.bound().is_some_and(|b| b.provider == member && b.fence == attempt.fence)
    }
}
