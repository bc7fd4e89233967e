//! Causes and other facts of a task: they do not depend on wording, and they survive a restart.

use super::guests::{cheap_and_expensive, placed_again, run_at, submit};
use super::net::Net;
use super::*;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;

/// Like [`Net::settle`], with the reason of each decline and end in other words.
fn settle_reworded(net: &mut Net) {
    for _ in 0..20 {
        (0..net.nodes.len()).for_each(|index| net.sync(index, usize::MAX));
        for (.., message) in &mut net.mail {
            match message {
                Message::Decline(decline) => decline.reason.detail = "不行".to_owned(),
                Message::Ended(ended) => ended.outcome.reason.as_mut().unwrap().detail = "不行".to_owned(),
                _ => {}
            }
        }
        (0..net.mail.len()).for_each(|_| net.deliver(0, false));
    }
}

fn restart_origin(net: &mut Net) {
    net.settle();
    net.crash(0);
    net.start(0);
    net.gossip();
}

#[test]
fn the_cause_of_an_end_does_not_depend_on_its_wording() {
    let rejected = RunNotice::not_started(ReasonCode::PolicyRefused.into(), Cause::OrderFailure);
    let refused = RunNotice::not_started(ReasonCode::NotPermitted.into(), Cause::StartFailure);
    for failure in [None, Some(rejected), Some(refused)] {
        let mut net = cheap_and_expensive(NegotiationConfig::default());
        // Keeps the simulated run from starting.
        net.nodes[1].ready_in_ms = Some(0);
        assert_eq!(submit(&mut net, 1, 1), Some(1));
        let evict = Input::Evict { task: task_id(1), why: String::new() };
        net.feed(1, failure.clone().map_or(evict, |notice| Input::Run(run_at(&net, 1), notice)));
        settle_reworded(&mut net);
        assert_eq!(placed_again(&mut net), Some(2), "{failure:?}");
    }
}

#[test]
fn a_failure_that_is_only_worded_like_an_unfulfilled_order_ends_the_task() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    // Keeps the simulated run from starting.
    net.nodes[1].ready_in_ms = Some(0);
    assert_eq!(submit(&mut net, 1, 1), Some(1));
    net.feed(1, Input::Run(run_at(&net, 1), RunNotice::Failed(order_failure("1 was rejected"))));
    settle_reworded(&mut net);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::PolicyRefused)));
}

#[test]
fn the_cause_of_a_decline_does_not_depend_on_its_wording() {
    let mut config = NegotiationConfig::default();
    config.provider.runtime_ms_max = 1;
    let mut net = Net::of(&[(1, 0), (1, 0)], config);
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    settle_reworded(&mut net);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::PolicyRefused)));
}

#[test]
fn a_failed_region_is_still_asked_last_after_a_restart() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    assert_eq!(submit(&mut net, 1, 3), Some(1));
    net.feed(1, Input::Run(run_at(&net, 1), RunNotice::Failed(ReasonCode::DiskFull.into())));
    restart_origin(&mut net);
    assert_eq!(placed_again(&mut net), Some(2));
}

#[test]
fn an_eviction_still_uses_no_attempt_after_a_restart() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    assert_eq!(submit(&mut net, 1, 2), Some(1));
    net.feed(1, Input::Evict { task: task_id(1), why: String::new() });
    restart_origin(&mut net);
    assert_eq!(placed_again(&mut net), Some(2));
    net.feed(2, Input::Run(run_at(&net, 2), RunNotice::Failed(ReasonCode::TransferFailed.into())));
    net.come_to_rest();
    assert_eq!(net.end(0, task_id(1)), Some(None));
}

#[test]
fn a_pin_survives_a_restart() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    let scores = Scores::Pinned(Box::new(Pin { member: MemberId(3), pool: "p".into(), class: "s".into() }));
    net.feed(0, Input::Submit(Box::new(Submission { scores, ..submission(1, &task()) })));
    net.mail.clear();
    restart_origin(&mut net);
    assert_eq!(placed_again(&mut net), Some(2));
}

#[test]
fn a_provider_declines_a_task_that_needs_a_later_release() {
    for commit_if in [false, true] {
        let mut net = Net::of(&[(0, 0), (1, 0)], NegotiationConfig { commit_if, ..NegotiationConfig::default() });
        let min_release = crate::admission::Release(crate::admission::Release::CURRENT.0 + 1);
        net.update(0, |machine, _| machine.set_release(MemberId(2), min_release));

        let submission = submission(1, &task());
        let admission = crate::admission::Admission { min_release, ..submission.inferred_admission() };
        net.feed(0, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..submission })));
        net.settle();
        assert!(net.provider(1).provider().stats().declines.contains_key(&ReasonCode::BackendUnsupported));
        assert_eq!(net.holder(0, task_id(1)), None);
    }
}
