//! Runs whose provider or origin is away for a while.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::outage::PlannedStop;
use crate::negotiation::*;
use cpi::reason::ReasonCode;

/// A task of region 0 that has run for `minutes` in one of two other regions.
fn running_for(minutes: u64) -> (Net, usize, Attempt) {
    let mut net = Net::of(&[(0, 0), (1, 0), (1, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.settle();
    pass(&mut net, minutes);
    let provider = net.holder(0, task_id(1)).unwrap();
    let run = *net.nodes[provider].runs.keys().next().unwrap();
    (net, provider, run)
}

fn pass(net: &mut Net, minutes: u64) {
    for _ in 0..minutes * 12 {
        net.gossip();
        net.wait(5_000);
        net.settle();
    }
}

fn runs(net: &Net) -> u32 {
    net.nodes[0].disk.custody[&task_id(1)].runs
}

#[test]
fn a_run_survives_repeated_outages_of_its_provider_and_its_origin() {
    let (mut net, provider, run) = running_for(3);
    for (node, minutes) in [(provider, 2), (provider, 9), (0, 30), (provider, 30)] {
        net.crash(node);
        pass(&mut net, minutes);
        net.start(node);
        pass(&mut net, 1);
        assert!(net.nodes[provider].runs.contains_key(&run), "region {node} was away for {minutes} minutes");
    }
    net.end_run(provider, run);
    net.settle();
    assert_eq!((net.end(0, task_id(1)), runs(&net)), (Some(None), 1));
}

#[test]
fn the_wait_for_a_lost_provider_follows_the_age_of_the_run() {
    for (age, wait) in [(1, 0), (3, 10), (25, 25), (180, 180), (800, 720)] {
        let (mut net, provider, _) = running_for(age);
        net.crash(provider);
        pass(&mut net, wait);
        assert_eq!(net.holder(0, task_id(1)), Some(provider), "a run of {age} minutes");
        pass(&mut net, 1);
        assert_eq!(net.holder(0, task_id(1)), Some(3 - provider), "a run of {age} minutes");
    }
}

#[test]
fn results_are_awaited_for_as_long_as_the_run_took() {
    for (outage_minutes, expected_runs) in [(100, 1), (130, 2)] {
        let (mut net, provider, run) = running_for(0);
        let model = FileRef { path: "model".to_owned(), digest: cpi::ids::ContentDigest::of(b"m"), size_bytes: 1 };
        let outcome =
            RunOutcome { exit_code: Some(0), wall_ms: 120 * 60_000, outputs: vec![model], ..RunOutcome::default() };
        let ended = message::Ended {
            task: run.task,
            fence: run.fence,
            origin: net.nodes[0].member,
            outcome,
            cause: Default::default(),
            kept_servers: None,
        };
        net.fetch_result = Err(ReasonCode::PeerUnreachable.into());
        net.mail.push((provider, 0, Message::Ended(Box::new(ended))));
        net.settle();
        net.crash(provider);
        pass(&mut net, outage_minutes);
        net.fetch_result = Ok(());
        pass(&mut net, 1);
        assert_eq!(runs(&net), expected_runs);
        assert_eq!(net.end(0, task_id(1)), (expected_runs == 1).then_some(None));
    }
}

#[test]
fn a_run_on_an_unreachable_machine_is_awaited_like_one_in_a_lost_region() {
    for (minutes, expected_runs) in [(28, 1), (33, 2)] {
        let (mut net, provider, run) = running_for(30);
        net.feed_host(provider, HostInput::Unreachable([run].into()));
        pass(&mut net, minutes);
        net.feed_host(provider, HostInput::Unreachable([].into()));
        pass(&mut net, 1);
        assert_eq!(
            (runs(&net), net.nodes[provider].runs.contains_key(&run)),
            (expected_runs, expected_runs == 1),
            "{minutes}"
        );
    }
}

#[test]
fn a_full_region_that_does_not_renew_a_run_is_not_asked_to_replace_it() {
    let (mut net, mut spec) = (Net::of(&[(0, 0), (1, 0)], NegotiationConfig::default()), task());
    spec.resources.cpu.milli = net.nodes[1].pools[0].spec.classes[0].per_server.cpu_milli;
    net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
    net.settle();
    for _ in 0..60 {
        net.gossip();
        net.wait(5_000);
        net.mail.retain(|(.., message)| !matches!(message, Message::Renew(_)));
        net.settle();
    }
    assert_eq!(net.nodes[0].disk.custody[&task_id(1)].state, TaskState::Pending);
    pass(&mut net, 1);
    assert_eq!((net.nodes[0].disk.custody[&task_id(1)].state, runs(&net)), (TaskState::Running, 1));
}

#[test]
fn the_renewal_after_a_reported_freeze_is_recorded_once() {
    let (mut net, provider, run) = running_for(0);
    // Only a freeze near the end of the lease is put down to a missing renewal.
    net.now_ms += 23_000;
    net.feed(provider, Input::Run(run, RunNotice::Frozen));
    net.settle();
    let events = net.nodes[0].disk.custody[&run.task].events;
    pass(&mut net, 1);
    assert_eq!(net.nodes[0].disk.custody[&run.task].events, events + 1);
}

#[test]
fn the_thaw_of_a_run_that_its_own_region_froze_is_recorded_once() {
    let (mut net, provider, run) = running_for(0);
    net.feed(provider, Input::Run(run, RunNotice::Frozen));
    net.settle();
    let events = net.nodes[0].disk.custody[&run.task].events;

    pass(&mut net, 1);
    assert_eq!(net.nodes[0].disk.custody[&run.task].events, events, "a renewal does not thaw it");

    for _ in 0..2 {
        net.feed(provider, Input::Run(run, RunNotice::Started));
        net.settle();
        assert_eq!(net.nodes[0].disk.custody[&run.task].events, events + 1);
    }
}

fn counts_as_running(net: &Net, run: Attempt) -> bool {
    net.nodes[0].machine.as_ref().unwrap().held_runs(net.now()).is_running[&run]
}

#[test]
fn a_frozen_run_counts_for_budgets_again_even_if_the_report_of_its_thaw_is_lost() {
    let (mut net, provider, run) = running_for(0);
    net.feed(provider, Input::Run(run, RunNotice::Frozen));
    net.settle();
    pass(&mut net, 1);
    assert!(!counts_as_running(&net, run));

    net.feed(provider, Input::Run(run, RunNotice::Started));
    net.mail.clear();
    pass(&mut net, 1);
    assert!(counts_as_running(&net, run));
}

#[test]
fn a_frozen_run_that_is_cancelled_is_not_recorded_as_resumed() {
    let (mut net, provider, run) = running_for(0);
    net.feed(provider, Input::Run(run, RunNotice::Frozen));
    net.settle();
    net.stopping = Some([].into());
    net.feed(0, Input::Cancel { task: run.task, principal: "ada".to_owned() });
    net.settle();
    let events = net.nodes[0].disk.custody[&run.task].events;

    pass(&mut net, 1);
    assert_eq!(net.nodes[0].disk.custody[&run.task].events, events);
    assert!(!counts_as_running(&net, run));
}

#[test]
fn the_longest_stop_in_a_tasks_record_does_not_overflow() {
    let (mut net, provider, run) = running_for(3);
    net.crash(provider);
    net.crash(0);
    let stop = Some((run.fence, PlannedStop { incarnation: 1, for_ms: u64::MAX }));
    net.nodes[0].disk.custody.get_mut(&run.task).unwrap().facts_mut().provider_stop = stop;
    net.start(0);
    pass(&mut net, 15);
    assert_eq!(net.holder(0, run.task), Some(provider));
}

#[test]
fn a_planned_stop_is_announced_to_a_counterparty_whose_connection_is_new_or_down() {
    for stops_origin in [true, false] {
        let (mut net, provider, _) = running_for(3);
        let (stopping, other) = if stops_origin { (0, provider) } else { (provider, 0) };
        let counterparty = net.nodes[other].member;
        net.feed(stopping, Input::Rtt { member: counterparty, rtt_ms: None });

        let now = net.now();
        let machine = net.nodes[stopping].machine.as_mut().unwrap();
        machine.announce_stop(now, 1_800_000);

        let notices: Vec<_> = std::iter::from_fn(|| machine.poll_notice()).collect();
        let is_announced =
            notices.iter().any(|(to, notice)| *to == counterparty && matches!(notice, Notice::Stopping(_)));
        assert!(is_announced, "the origin stops: {stops_origin}");
    }
}

#[test]
fn a_repeated_announcement_reaches_a_member_that_has_connected_meanwhile() {
    let (mut net, provider, _) = running_for(3);
    net.delivers_notices = false;
    let idle = net.nodes[3 - provider].member;
    net.feed(0, Input::Rtt { member: idle, rtt_ms: None });
    net.update(0, |machine, now| machine.announce_stop(now, 1_800_000));
    net.feed(0, Input::Rtt { member: idle, rtt_ms: Some(10) });

    let now = net.now();
    let machine = net.nodes[0].machine.as_mut().unwrap();
    machine.announce_stop(now, 1_800_000);

    // This node has responded to itself. The test's network has lost the first notice to the provider.
    let recipients: std::collections::BTreeSet<_> =
        std::iter::from_fn(|| machine.poll_notice()).map(|(to, _)| to).collect();
    assert_eq!(recipients, [idle, net.nodes[provider].member].into());
}
