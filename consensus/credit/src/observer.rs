//! Derives evidence from the records that the negotiator stores.
//!
//! A member is judged on the tasks that this node holds, and a partner on the leases of its pools. Failures of the
//! submitter's program and cancellations are no evidence either way. The cause of a run's end refines its reason code.

use crate::evidence::{Citation, Evidence, Kind, Subject};
use consensus_base::time::Timestamp;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{Actor, Cause, EndedRun, EventKind, LeasePhase, LeaseRecord, Record, TaskEvent};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Fault, Reason, ReasonCode};
use cpi::run::RunId;
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};

/// For this long after an outage of this node, in ms, a provider's silence is not held against it.
const OUTAGE_GRACE_MS: u64 = 300_000;

/// An award whose run has not started.
#[derive(Debug, Clone, Copy)]
struct Award {
    run: RunId,
    provider: MemberId,
    promised_ms: u64,
    /// When the run was bound or, if it has inputs, when they arrived.
    ready: Option<Timestamp>,
}

/// Maps records to evidence. It remembers only open tasks, and need not be stored.
#[derive(Debug, Clone)]
pub struct Observer {
    me: MemberId,
    awards: BTreeMap<TaskId, Award>,
    /// Open tasks that can start as soon as they are bound.
    without_inputs: BTreeSet<TaskId>,
    excused_until: Timestamp,
}

impl Observer {
    /// An observer for a node that starts at `now`, which counts as the end of an outage.
    pub fn new(me: MemberId, now: Timestamp) -> Self {
        let mut observer = Self { me, awards: BTreeMap::new(), without_inputs: BTreeSet::new(), excused_until: now };
        observer.outage(now);
        observer
    }

    /// Notes that this node has been suspended or cut off until `now`.
    pub fn outage(&mut self, now: Timestamp) {
        self.excused_until = Timestamp(now.0.saturating_add(OUTAGE_GRACE_MS));
    }

    /// Notes that this node is connected to `connected` of the `peers` other active members. Reaching fewer than half
    /// is an outage of its own. Call it at least once in each lease period.
    pub fn connectivity(&mut self, now: Timestamp, connected: usize, peers: usize) {
        if connected * 2 < peers {
            self.outage(now);
        }
    }

    /// The evidence in `records`, which are durable. `partner_of` names the partner that supplies a local pool. Records
    /// that are written again give the same evidence with the same ids.
    pub fn observe(
        &mut self,
        now: Timestamp,
        records: &[Record],
        partner_of: impl Fn(&str) -> Option<SmolStr>,
    ) -> Vec<Evidence> {
        let me = Subject::Member(self.me);
        let evidence = records.iter().filter_map(|record| match record {
            Record::Task(task) if task.need.input_bytes == 0 => {
                self.without_inputs.insert(task.task);
                None
            }
            Record::Event(event) => self.of_event(event),
            Record::EndedRun(run) => self.of_abandoned_run(run, records),
            Record::Custody(custody) => self.of_custody(custody),
            Record::Unseated(custody) => self.of_custody(custody),
            Record::Lease(lease) => of_lease(now, lease, &partner_of),
            _ => None,
        });
        evidence.filter(|evidence| evidence.subject != me).collect()
    }

    fn is_excused(&self, at: Timestamp) -> bool {
        at < self.excused_until
    }

    fn of_event(&mut self, event: &TaskEvent) -> Option<Evidence> {
        let (run, provider) = (RunId { task: event.task, fence: event.fence? }, event.member?);
        let known = self.awards.get(&run.task).copied().filter(|award| (award.run, award.provider) == (run, provider));
        let (subject, citation) = (Subject::Member(provider), Citation::Run(run));
        let is_cancelled = event.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::Cancelled);
        match event.kind {
            // A custodian also stores the events of other origins.
            EventKind::Awarded | EventKind::Bound if event.actor == Actor::Origin(self.me) => {
                let promised_ms = known.map_or(event.facts.promised_start_ms, |award| award.promised_ms);
                let ready =
                    (event.kind == EventKind::Bound && self.without_inputs.contains(&run.task)).then_some(event.at);
                self.awards.insert(run.task, Award { run, provider, promised_ms, ready });
                None
            }
            EventKind::Staged => {
                self.awards.insert(run.task, Award { ready: Some(event.at), ..known? });
                None
            }
            EventKind::Declined | EventKind::TimedOut => {
                known?;
                self.awards.remove(&run.task);
                let (is_at_fault, detail) = match &event.reason {
                    Some(reason) if event.kind == EventKind::Declined => {
                        (reason.code.fault() == Fault::Provider, reason.to_string())
                    }
                    _ => (!self.is_excused(event.at), "no response to the award".to_owned()),
                };
                is_at_fault.then(|| Evidence::new(subject, Kind::AwardDropped, event.at, citation, detail))
            }
            // A run that is given up before it starts has waited at least that long.
            EventKind::Started | EventKind::RunEnded if event.kind == EventKind::Started || is_cancelled => {
                let award = known?;
                self.awards.remove(&run.task);
                let ready = award.ready.filter(|_| !self.is_excused(event.at))?;
                Evidence::of_start(subject, event.at, citation, award.promised_ms, event.at.0.saturating_sub(ready.0))
            }
            _ => None,
        }
    }

    /// A run that was lost, or that failed and is retried.
    fn of_abandoned_run(&mut self, run: &EndedRun, records: &[Record]) -> Option<Evidence> {
        self.awards.remove(&run.task);
        let reason = run.reason.as_ref()?;
        // The task's state is written together with its ended run.
        let facts = records.iter().rev().find_map(|record| match record {
            Record::Custody(custody) if custody.task == run.task => Some(&custody.facts),
            _ => None,
        });
        let cause = facts.map_or(Cause::Other, |facts| facts.cause_of(run.fence));

        let is_lost = run.logs.is_none();
        let is_silence = is_lost && (reason.code == ReasonCode::RunLost || reason.code.fault() == Fault::Network);
        let kind = if is_silence {
            (!self.is_excused(run.at)).then_some(Kind::RunFailed)
        } else {
            failure_kind(reason, cause)
        };
        let citation = Citation::Run(RunId { task: run.task, fence: run.fence });
        Some(Evidence::new(Subject::Member(run.provider), kind?, run.at, citation, reason.to_string()))
    }

    /// The run whose outcome ended its task.
    fn of_custody(&mut self, custody: &CustodyRecord) -> Option<Evidence> {
        let is_holder = custody.written.member == self.me;
        if custody.closed || !is_holder {
            self.awards.remove(&custody.task);
            self.without_inputs.remove(&custody.task);
        }
        let end = custody.end.as_deref().filter(|_| custody.closed && is_holder)?;
        let binding = custody.binding.as_deref().filter(|binding| end.fence == Some(binding.fence))?;
        let reason = end.outcome.as_ref()?.reason.as_ref();
        if reason.is_some() && custody.cancel.is_some() {
            return None;
        }
        of_outcome(
            Subject::Member(binding.provider),
            end.at,
            RunId { task: custody.task, fence: binding.fence },
            reason,
            custody.facts.cause_of(binding.fence),
        )
    }
}

fn of_lease(now: Timestamp, lease: &LeaseRecord, partner_of: impl Fn(&str) -> Option<SmolStr>) -> Option<Evidence> {
    let reason = lease.outcome.as_ref().filter(|_| lease.phase == LeasePhase::Ended)?.reason.as_ref();
    // Evictions and the node's disk are the sponsor's responsibility.
    if reason.is_some_and(|reason| matches!(reason.code, ReasonCode::PolicyRefused | ReasonCode::DiskFull)) {
        return None;
    }
    let cause = lease.facts.cause;
    of_outcome(Subject::Partner(partner_of(lease.target.pool.as_str())?), now, lease.attempt, reason, cause)
}

fn of_outcome(subject: Subject, at: Timestamp, run: RunId, reason: Option<&Reason>, cause: Cause) -> Option<Evidence> {
    let kind = reason.map_or(Some(Kind::AwardHonoured), |reason| failure_kind(reason, cause))?;
    Some(Evidence::new(subject, kind, at, Citation::Run(run), reason.map(ToString::to_string).unwrap_or_default()))
}

/// How a failure that the provider reported counts against it, if at all.
fn failure_kind(reason: &Reason, cause: Cause) -> Option<Kind> {
    match (cause, reason.code) {
        // A preemption and a pool's time limit keep the agreed terms. The buyer can cause a stall, a freeze or a ban.
        (Cause::Preemption | Cause::PoolTimeLimit | Cause::Stalled | Cause::Freeze | Cause::Ban, _) => None,
        (_, code) if code.fault() != Fault::Provider => None,
        // The provider took the capacity back, and left a running program time to save.
        (Cause::PlatformEviction, _)
        | (
            _,
            ReasonCode::NoCapacityNow
            | ReasonCode::HoldLost
            | ReasonCode::PolicyRefused
            | ReasonCode::PoolCordoned
            | ReasonCode::RegionDraining,
        ) => Some(Kind::AwardDropped),
        _ => Some(Kind::RunFailed),
    }
}
