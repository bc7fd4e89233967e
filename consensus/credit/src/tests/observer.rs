//! Which records count for or against a provider.

use super::{PROVIDER, day};
use crate::{Kind, Observer, Subject};
use consensus_base::time::Timestamp;
use consensus_core::custody::{Binding, CancelMark, CustodyRecord, EndMark};
use consensus_core::negotiation::Canceller;
use consensus_core::negotiation::{
    Actor, Cause, EndedRun, EventKind, LeasePhase, LeaseRecord, Need, Record, RunOutcome, Seats, Target, TaskEvent,
    TaskRecord, TaskState,
};
use cpi::ids::{ContentDigest, Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::{Firmness, Quantity};
use cpi::run::RunId;
use std::sync::Arc;

const ME: MemberId = MemberId(1);
const OTHER: MemberId = MemberId(2);
const TASK: TaskId = TaskId([1; 16]);
const FENCE: Fence = Fence { epoch: Epoch { counter: 1, member: ME }, attempt: 1 };

fn target(pool: &str) -> Target {
    Target { variant: 0, pool: pool.into(), class: "c".into() }
}

fn outcome(code: Option<ReasonCode>) -> RunOutcome {
    RunOutcome { reason: code.map(Into::into), ..RunOutcome::default() }
}

fn event(kind: EventKind, minute: u64, code: Option<ReasonCode>, detail: &str) -> Record {
    Record::Event(Box::new(TaskEvent {
        task: TASK,
        seq: 1,
        at: Timestamp(day(1).0 + minute * 60_000),
        actor: Actor::Origin(ME),
        kind,
        state: TaskState::Placing,
        reason: code.map(Into::into),
        fence: Some(FENCE),
        member: Some(OTHER),
        target: None,
        detail: detail.to_owned(),
        facts: Default::default(),
    }))
}

fn closed(provider: MemberId, code: Option<ReasonCode>) -> CustodyRecord {
    let (lease, currency, at) = (LeaseId([1; 16]), "CNY".into(), day(1));
    let binding = Binding { fence: FENCE, provider, lease, target: target("p"), price_hour_micro: 0, currency, at };
    let (digest, reason) = (ContentDigest::of(b""), code.map(Into::into));
    CustodyRecord {
        task: TASK,
        origin: ME,
        custodians: vec![ME],
        former: None,
        promised: FENCE.epoch,
        written: FENCE.epoch,
        revision: 1,
        events: 1,
        state: TaskState::Succeeded,
        fence: FENCE,
        runs: 1,
        binding: Some(Arc::new(binding)),
        cancel: None,
        end: Some(Arc::new(EndMark { fence: Some(FENCE), digest, reason, outcome: Some(outcome(code)), at })),
        closed: true,
        facts: Default::default(),
    }
}

fn kinds(observer: &mut Observer, records: &[Record]) -> Vec<Kind> {
    let evidence = observer.observe(day(1), records, |_| None);
    assert!(evidence.iter().all(|evidence| evidence.subject == PROVIDER));
    evidence.iter().map(|evidence| evidence.kind).collect()
}

fn observed(records: &[Record]) -> Vec<Kind> {
    kinds(&mut Observer::new(ME, day(0)), records)
}

#[test]
fn an_end_counts_by_whose_fault_it_is() {
    let ended = |custody| observed(&[Record::Custody(Arc::new(custody))]);
    assert_eq!(ended(closed(OTHER, None)), [Kind::AwardHonoured]);
    assert_eq!(ended(closed(OTHER, Some(ReasonCode::Internal))), [Kind::RunFailed]);
    assert_eq!(ended(closed(OTHER, Some(ReasonCode::HoldLost))), [Kind::AwardDropped]);
    for code in [ReasonCode::ExitNonzero, ReasonCode::Oom, ReasonCode::Cancelled, ReasonCode::OriginUnreachable] {
        assert_eq!(ended(closed(OTHER, Some(code))), [], "{code}");
    }
    let cancel =
        Some(CancelMark { by: Canceller { principal: "user".to_owned(), member: None, is_budget: false }, at: day(1) });
    assert_eq!(ended(CustodyRecord { cancel, ..closed(OTHER, Some(ReasonCode::RunLost)) }), []);
    assert_eq!(ended(closed(ME, None)), [], "a region does not score itself");
    let written = Epoch { counter: 2, member: MemberId(3) };
    assert_eq!(ended(CustodyRecord { written, ..closed(OTHER, None) }), [], "another member holds the task");
}

#[test]
fn the_cause_of_an_end_refines_its_code() {
    let counted = |code, cause: Cause, fence| {
        let mut custody = closed(OTHER, Some(code));
        custody.facts_mut().ended_cause = Some((fence, cause));
        let records = [Record::Custody(Arc::new(custody))];
        Observer::new(ME, day(0)).observe(day(1), &records, |_| None).pop().map(|it| it.kind)
    };

    for (code, cause, expected) in [
        (ReasonCode::RunLost, Cause::Other, Some(Kind::RunFailed)),
        (ReasonCode::RunLost, Cause::PlatformEviction, Some(Kind::AwardDropped)),
        (ReasonCode::PoolCordoned, Cause::Other, Some(Kind::AwardDropped)),
        (ReasonCode::PolicyRefused, Cause::Eviction, Some(Kind::AwardDropped)),
        (ReasonCode::PolicyRefused, Cause::Ban, None),
        (ReasonCode::RunLost, Cause::Freeze, None),
        (ReasonCode::RunLost, Cause::Stalled, None),
        (ReasonCode::TimeLimit, Cause::PoolTimeLimit, None),
        (ReasonCode::RunLost, Cause::PoolTimeLimit, None),
    ] {
        assert_eq!(counted(code, cause, FENCE), expected, "{code} {cause:?}");
    }

    let earlier = Fence { attempt: 0, ..FENCE };
    assert_eq!(counted(ReasonCode::RunLost, Cause::Stalled, earlier), Some(Kind::RunFailed));
}

#[test]
fn silence_counts_unless_this_node_had_an_outage() {
    let lost = Record::EndedRun(Box::new(EndedRun {
        task: TASK,
        fence: FENCE,
        run: 1,
        provider: OTHER,
        exit_code: None,
        signal: None,
        reason: Some(ReasonCode::RunLost.into()),
        logs: None,
        at: day(1),
    }));
    let records = [event(EventKind::Awarded, 0, None, ""), event(EventKind::TimedOut, 0, None, ""), lost];
    let mut observer = Observer::new(ME, day(0));
    observer.connectivity(day(1), 1, 2);
    assert_eq!(kinds(&mut observer, &records), [Kind::AwardDropped, Kind::RunFailed]);
    observer.connectivity(day(1), 1, 3);
    assert_eq!(kinds(&mut observer, &records), []);
    assert_eq!(kinds(&mut Observer::new(ME, day(1)), &records), [], "it has just restarted");
}

#[test]
fn declining_counts_only_after_an_award() {
    let declined = event(EventKind::Declined, 0, Some(ReasonCode::HoldLost), "");
    assert_eq!(observed(std::slice::from_ref(&declined)), []);
    assert_eq!(observed(&[event(EventKind::Awarded, 0, None, ""), declined]), [Kind::AwardDropped]);
}

#[test]
fn a_start_is_measured_against_the_promise_and_excludes_the_transfer() {
    let mut awarded = event(EventKind::Awarded, 0, None, "");
    if let Record::Event(event) = &mut awarded {
        event.facts.promised_start_ms = 2_400_000;
    }

    let started = |staged, started| {
        observed(&[
            awarded.clone(),
            event(EventKind::Bound, 0, None, ""),
            event(EventKind::Staged, staged, None, ""),
            event(EventKind::Started, started, None, ""),
        ])
    };
    assert_eq!([started(0, 52), started(0, 53), started(10, 53)], [vec![], vec![Kind::LateStart], vec![]]);
}

#[test]
fn a_run_that_never_starts_is_late_unless_its_inputs_never_arrived() {
    let cancelled = |input_bytes, minute| {
        let (variants, residency, on_partition) = (Vec::new(), Vec::new(), Default::default());
        let need = Need { variants, max_runtime_ms: 1, input_bytes, residency, priority: 50, on_partition };
        let (principal, document) = ("user".to_owned(), Default::default());
        let task = TaskRecord {
            task: TASK,
            principal,
            idempotency_key: None,
            document,
            need,
            submitted: day(1),
            admission: Default::default(),
            proof: None,
        };
        observed(&[
            Record::Task(Arc::new(task)),
            event(EventKind::Bound, 0, None, ""),
            event(EventKind::RunEnded, minute, Some(ReasonCode::Cancelled), ""),
        ])
    };
    assert_eq!([cancelled(0, 1), cancelled(0, 3), cancelled(1, 3)], [vec![], vec![Kind::LateStart], vec![]]);
}

#[test]
fn a_partner_is_judged_on_the_leases_of_its_pools() {
    let ended = |pool, code| {
        let lease = LeaseRecord {
            attempt: RunId { task: TASK, fence: FENCE },
            lease: LeaseId([1; 16]),
            origin: OTHER,
            target: target(pool),
            server: 0,
            seats: Seats::default(),
            quantity: Quantity::default(),
            firmness: Firmness::Held,
            price_hour_micro: 0,
            currency: "CNY".into(),
            need: ContentDigest::of(b""),
            finish_on_partition: false,
            custodians: Vec::new(),
            epoch: FENCE.epoch,
            document: Default::default(),
            phase: LeasePhase::Ended,
            outcome: Some(outcome(code)),
            facts: Default::default(),
        };
        let partner_of = |pool: &str| (pool == "theirs").then(|| "acme".into());
        let evidence =
            Observer::new(ME, day(0)).observe(day(1), &[Record::Lease(Arc::new(lease))], partner_of).pop()?;
        assert_eq!(evidence.subject, Subject::Partner("acme".into()));
        Some(evidence.kind)
    };
    assert_eq!(ended("theirs", None), Some(Kind::AwardHonoured));
    assert_eq!(ended("theirs", Some(ReasonCode::RunLost)), Some(Kind::RunFailed));
    assert_eq!(ended("theirs", Some(ReasonCode::PolicyRefused)), None, "the sponsor evicted the run");
    assert_eq!(ended("ours", None), None);
}
