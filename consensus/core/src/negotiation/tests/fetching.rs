//! Chips are lent while a run's files are fetched.

use super::net::Net;
use super::{chips, submission, task_id};
use crate::negotiation::{Attempt, HostInput, Input, NegotiationConfig, RunNotice};

const HOUR_MS: u64 = 3_600_000;

/// Submits a task at region 0, and returns its run at region 1.
fn submit(net: &mut Net, n: u64, count: u32, hours: u64) -> Option<Attempt> {
    let mut spec = chips(Some(count), None);
    spec.max_runtime.ms = hours * HOUR_MS;
    net.gossip();
    net.feed(0, Input::Submit(Box::new(submission(n, &spec))));
    net.settle();
    net.nodes[1].runs.keys().copied().find(|run| run.task == task_id(n))
}

/// One server with 8 chips, and a run on `count` of them whose files need another hour.
fn fetching(count: u32) -> (Net, Attempt) {
    let mut net = Net::of(&[(0, 0), (1, 8)], NegotiationConfig::default());
    let attempt = submit(&mut net, 1, count, 24).expect("it fits");
    net.nodes[1].runs.insert(attempt, false);
    net.feed_host(1, HostInput::Fetching { attempt, left_ms: HOUR_MS, is_waiting: true });
    net.settle();
    (net, attempt)
}

#[test]
fn only_tasks_that_end_in_time_borrow_and_the_run_starts_after_them() {
    let (mut net, run) = fetching(6);
    assert_eq!(submit(&mut net, 2, 4, 24), None, "a long task would keep the chips");
    let beside = submit(&mut net, 3, 2, 24).expect("it leaves the lent chips");
    let borrower = submit(&mut net, 4, 4, 1).expect("it ends in time");
    net.feed_host(1, HostInput::Fetched(run));
    net.settle();
    assert!(!net.nodes[1].runs[&run], "its chips are in use");
    assert_eq!(submit(&mut net, 5, 1, 1), None, "nothing more is lent");
    net.end_run(1, borrower);
    net.settle();
    assert_eq!(net.nodes[1].runs, [(run, true), (beside, true)].into());
}

#[test]
fn a_loan_survives_a_restart() {
    let (mut net, run) = fetching(8);
    let borrower = submit(&mut net, 2, 8, 1).expect("it ends in time");
    net.crash(1);
    net.start(1);
    net.feed(1, Input::Run(run, RunNotice::Staged));
    net.wait(1_000);
    net.settle();
    assert!(!net.nodes[1].runs[&run], "its chips are in use");
    net.end_run(1, borrower);
    net.settle();
    assert!(net.nodes[1].runs[&run]);
}
