//! Input locality: a region that already has a task's inputs ranks higher.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, PlanId, TaskId};
use cpi::task::{InputFile, TaskSpec};

const BYTES: u64 = 10 << 30;

fn data() -> ContentDigest {
    ContentDigest::of(b"a long data set")
}

fn with_data() -> TaskSpec {
    let input = InputFile {
        path: "data".to_owned(),
        from: None,
        digest: Some(data()),
        size_bytes: Some(BYTES),
        executable: false,
    };
    TaskSpec { inputs: vec![input], ..task() }
}

/// The regions with a `Seek` for the data set in flight.
fn sought(net: &Net) -> Vec<usize> {
    let asked = net.mail.iter().filter(|(_, _, message)| matches!(message, Message::Seek(_, all) if *all == [data()]));
    asked.map(|(_, to, _)| *to).collect()
}

/// Delivers both regions' replies; only `holder` has the data set.
fn deliver_replies(net: &mut Net, holder: usize, id: TaskId) {
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 0 };
    for region in [1, 2] {
        let message = Message::Has(Attempt { task: id, fence }, vec![(data(), region == holder)]);
        net.feed(0, Input::Message { from: MemberId(region as u64 + 1), message });
    }
}

#[test]
fn the_region_that_has_the_inputs_is_asked_for_them_and_wins() {
    for holder in [1, 2] {
        let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
        net.feed(0, Input::Submit(Box::new(submission(1, &with_data()))));
        assert_eq!(sought(&net), [1, 2]);
        for rtt_ms in [None, Some(10)] {
            net.feed(0, Input::Rtt { member: MemberId(3), rtt_ms });
        }
        let asked = net.mail.iter().any(|(.., message)| matches!(message, Message::Ask(_)));
        assert!(!asked, "a reconnecting region does not end the wait for responses");
        deliver_replies(&mut net, holder, task_id(1));
        net.settle();
        net.wait(2_000);
        net.settle();
        assert_eq!(net.holder(0, task_id(1)), Some(holder));
    }
}

/// Places twelve small tasks, each with its own input of 65 MiB that only region 2 has. Returns their regions.
fn regions_of_tied_tasks(config: NegotiationConfig, holder_rtt_ms: u32) -> Vec<usize> {
    let mut net = Net::of(&[(0, 0), (64, 0), (64, 0)], config);
    net.feed(0, Input::Rtt { member: MemberId(2), rtt_ms: Some(10) });
    net.feed(0, Input::Rtt { member: MemberId(3), rtt_ms: Some(holder_rtt_ms) });

    let mut regions = Vec::new();
    for n in 1..=12_u64 {
        let digest = ContentDigest::of(&n.to_be_bytes());
        let mut spec = with_data();
        spec.inputs[0].digest = Some(digest);
        spec.inputs[0].size_bytes = Some(65 << 20);
        net.feed(0, Input::Submit(Box::new(submission(n, &spec))));

        for (_, to, message) in net.mail.clone() {
            if let Message::Seek(about, _) = message {
                let message = Message::Has(about, vec![(digest, to == 2)]);
                net.feed(0, Input::Message { from: MemberId(to as u64 + 1), message });
            }
        }
        net.wait(1);
        net.settle();
        regions.push(net.holder(0, task_id(n)).expect("it is placed"));
    }
    regions
}

#[test]
fn the_region_that_has_the_inputs_wins_a_tie() {
    for commit_if in [true, false] {
        // At 60 ms, the holder has the slightly worse score.
        for holder_rtt_ms in [10, 60] {
            let config = NegotiationConfig { commit_if, ..NegotiationConfig::default() };
            assert_eq!(regions_of_tied_tasks(config, holder_rtt_ms), [2; 12], "{commit_if}, {holder_rtt_ms} ms");
        }
    }
}

#[test]
fn inputs_break_no_tie_if_the_policy_gives_them_no_weight() {
    let mut config = NegotiationConfig::default();
    config.weights.data = 0;

    let regions = regions_of_tied_tasks(config, 10);
    assert!(regions.contains(&1) && regions.contains(&2), "{regions:?}");
}

#[test]
fn a_slow_region_that_has_the_inputs_gets_the_whole_ask_timeout() {
    let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
    let delay_ms = net.config.ask_deadline_ms_max - 1;
    let asked = |net: &Net| -> Vec<usize> {
        net.mail.iter().filter(|(.., message)| matches!(message, Message::Ask(_))).map(|(_, to, _)| *to).collect()
    };
    let mut spec = with_data();
    spec.inputs[0].size_bytes = Some(65 << 20);
    net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
    net.settle();

    net.wait(delay_ms);
    assert!(asked(&net).is_empty(), "the origin still waits to learn who has the inputs");

    deliver_replies(&mut net, 2, task_id(1));
    net.wait(0);
    net.wait(delay_ms);
    assert_eq!(asked(&net), [2]);

    net.settle();
    assert_eq!(net.holder(0, task_id(1)), Some(2));
}

#[test]
fn a_late_reply_is_awaited_and_a_missing_one_is_not() {
    for replies in [true, false] {
        let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
        net.feed(0, Input::Submit(Box::new(submission(1, &with_data()))));
        net.mail.retain(|(.., message)| !matches!(message, Message::Seek(..)));
        net.settle();
        net.wait(3_000);
        net.settle();
        assert_eq!(net.holder(0, task_id(1)), None);
        if replies {
            deliver_replies(&mut net, 2, task_id(1));
        }
        net.gossip();
        net.wait(if replies { 1 } else { 7_000 });
        net.settle();
        let holder = net.holder(0, task_id(1)).expect("it is placed");
        assert!(holder == 2 || !replies);
    }
}

#[test]
fn the_next_task_with_the_same_inputs_follows_the_first() {
    let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
    let mut holders = Vec::new();
    for n in 1..=6 {
        net.feed(0, Input::Submit(Box::new(submission(n, &with_data()))));
        assert_eq!(sought(&net).is_empty(), n > 1, "the origin does not wait for a region known to have the inputs");
        if n == 1 {
            deliver_replies(&mut net, 0, task_id(1));
        }
        net.settle();
        net.wait(2_000);
        net.settle();
        holders.push(net.holder(0, task_id(n)).expect("it is placed"));
    }
    assert!(holders.iter().all(|holder| *holder == holders[0]), "{holders:?}");
}

#[test]
fn task_without_large_inputs_sends_no_seek() {
    let mut net = Net::of(&[(0, 0), (4, 0)], NegotiationConfig::default());
    let mut short = with_data();
    short.inputs[0].size_bytes = Some(1 << 10);
    net.feed(0, Input::Submit(Box::new(submission(1, &short))));
    assert!(sought(&net).is_empty());
    net.settle();
    assert_eq!(net.holder(0, task_id(1)), Some(1));
}

#[test]
fn plan_reports_the_bytes_to_transfer_per_region() {
    let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
    let Submission { document, need, wishes: preferences, .. } = submission(1, &with_data());
    let plan = PlanId(task_id(1).0);
    let scores = Scores::NotAsked;
    let request = PlanRequest { plan, document, need, wishes: preferences, deadline_ms: None, hold: true, scores };
    net.feed(0, Input::Plan(Box::new(request)));
    assert_eq!(sought(&net), [1, 2]);
    net.wait(net.config.ask_deadline_ms_max - 1);
    deliver_replies(&mut net, 2, task_id(1));
    net.settle();
    let offers = &net.plans[0].offers;
    let moves: Vec<_> = offers.iter().map(|offer| (offer.member, offer.data_bytes, offer.terms.data)).collect();
    assert_eq!(moves, [(MemberId(3), 0, 0), (MemberId(2), BYTES, 1000)]);
}

#[test]
fn region_with_the_inputs_wins_unless_it_costs_half_as_much_again() {
    for (percent, winner) in [(145, 2), (155, 1)] {
        let config = NegotiationConfig { tie_permille: 0, ..NegotiationConfig::default() };
        let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], config);
        let mut expensive = super::pool(4, 0);
        expensive.spec.price.cpu_core_hour_micro = expensive.spec.price.cpu_core_hour_micro * percent / 100;
        net.feed(2, Input::Pools(vec![expensive]));
        net.gossip();
        net.feed(0, Input::Submit(Box::new(submission(1, &with_data()))));
        deliver_replies(&mut net, 2, task_id(1));
        net.wait(2_000);
        net.settle();
        assert_eq!(net.holder(0, task_id(1)), Some(winner), "at {percent} % of the other's price");
    }
}
