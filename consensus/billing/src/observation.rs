//! What billing learns from placement, and its derivation from the negotiator's records.

use crate::allocation::Event;
use crate::money::Currency;
use crate::rating::Terms;
use consensus_base::time::Timestamp;
use consensus_core::custody::{Binding, CustodyRecord};
use consensus_core::negotiation::{
    EndedRun, LeasePhase, LeaseRecord, Record, Restored, RunNotice, RunOutcome, Target, TaskState, read_document,
};
use cpi::ids::{Fence, LeaseId, MemberId, TaskId};
use cpi::reason::{Fault, Reason};
use cpi::resource::Quantity;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};

/// A fact about a run. All observations but `Sent` may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// The node started. Must be the first observation; meters of other runs than these are closed.
    Restarted {
        /// The leases that this region still grants.
        leases: BTreeSet<RunId>,
    },
    /// Provider: a lease is bound.
    Leased {
        /// The run.
        run: RunId,
        /// The terms of the acceptance.
        terms: Terms,
        /// The capacity leased.
        quantity: Quantity,
        /// Whether the run is frozen when its lease expires.
        freezes: bool,
    },
    /// Provider: the run has volumes of this size in addition to its leased capacity.
    Volumes(RunId, u64),
    /// Provider: this many more bytes of the run's outputs or logs were sent to another region.
    Sent(RunId, u64),
    /// Provider: the program runs, for the first time or again.
    Running(RunId),
    /// Provider: the run is frozen.
    Frozen(RunId),
    /// Provider: the run ended.
    Ended(RunId, Outcome),
    /// Provider: the lease is gone. Without an earlier `Ended`, the run was superseded.
    Settled(RunId),
    /// Buyer: the state of one of its tasks changed.
    Task(TaskProgress),
    /// Buyer: a run is over, but is not the one whose outcome ends its task.
    Replaced(RunId, Ending),
    /// Both: a machine or reservation changed.
    #[serde(skip)]
    Allocation(Event),
}

/// How a run ended, according to its provider's signed report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Elapsed time, if the backend reports it.
    pub wall_ms: Option<u64>,
    /// Processor time.
    pub cpu_ms: u64,
    /// Peak memory use.
    pub memory_peak_bytes: u64,
    /// Size of the outputs and logs.
    pub result_bytes: u64,
    /// Whether the provider caused a failure.
    pub is_provider_fault: bool,
}

/// The buyer's record of an award.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Award {
    /// The region that runs the task.
    pub provider: MemberId,
    /// The terms of its acceptance.
    pub terms: Terms,
    /// The capacity leased. Unknown if the award was made by a custodian or recovered after a crash.
    pub quantity: Option<Quantity>,
    /// When the run was bound. It cannot have started earlier.
    pub at: Timestamp,
}

/// The buyer's record of a run's end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// When the end was recorded. The run cannot have been of use later.
    pub at: Timestamp,
    /// The elapsed time that the provider reported with the result, if known.
    pub wall_ms: Option<u64>,
    /// Whether the run was given up or failed through the provider's fault.
    pub is_lost: bool,
}

/// The state of a task, from its custody record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskProgress {
    /// The task.
    pub task: TaskId,
    /// The run that is bound, if any.
    pub bound: Option<(Fence, Award)>,
    /// Whether that run has started.
    pub is_running: bool,
    /// The end of that run, if its outcome ended the task.
    pub ending: Option<Ending>,
    /// Whether the task has ended.
    pub is_ended: bool,
}

/// What a node has stored about a task. Billing reads it when it meets a run that it has no complete record of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskFacts {
    /// The region that the task was submitted to, which pays for it.
    pub origin: MemberId,
    /// The project that is charged there.
    pub project: SmolStr,
    /// The longest that one run may take, with the time that it needs to stop.
    pub max_runtime_ms: u64,
    /// Its current state.
    pub progress: TaskProgress,
    /// Its earlier runs.
    pub replaced: Vec<(Fence, Ending)>,
}

fn is_provider_fault(reason: Option<&Reason>) -> bool {
    reason.is_some_and(|reason| reason.code.fault() == Fault::Provider)
}

fn terms(lease: LeaseId, target: &Target, price_hour_micro: u64, currency: &str) -> Terms {
    let (pool, class) = (target.pool.clone(), target.class.clone());
    Terms { lease, pool, class, price_hour_micro, currency: Currency::new(currency) }
}

/// The storage that a run's task requests beyond its lease: that of the volumes which are not on its servers.
fn platform_volume_bytes(lease: &LeaseRecord) -> Option<u64> {
    // This runs on the placement path, and few tasks have volumes.
    if !lease.facts.profile.needs.has_scratch_volumes {
        return None;
    }

    let task = read_document(&lease.document).ok().filter(|task| !task.volumes.is_empty())?;
    let mut variants = std::iter::once(&task.resources).chain(task.variants.iter().map(|variant| &variant.resources));
    let each = variants.nth(lease.target.variant.into())?.storage.0.saturating_add(task.volume_bytes());
    each.saturating_mul(task.ranks.into()).checked_sub(lease.quantity.storage_bytes)
}

impl From<&RunOutcome> for Outcome {
    fn from(outcome: &RunOutcome) -> Self {
        let files = outcome.outputs.iter().chain(&outcome.logs);
        Self {
            wall_ms: Some(outcome.wall_ms).filter(|ms| *ms > 0),
            cpu_ms: outcome.cpu_ms,
            memory_peak_bytes: outcome.memory_peak_bytes,
            result_bytes: files.fold(0, |sum, file| sum.saturating_add(file.size_bytes)),
            is_provider_fault: is_provider_fault(outcome.reason.as_ref()),
        }
    }
}

impl From<&Binding> for Award {
    fn from(bound: &Binding) -> Self {
        let terms = terms(bound.lease, &bound.target, bound.price_hour_micro, &bound.currency);
        Self { provider: bound.provider, terms, quantity: None, at: bound.at }
    }
}

impl From<&EndedRun> for Ending {
    fn from(run: &EndedRun) -> Self {
        Self { at: run.at, wall_ms: None, is_lost: run.logs.is_none() || is_provider_fault(run.reason.as_ref()) }
    }
}

impl From<&CustodyRecord> for TaskProgress {
    fn from(custody: &CustodyRecord) -> Self {
        let end = custody.end.as_deref();
        let binding = custody.binding.as_deref().filter(|bound| end.is_none_or(|end| end.fence == Some(bound.fence)));
        let bound = binding.map(|bound| (bound.fence, bound.into()));
        // Until it is closed, an end may be replaced by that of a custodian which adopted the task.
        let ending = end.filter(|_| custody.closed).and_then(|end| {
            let outcome = Outcome::from(end.outcome.as_ref()?);
            Some(Ending { at: end.at, wall_ms: outcome.wall_ms, is_lost: outcome.is_provider_fault })
        });
        let is_running = custody.state == TaskState::Running;
        Self { task: custody.task, bound, is_running, ending, is_ended: custody.closed }
    }
}

impl Observation {
    /// Passes the observations in `records`, which member `me` has made durable, to `emit`.
    pub fn of_records(me: MemberId, records: &[Record], mut emit: impl FnMut(Self)) {
        let leased = |record: &Record| match record {
            Record::Stay(stay) => stay.run.as_ref().map(|site| ((stay.task, site.fence), site.quantity)),
            _ => None,
        };
        let quantities: BTreeMap<_, _> = records.iter().filter_map(leased).collect();
        for record in records {
            match record {
                Record::Lease(lease) => Self::of_lease(lease, &mut emit),
                Record::LeaseSettled(run) => emit(Self::Settled(*run)),
                Record::Custody(custody) if custody.origin == me && custody.runs > 0 => {
                    let mut progress = TaskProgress::from(&**custody);
                    if let Some((fence, award)) = &mut progress.bound {
                        award.quantity = quantities.get(&(custody.task, *fence)).copied();
                    }
                    emit(Self::Task(progress));
                }
                Record::EndedRun(run) => {
                    emit(Self::Replaced(RunId { task: run.task, fence: run.fence }, (&**run).into()))
                }
                _ => {}
            }
        }
    }

    /// Passes the observations in the state that member `me` loaded at its start to `emit`.
    pub fn of_restart(me: MemberId, restored: &Restored, mut emit: impl FnMut(Self)) {
        emit(Self::Restarted { leases: restored.leases.iter().map(|lease| lease.attempt).collect() });
        restored.leases.iter().for_each(|lease| Self::of_lease(lease, &mut emit));
        let own = restored.tasks.iter().filter(|task| task.custody.origin == me);
        own.for_each(|task| emit(Self::Task((&task.custody).into())));
    }

    /// The observation in a report of the executor. Ends are taken from the lease instead, which knows of evictions.
    pub fn of_notice(run: RunId, notice: &RunNotice) -> Option<Self> {
        match notice {
            RunNotice::Started => Some(Self::Running(run)),
            RunNotice::Frozen => Some(Self::Frozen(run)),
            _ => None,
        }
    }

    fn of_lease(lease: &LeaseRecord, emit: &mut impl FnMut(Self)) {
        if lease.phase == LeasePhase::Accepted {
            return;
        }
        let terms = terms(lease.lease, &lease.target, lease.price_hour_micro, &lease.currency);
        emit(Self::Leased { run: lease.attempt, terms, quantity: lease.quantity, freezes: !lease.finish_on_partition });
        if let Some(bytes @ 1..) = platform_volume_bytes(lease) {
            emit(Self::Volumes(lease.attempt, bytes));
        }
        if let (LeasePhase::Ended, Some(outcome)) = (lease.phase, &lease.outcome) {
            emit(Self::Ended(lease.attempt, outcome.into()));
        }
    }
}
