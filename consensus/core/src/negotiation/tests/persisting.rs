//! Nothing is promised before it is on disk, and a stalled disk delays only the actions that depend on it.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::{
    Action, Adopt, Attempt, Ended, FileRef, Input, Message, NegotiationConfig, Record, Renewed, RunNotice, RunOrder,
    RunOutcome,
};
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::{ContentDigest, Epoch, MemberId};
use cpi::reason::ReasonCode;
use cpi::task::{OnPartition, Retry};
use cpi::units::DurationText;

/// An origin without servers and a provider with one active run.
fn running() -> (Net, Attempt) {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.settle();
    let attempt = *net.nodes[1].runs.keys().next().expect("it was started");
    (net, attempt)
}

#[test]
fn an_acceptance_waits_for_its_lease_and_a_start_for_its_binding() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    // The ask arrives while the provider's disk is stalled.
    net.deliver(0, false);
    assert!(net.mail.is_empty(), "it sent a message before its lease was on disk");
    assert!(net.nodes[1].runs.is_empty(), "it prepared a run before its lease was on disk");
    net.sync(1, usize::MAX);
    assert!(matches!(net.mail.as_slice(), [(1, 0, Message::Accepted(_))]));
    // The acceptance arrives while the origin's disk is stalled.
    net.deliver(0, false);
    assert!(!net.mail.iter().any(|(.., m)| matches!(m, Message::Bound(_))), "bound before the binding was on disk");
    net.sync(0, usize::MAX);
    assert!(net.mail.iter().any(|(.., m)| matches!(m, Message::Bound(_))));
    net.settle();
    assert!(net.nodes[1].runs.values().all(|started| *started));
}

/// Replaces a stored document with an unreadable one, as corruption or a newer release would.
fn spoil(net: &mut Net, node: usize, n: u64) {
    let record = net.nodes[node].disk.tasks.get_mut(&task_id(n)).expect("it is on disk");
    record.document = bytes::Bytes::from_static(b"{\"kind\":\"of another release\"}");
}

#[test]
fn a_task_whose_document_cannot_be_read_after_a_restart_ends_with_that_reason() {
    let mut net = Net::of(&[(0, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.settle();
    assert_eq!(net.end(0, task_id(1)), None, "it waits for a region that can take it");
    net.crash(0);
    spoil(&mut net, 0, 1);
    net.start(0);
    net.settle();
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::InvalidTask)));
    let custody = &net.nodes[0].disk.custody[&task_id(1)];
    let detail = custody.end.as_ref().and_then(|e| e.reason.as_ref()).map(|r| r.detail.clone()).unwrap_or_default();
    assert!(detail.contains("cannot parse the stored task document"), "{detail}");
    assert!(custody.closed);
}

#[test]
fn bound_run_with_an_unreadable_document_completes() {
    let (mut net, attempt) = running();
    net.crash(0);
    spoil(&mut net, 0, 1);
    net.start(0);
    net.settle();
    assert_eq!(net.end(0, task_id(1)), None, "the run goes on");
    net.end_run(1, attempt);
    net.settle();
    assert_eq!(net.end(0, task_id(1)), Some(None));
    assert!(net.nodes[1].disk.leases.is_empty());
}

#[test]
fn renewal_needs_no_sync_and_counts_from_its_request() {
    let (mut net, attempt) = running();
    let asked_at = net.now_ms + 10_000;
    net.wait(10_000);
    let renewed = net.mail.iter().position(|(.., m)| matches!(m, Message::Renew(_))).expect("it asks to renew");
    net.deliver(renewed, false);
    // The reply takes 5 s, and the provider has an unsynced write pending.
    net.now_ms += 5_000;
    let answer = net.mail.iter().position(|(.., m)| matches!(m, Message::Renewed(_))).expect("it is renewed");
    let (.., message) = net.mail.remove(answer);
    let now = net.now();
    let machine = net.nodes[1].machine.as_mut().unwrap();
    let from = cpi::ids::MemberId(1);
    let other = submission(9, &task());
    let ask = crate::negotiation::Ask {
        task: other.task,
        fence: attempt.fence,
        need: other.need,
        targets: vec![crate::negotiation::Target { variant: 0, pool: "p".into(), class: "s".into() }],
        limits: crate::negotiation::Limits::default(),
        mode: crate::negotiation::AskMode::CommitIf,
        ttl_ms: 1_000,
        round: 1,
        document: Some(other.document),
        custodians: Vec::new(),
        details: Default::default(),
    };
    machine.handle(now, Input::Message { from, message: Message::Ask(Box::new(ask)) });
    machine.handle(now, Input::Message { from, message });
    let mut renewals = Vec::new();
    while let Some(action) = machine.poll_action() {
        if let Action::Run { order: RunOrder::Renew { runs, until }, after } = action {
            renewals.push((runs, until, after));
        }
    }
    let until = Monotonic(asked_at + net.config.lease_ttl_ms);
    assert_eq!(renewals, vec![(vec![attempt], until, None)]);
}

#[test]
fn a_cancel_of_a_running_task_reaches_the_executor_without_waiting_for_other_records() {
    let (mut net, attempt) = running();
    let now = net.now();
    let machine = net.nodes[1].machine.as_mut().unwrap();
    let from = cpi::ids::MemberId(1);
    machine.handle(now, Input::Message { from, message: Message::Cancel(attempt) });
    let cancel = std::iter::from_fn(|| machine.poll_action())
        .find_map(|action| match action {
            Action::Run { order: RunOrder::Cancel(a), after } => Some((a, after)),
            _ => None,
        })
        .expect("it is cancelled");
    assert_eq!(cancel, (attempt, None));
}

#[test]
fn a_result_that_is_lost_after_the_deadline_brings_no_further_run() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let mut spec = task();
    spec.deadline = Some(DurationText::from_secs(20));
    net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
    net.settle();
    let attempt = *net.nodes[1].runs.keys().next().expect("it was started");
    let origin = net.nodes[0].machine.as_mut().unwrap();
    let log = FileRef { path: "stdout".to_owned(), digest: ContentDigest([7; 32]), size_bytes: 1 };
    let outcome = RunOutcome { exit_code: Some(0), logs: vec![log], ..RunOutcome::default() };
    let ended = Ended {
        task: attempt.task,
        fence: attempt.fence,
        origin: MemberId(1),
        outcome,
        cause: Default::default(),
        kept_servers: None,
    };
    let at = |ms| Now { mono: Monotonic(ms), wall: Timestamp(ms) };
    origin.handle(at(19_000), Input::Message { from: MemberId(2), message: Message::Ended(Box::new(ended)) });
    // Fetching outlasts the deadline, and then the provider has lost the results.
    origin.handle_timeout(at(25_000));
    origin.handle(at(26_000), Input::Fetched { attempt, result: Err(ReasonCode::InputLost.into()) });
    origin.handle_timeout(at(30_000));
    let mut end = None;
    while let Some(action) = origin.poll_action() {
        match action {
            Action::Send { message: Message::Ask(ask), .. } => panic!("it is placed again: {ask:?}"),
            Action::Persist { records, .. } => {
                for record in records {
                    if let Record::Custody(custody) = record {
                        end = custody.end.as_deref().cloned();
                    }
                }
            }
            _ => {}
        }
    }
    assert_eq!(end.and_then(|end| end.reason).map(|reason| reason.code), Some(ReasonCode::DeadlinePassed));
}

#[test]
fn retried_run_records_its_outcome_and_fetched_logs() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let mut spec = task();
    spec.retry = Retry { max_attempts: 3, on_exit: vec![75] };
    net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
    net.settle();
    let first = *net.nodes[1].runs.keys().next().expect("it was started");
    let log = FileRef { path: "stdout".to_owned(), digest: ContentDigest([7; 32]), size_bytes: 1 };
    let reason = Some(ReasonCode::ExitNonzero.into());
    let outcome = RunOutcome { exit_code: Some(75), reason, logs: vec![log.clone()], ..RunOutcome::default() };
    net.nodes[1].runs.remove(&first);
    net.feed(1, Input::Run(first, RunNotice::Ended(Box::new(outcome))));
    net.settle();
    net.wait(5_000);
    net.settle();
    let second = *net.nodes[1].runs.keys().next().expect("it was started again");
    assert_ne!(second, first);
    let lost = Message::Gone(second, ReasonCode::RunLost.into());
    net.feed(0, Input::Message { from: MemberId(2), message: lost });
    net.settle();
    let ends = net.nodes[0].disk.ended_runs.iter().map(|run| (run.run, run.fence, run.exit_code, run.logs.clone()));
    let expected = vec![(1, first.fence, Some(75), Some(vec![log])), (2, second.fence, None, None)];
    assert_eq!(ends.collect::<Vec<_>>(), expected);
}

#[test]
fn a_signal_is_retried_by_its_shell_code_unless_it_stopped_the_run() {
    use ReasonCode::{KilledBySignal, Oom, TimeLimit};
    for (signal, code, runs) in [(6, KilledBySignal, 1), (9, Oom, 1), (11, KilledBySignal, 0), (9, TimeLimit, 0)] {
        let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
        let mut spec = task();
        spec.retry = Retry { max_attempts: 2, on_exit: vec![134, 137] };
        net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
        net.settle();
        let first = *net.nodes[1].runs.keys().next().expect("it was started");
        let outcome = RunOutcome { signal: Some(signal), reason: Some(code.into()), ..RunOutcome::default() };
        net.nodes[1].runs.remove(&first);
        net.feed(1, Input::Run(first, RunNotice::Ended(Box::new(outcome))));
        net.settle();
        net.wait(5_000);
        net.settle();
        assert_eq!(net.nodes[1].runs.len(), runs, "{signal} {code:?}");
    }
}

#[test]
fn end_is_sent_after_sync_and_resent_until_acknowledged() {
    let (mut net, attempt) = running();
    let ended = |net: &Net| net.mail.iter().filter(|(.., m)| matches!(m, Message::Ended(_))).count();
    net.feed(1, Input::Run(attempt, RunNotice::Ended(Box::default())));
    assert_eq!(ended(&net), 0);
    net.sync(1, usize::MAX);
    assert_eq!(ended(&net), 1);
    net.mail.clear();
    net.wait(3_000);
    assert_eq!(ended(&net), 1);
    net.settle();
    assert_eq!(net.end(0, task_id(1)), Some(None));
    assert!(net.nodes[1].disk.leases.is_empty());
}

#[test]
fn a_renewal_while_the_end_is_being_recorded_leaves_the_result_with_its_region() {
    let (mut net, attempt) = running();
    net.feed(1, Input::Run(attempt, RunNotice::Ended(Box::default())));
    net.sync(1, usize::MAX);
    // The end arrives while the origin's disk is stalled, and the provider then requests a renewal.
    net.deliver(0, false);
    net.wait(10_000);
    assert!(net.mail.iter().any(|(.., m)| matches!(m, Message::Renew(_))), "it asks to renew");
    while !net.mail.is_empty() {
        net.deliver(0, false);
    }
    net.sync(1, usize::MAX);
    assert!(
        net.nodes[1].disk.leases.contains_key(&attempt),
        "the only copy was deleted before the outcome was recorded"
    );
    net.settle();
    assert_eq!(net.end(0, task_id(1)), Some(None));
    assert!(net.nodes[1].disk.leases.is_empty());
}

#[test]
fn late_binding_does_not_extend_the_lease() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.deliver(0, false);
    net.sync(1, usize::MAX);
    net.deliver(0, false);
    let accepted_at = net.now_ms;
    net.sync(0, usize::MAX);
    let bound = net.mail.iter().position(|(.., m)| matches!(m, Message::Bound(_))).expect("it is bound");
    let (.., message) = net.mail.remove(bound);
    net.now_ms += 9_000;
    let now = net.now();
    let provider = net.nodes[1].machine.as_mut().unwrap();
    provider.handle(now, Input::Message { from: MemberId(1), message });
    let until = std::iter::from_fn(|| provider.poll_action()).find_map(|action| match action {
        Action::Run { order: RunOrder::Start { until, .. }, .. } => Some(until),
        _ => None,
    });
    // Without a renewal request, the origin places the task again at that time.
    assert_eq!(until, Some(Monotonic(accepted_at + net.config.lease_ttl_ms)));
}

#[test]
fn late_reply_from_a_previous_holder_is_ignored() {
    let (mut net, attempt) = running();
    net.wait(10_000);
    let asked = net.mail.iter().find_map(|(.., m)| match m {
        Message::Renew(renew) => Some(renew.round),
        _ => None,
    });
    let round = asked.expect("it asks to renew");
    let now = net.now();
    let provider = net.nodes[1].machine.as_mut().unwrap();
    let (origin, adopter) = (MemberId(1), MemberId(3));
    let adopt = |counter, member| {
        let custodians = vec![origin, MemberId(2), adopter];
        Message::Adopt(Adopt {
            attempt,
            epoch: Epoch { counter, member },
            custodians,
            stop: false,
            cancelled_ms_ago: 0,
        })
    };
    provider.handle(now, Input::Message { from: origin, message: adopt(1, origin) });
    provider.handle(now, Input::Message { from: adopter, message: adopt(2, adopter) });
    while provider.poll_action().is_some() {}
    // The origin was partitioned, considers the run lost, and replies to the earlier request.
    let renewed = Renewed { round, superseded: vec![attempt], unanswered: Vec::new(), funded: Vec::new() };
    provider.handle(now, Input::Message { from: origin, message: Message::Renewed(renewed) });
    while let Some(action) = provider.poll_action() {
        assert!(!matches!(action, Action::Run { .. }), "{action:?}");
    }
}

#[test]
fn provider_learns_of_custodians_changed_after_the_ask() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    let custodians = vec![MemberId(1), MemberId(2), MemberId(3)];
    let now = net.now();
    let origin = net.nodes[0].machine.as_mut().unwrap();
    origin.origin.set_custodians(now, task_id(1), custodians.clone(), None, &mut origin.out);
    net.deliver(0, false);
    net.sync(1, usize::MAX);
    net.deliver(0, false);
    net.sync(0, usize::MAX);
    // A quorum has stored the binding.
    let origin = net.nodes[0].machine.as_mut().unwrap();
    origin.origin.counted(now, task_id(1), u64::MAX, &mut origin.out);
    net.feed(0, Input::Draining(false));
    while !net.mail.is_empty() {
        net.deliver(0, false);
    }
    net.sync(1, usize::MAX);
    let lease = net.nodes[1].disk.leases.values().next().expect("it is bound");
    assert_eq!(lease.custodians, custodians);
}

#[test]
fn full_disk_at_the_origin_does_not_lose_a_finished_run_even_if_it_is_cancelled() {
    let (mut net, attempt) = running();
    let origin = net.nodes[0].machine.as_mut().unwrap();
    let log = FileRef { path: "stdout".to_owned(), digest: ContentDigest([7; 32]), size_bytes: 1 };
    let outcome = RunOutcome { exit_code: Some(0), logs: vec![log], ..RunOutcome::default() };
    let ended = Ended {
        task: attempt.task,
        fence: attempt.fence,
        origin: MemberId(1),
        outcome,
        cause: Default::default(),
        kept_servers: None,
    };
    let at = |ms| Now { mono: Monotonic(ms), wall: Timestamp(ms) };
    origin.handle(at(1_000), Input::Message { from: MemberId(2), message: Message::Ended(Box::new(ended)) });
    origin.handle(at(2_000), Input::Cancel { task: attempt.task, principal: "ann".to_owned() });
    for minute in 1..=12 {
        origin.handle(at(minute * 60_000), Input::Fetched { attempt, result: Err(ReasonCode::DiskFull.into()) });
        origin.handle_timeout(at(minute * 60_000 + 30_000));
    }
    origin.handle(at(800_000), Input::Fetched { attempt, result: Ok(()) });
    let mut end = None;
    while let Some(action) = origin.poll_action() {
        if let Action::Persist { records, .. } = action {
            for record in records {
                if let Record::Custody(custody) = record {
                    end = custody.end.as_deref().cloned();
                }
            }
        }
    }
    let end = end.expect("its result counts");
    assert_eq!((end.fence, end.reason), (Some(attempt.fence), None));
}

#[test]
fn an_answer_from_before_a_suspension_renews_no_lease() {
    let (mut net, attempt) = running();
    net.wait(10_000);
    let asked = net.mail.iter().position(|(.., m)| matches!(m, Message::Renew(_))).expect("it asks to renew");
    net.deliver(asked, false);
    let answer = net.mail.iter().position(|(.., m)| matches!(m, Message::Renewed(_))).expect("it is renewed");
    let (.., message) = net.mail.remove(answer);
    let now = net.now();
    let provider = net.nodes[1].machine.as_mut().unwrap();
    provider.handle(now, Input::Woke);
    provider.handle(now, Input::Message { from: MemberId(1), message });
    provider.handle_timeout(now);
    let mut asks = Vec::new();
    while let Some(action) = provider.poll_action() {
        match action {
            Action::Run { order, .. } => panic!("{order:?}"),
            Action::Send { message: Message::Renew(renew), .. } => asks.extend(renew.runs),
            _ => {}
        }
    }
    assert_eq!(asks, vec![attempt], "it is asked again at once");
}

#[test]
fn finish_on_partition_run_is_replaced_if_its_provider_lost_all_records() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let mut spec = task();
    spec.on_partition = OnPartition::Finish;
    net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
    net.settle();
    let first = *net.nodes[1].runs.keys().next().expect("it was started");
    net.crash(1);
    net.nodes[1].disk.leases.clear();
    net.nodes[1].runs.clear();
    net.start(1);
    for _ in 0..8 {
        net.gossip();
        net.wait(10_000);
        net.settle();
    }
    let second = net.nodes[1].runs.keys().next().copied();
    assert!(second.is_some_and(|second| second != first), "the task waits for ever: {second:?}");
}
