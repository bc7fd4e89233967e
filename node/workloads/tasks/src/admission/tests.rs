//! Tests of the limiter against a simulated node on a virtual clock, and of the slots around it.

use super::limiter::{LIMIT_MAX, LIMIT_MIN, QUEUE_MIN, SLOT_TTL, TARGET};
use super::*;
use futures::FutureExt as _;
use std::collections::{BTreeMap, VecDeque};

const SECONDS: u64 = 60;

fn requests(project: &str) -> Lane {
    Lane::Requests(project.to_owned())
}

/// What happened to one project's submissions.
#[derive(Debug, Default)]
struct Outcomes {
    refused: u64,
    /// From submission to decision, in ms.
    decisions: Vec<u64>,
}

impl Outcomes {
    fn p99_ms(&self) -> u64 {
        let mut sorted = self.decisions.clone();
        sorted.sort_unstable();
        sorted[sorted.len() * 99 / 100]
    }
}

/// Offers each project's rate per second to a node that decides `capacity` tasks per second, oldest first.
fn simulate(capacity: u64, rates: &[(&'static str, u64)]) -> BTreeMap<&'static str, Outcomes> {
    let (begin, mut limiter, mut deciding) = (Instant::now(), Limiter::default(), VecDeque::new());
    let mut outcomes: BTreeMap<&str, Outcomes> = BTreeMap::new();
    for ms in 0..SECONDS * 1000 {
        let due = |rate: u64| 0..(ms + 1) * rate / 1000 - ms * rate / 1000;
        for (project, rate) in rates {
            for _ in due(*rate) {
                if let Some((refused, _)) = limiter.enqueue(requests(project), (*project, ms)) {
                    outcomes.entry(refused).or_default().refused += 1;
                }
            }
        }
        while let Some((slot, waiter)) = limiter.grant(begin + Duration::from_millis(ms), |_| true) {
            deciding.push_back((slot, waiter, ms));
        }
        for (slot, (project, submitted), admitted) in due(capacity).filter_map(|_| deciding.pop_front()) {
            limiter.release(slot, Some(Duration::from_millis(ms - admitted)));
            outcomes.entry(project).or_default().decisions.push(ms - submitted);
        }
    }
    outcomes
}

#[test]
fn at_five_times_its_capacity_a_node_stays_busy_and_decides_within_two_seconds() {
    for capacity in [400, 1_000, 10_000] {
        let flood = &simulate(capacity, &[("flood", 5 * capacity)])["flood"];
        assert_eq!(flood.decisions.len() as u64, capacity * SECONDS);
        assert!(flood.refused > 39 * capacity * SECONDS / 10);
        assert!(flood.p99_ms() < 2_000, "{} ms at {capacity} a second", flood.p99_ms());
    }
}

#[test]
fn nothing_is_refused_below_the_capacity() {
    let outcomes = simulate(1_000, &[("one", 990)]);
    assert_eq!((outcomes["one"].refused, outcomes["one"].p99_ms()), (0, 0));
}

#[test]
fn a_quiet_project_is_served_and_floods_share_the_rest_equally() {
    let outcomes = simulate(1_000, &[("large", 8_000), ("small", 2_000), ("quiet", 100)]);
    assert_eq!(outcomes["quiet"].refused, 0);
    assert!(outcomes["quiet"].p99_ms() < 300, "{}", outcomes["quiet"].p99_ms());
    for flood in ["large", "small"] {
        let per_second = outcomes[flood].decisions.len() as u64 / SECONDS;
        assert!((440..=460).contains(&per_second), "{flood}: {per_second}");
    }
}

#[test]
fn a_slow_node_lowers_its_limit_but_refuses_no_client_that_waits_for_its_responses() {
    const STEP: Duration = Duration::from_millis(20);
    let (mut now, mut limiter, mut deciding) = (Instant::now(), Limiter::default(), VecDeque::new());
    (0..QUEUE_MIN).for_each(|_| assert_eq!(limiter.enqueue(requests("burst"), ()), None));
    for _ in 0..10_000 {
        deciding.extend(std::iter::from_fn(|| limiter.grant(now, |_| true)).map(|(slot, ())| (slot, now)));
        now += STEP;
        let (slot, admitted) = deciding.pop_front().expect("the node is never idle");
        limiter.release(slot, Some(now - admitted));
        assert_eq!(limiter.enqueue(requests("burst"), ()), None);
    }
    assert!(limiter.limit() < 2 * (TARGET.as_millis() / STEP.as_millis()) as usize, "{}", limiter.limit());
}

#[test]
fn the_limit_recovers_after_slow_decisions() {
    let mut limiter = Limiter::<()>::default();
    limiter.release(0, Some(2 * TARGET));
    assert_eq!(limiter.limit(), LIMIT_MIN);
    (0..2 * LIMIT_MAX).for_each(|_| limiter.release(0, Some(TARGET)));
    assert_eq!(limiter.limit(), LIMIT_MAX);
}

#[test]
fn tasks_that_get_no_answer_give_up_their_slots() {
    let (now, mut limiter) = (Instant::now(), Limiter::default());
    (0..2 * LIMIT_MAX).for_each(|_| assert_eq!(limiter.enqueue(requests("one"), ()), None));
    let mut granted = |now| std::iter::from_fn(|| limiter.grant(now, |_| true)).count();
    assert_eq!([now, now + SLOT_TTL / 2, now + SLOT_TTL].map(&mut granted), [LIMIT_MAX, 0, LIMIT_MAX]);
}

#[test]
fn elements_are_never_refused_and_take_no_room_from_requests() {
    let mut limiter = Limiter::default();
    (0..10_000).for_each(|_| assert_eq!(limiter.enqueue(Lane::Elements("one".to_owned()), 0), None));
    let refused: Vec<usize> = (0..1_000).filter_map(|number| limiter.enqueue(requests("one"), number)).collect();
    assert_eq!(refused, (QUEUE_MIN + LIMIT_MAX..1_000).collect::<Vec<_>>());
}

#[test]
fn a_freed_slot_passes_over_callers_that_have_left() {
    let admission = Admission::default();
    let mut slots: Vec<Slot> = (0..LIMIT_MAX).map(|_| admission.admit("a").now_or_never().unwrap().unwrap()).collect();
    let mut waiting: Vec<_> = (0..4 * LIMIT_MAX).map(|_| admission.enqueue(requests("a"))).collect();
    assert_eq!(waiting.last_mut().unwrap().try_recv().err(), Some(oneshot::error::TryRecvError::Closed));
    let mut quiet = admission.enqueue(requests("b"));
    drop(waiting);
    slots.clear();
    assert!(quiet.try_recv().is_ok());
    assert_eq!(admission.lock().waiting(), 0);
}

#[test]
fn a_refusal_tells_the_client_when_to_retry() {
    let error = ApiError::from(Overloaded);
    assert_eq!((error.code.status(), error.retry_after_s, error.reason), (429, Some(1), None));
}

#[test]
fn slots_last_longer_while_decisions_are_slow() {
    let (mut limiter, now) = (Limiter::default(), Instant::now());
    limiter.release(0, Some(2 * TARGET));
    assert_eq!(limiter.limit(), LIMIT_MIN);
    (0..3 * LIMIT_MIN).for_each(|number| assert_eq!(limiter.enqueue(requests("one"), number), None));
    let granted = |at| std::iter::from_fn(|| limiter.grant(at, |_| true)).count();
    assert_eq!([now, now + 7 * SLOT_TTL, now + 8 * SLOT_TTL].map(granted), [LIMIT_MIN, 0, LIMIT_MIN]);
}
