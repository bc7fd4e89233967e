//! Tests of the rules that take a replica out and bring it back, and of the retry budget.

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const AROUND: Surroundings = Surroundings {
    served: 0,
    has_check: true,
    is_waited_for: true,
    streams: 0,
    is_on_trial: false,
    stall_timeout: Duration::from_secs(300),
};

fn after_failures(now: Instant, requests: impl IntoIterator<Item = u64>) -> Health {
    let mut health = Health::default();
    for request in requests {
        health.failed(now, request, "it returned 500", 0);
        health.failed_alone(request);
    }
    health
}

#[test]
fn a_check_tells_a_bad_request_from_a_broken_replica() {
    let now = Instant::now();
    for (outcome, is_out) in
        [(Checked::Passed, false), (Checked::Unclear, false), (Checked::Failed("500".into()), true)]
    {
        let mut health = after_failures(now, [7; 50]);
        assert!(health.is_avoided(now) && health.begins_check(now, false) && !health.begins_check(now, false));

        health.checked(now, outcome);
        health.review(now, Surroundings { served: 9, ..AROUND });
        assert_eq!(health.fault().is_some(), is_out);
        assert!(!health.is_avoided(now));
    }
}

#[test]
fn without_a_check_only_different_requests_count() {
    let now = Instant::now();
    let around = Surroundings { has_check: false, ..AROUND };
    let is_out = |mut health: Health, around| {
        health.review(now, around);
        health.fault().is_some()
    };

    assert!(!is_out(after_failures(now, [7; 50]), Surroundings { served: 9, ..around }));
    assert!(!is_out(after_failures(now, 0..5), around));
    assert!(is_out(after_failures(now, 0..5), Surroundings { served: 1, ..around }));
    assert!(is_out(after_failures(now, 0..10), around));
    assert!(is_out(after_failures(now, [7; 10]), Surroundings { is_on_trial: true, ..around }));
}

#[test]
fn a_replica_returns_after_three_trials_but_not_for_ever() {
    let mut now = Instant::now();
    let mut health = Health::default();
    for round in 1..=3 {
        for _ in 0..3 {
            health.served(now);
            health.blame(now, "it returned 500");
        }
        assert!(health.fault().is_some() && !health.takes_trial(now));

        now += 6 * SECOND;
        for _ in 0..3 {
            assert_eq!(health.takes_trial(now), round < 3);
            health.assigned(now);
            assert!(!health.takes_trial(now));
            health.served(now);
        }
        assert_eq!(health.fault().is_some(), round == 3);
    }
}

#[test]
fn long_requests_are_no_stall_while_checks_pass() {
    for (requests, passes, is_out) in [(3, true, false), (1, false, false), (3, false, true)] {
        let mut now = Instant::now();
        let mut health = Health::default();
        (0..requests).for_each(|_| health.assigned(now));

        for _ in 0..400 {
            now += SECOND;
            health.waited(SECOND);
            health.review(now, AROUND);
            if health.begins_check(now, true) && passes {
                health.checked(now, Checked::Passed);
            }
        }
        assert_eq!(health.fault().is_some(), is_out);
    }
}

#[test]
fn streams_that_stop_flowing_are_a_stall_unless_checks_pass() {
    for (streams, outcome, is_out) in [
        (1, None, true),
        (1, Some(Checked::Unclear), false),
        (3, Some(Checked::Unclear), true),
        (3, Some(Checked::Passed), false),
    ] {
        let mut now = Instant::now();
        let mut health = Health::default();

        for _ in 0..400 {
            now += SECOND;
            health.waited(SECOND);
            health.review(now, Surroundings { is_waited_for: false, streams, ..AROUND });
            if health.begins_check(now, true)
                && let Some(outcome) = outcome.clone()
            {
                health.checked(now, outcome);
            }
        }
        assert_eq!(health.fault().is_some(), is_out, "{streams} streams, {outcome:?}");
    }
}

#[test]
fn a_replica_that_is_overtaken_has_stalled_only_once_no_request_keeps_it_busy() {
    let start = Instant::now();
    let mut health = Health::default();
    health.waited(SILENCE);
    assert!(health.begins_check(start, true));
    (0..5).for_each(|_| health.overtaken(start));

    let now = start + 60 * SECOND;
    health.review(now, AROUND);
    assert!(health.fault().is_none() && health.is_avoided(now));

    health.review(now, Surroundings { is_waited_for: false, ..AROUND });
    assert!(health.fault().is_some());
    health.checked(now, Checked::Passed);
    assert!(health.fault().is_none() && !health.is_avoided(now));
}

#[test]
fn retries_that_fail_add_a_fifth_and_those_that_help_are_free() {
    for (helps, expected) in [(false, 2090..2101), (true, 10_000..10_001)] {
        let mut memory = Memory::default();
        let mut retries = 0;
        for request in 0..10_000 {
            memory.admit(Instant::now(), request);
            if memory.can_retry() {
                memory.charge_retry();
                memory.refund(u32::from(helps));
                retries += 1;
            }
        }
        assert!(expected.contains(&retries), "{retries}");
    }
}

#[test]
fn a_request_that_has_gone_bad_counts_once() {
    let mut memory = Memory::default();
    assert!(!memory.note_failure(1));

    for _ in 0..2 {
        memory.note_served(1);
        assert!(memory.note_failure(1));
        assert!(!memory.note_failure(1));
    }
}

#[test]
fn a_request_is_refused_once_a_second_replica_has_died_of_it() {
    let start = Instant::now();
    let at = |seconds: u32| start + seconds * SECOND;
    let mut memory = Memory::default();

    memory.note_served(1);
    assert_eq!(memory.note_crash(at(1), 1, at(0)), Suspicion::Cleared);
    assert_eq!(memory.note_crash(at(1), 2, at(0)), Suspicion::Possible);
    assert_eq!(memory.note_crash(at(2), 2, at(0)), Suspicion::Possible);
    assert!(memory.admit(at(2), 2));

    assert_eq!(memory.note_crash(at(4), 2, at(3)), Suspicion::Likely);
    assert!(!memory.admit(at(5), 2) && memory.admit(at(5), 1) && memory.admit(at(700), 2));
}
