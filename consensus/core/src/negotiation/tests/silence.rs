//! Slow and unresponsive regions: how they delay a task, and what the origin learns about them.

use super::net::Net;
use super::{pool, submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::MemberId;

const CHEAP: usize = 1;
const EXPENSIVE: usize = 2;

/// An origin without servers that always compares the offers of two regions, each 10 ms away.
fn comparing() -> Net {
    let config = NegotiationConfig { commit_if: false, ..NegotiationConfig::default() };
    let mut net = Net::of(&[(0, 0), (8, 0), (8, 0)], config);
    let mut expensive = pool(8, 0);
    expensive.spec.price.cpu_core_hour_micro *= 4;
    net.feed(EXPENSIVE, Input::Pools(vec![expensive]));
    net.gossip();
    net
}

fn cheap(net: &Net) -> &Region {
    net.provider(0).directory().get(MemberId(CHEAP as u64 + 1)).unwrap()
}

/// Submits a task and delivers everything except the ask to the cheap region, which is returned.
fn submit_withholding_ask(net: &mut Net, n: u64) -> (usize, usize, Message) {
    net.feed(0, Input::Submit(Box::new(submission(n, &task()))));
    let ask = net.mail.remove(net.mail.iter().position(|(_, to, _)| *to == CHEAP).unwrap());
    net.settle();
    ask
}

fn pass(net: &mut Net, ms: u64) {
    net.wait(ms);
    net.settle();
}

#[test]
fn brief_delay_neither_blocks_other_offers_nor_opens_the_breaker() {
    let mut net = comparing();
    for n in 1..=5 {
        submit_withholding_ask(&mut net, n);
    }
    assert_eq!(net.holder(0, task_id(1)), None, "a better offer may come");
    pass(&mut net, 50);
    assert!((1..=5).all(|n| net.holder(0, task_id(n)) == Some(EXPENSIVE)));
    assert_eq!((cheap(&net).breaker.misses(), cheap(&net).broken_permille()), (0, 0));
}

#[test]
fn a_region_that_has_grown_slower_is_waited_for_the_next_time() {
    let mut net = comparing();
    for (n, holder) in [(1, EXPENSIVE), (2, CHEAP)] {
        let ask = submit_withholding_ask(&mut net, n);
        pass(&mut net, 80);
        net.mail.push(ask);
        net.settle();
        assert_eq!(net.holder(0, task_id(n)), Some(holder), "task {n}");
    }
}

#[test]
fn breaker_opens_for_a_passed_over_region_that_never_replies() {
    let mut net = comparing();
    let deadline_ms = net.config.ask_deadline_ms_max;
    for n in 1..=4 {
        pass(&mut net, deadline_ms);
        submit_withholding_ask(&mut net, n);
        pass(&mut net, 50);
    }
    assert!(cheap(&net).breaker.left_ms(net.now().mono) > 0);
}

#[test]
fn ignoring_an_award_counts_as_a_broken_commitment() {
    let mut net = comparing();
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    while let Some(next) = net.mail.iter().position(|(.., message)| !matches!(message, Message::Award(_))) {
        net.deliver(next, false);
    }
    assert!(matches!(net.mail.pop(), Some((0, CHEAP, Message::Award(_)))));
    pass(&mut net, 1_000);
    assert_eq!(net.holder(0, task_id(1)), Some(EXPENSIVE));
    assert!(cheap(&net).broken_permille() > 0);
}

#[test]
fn start_estimate_received_after_binding_is_ignored() {
    let mut net = comparing();
    let (.., Message::Ask(ask)) = submit_withholding_ask(&mut net, 1) else { panic!("it is asked first") };
    pass(&mut net, 50);
    let decline = message::Decline {
        task: ask.task,
        fence: ask.fence,
        origin: MemberId(1),
        reason: cpi::reason::ReasonCode::NoCapacityNow.into(),
        retry_after_ms: 1_000,
        status: Vec::new(),
        counter: Some(counter::Counter::Later { position: 1, low_ms: 60_000, high_ms: 90_000 }),
        cause: Default::default(),
    };
    net.mail.push((CHEAP, 0, Message::Decline(Box::new(decline))));
    net.settle();
    // Its run is lost, so it is queued for the first time.
    net.crash(EXPENSIVE);
    net.crash(CHEAP);
    net.wait(net.config.lease_ttl_ms + 1);
    assert_eq!(net.provider(0).queue_place(task_id(1)).map(|place| place.expected.is_some()), Some(false));
}

#[test]
fn an_ask_that_the_mesh_cannot_take_goes_to_the_next_region_at_once() {
    let mut net = Net::of(&[(0, 0), (8, 0), (8, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    let (_, busy, ask) = net.mail.pop().unwrap();
    net.feed(0, Input::PeerBusy { member: net.nodes[busy].member, attempt: ask.attempt(), question: true });
    net.settle();
    assert_eq!(net.holder(0, task_id(1)), Some(3 - busy));
}

#[test]
fn retry_budget_limits_hedges_when_all_regions_time_out() {
    let mut net = Net::of(&[(0, 0), (64, 0), (64, 0)], NegotiationConfig::default());
    for n in 1..=200 {
        net.feed(0, Input::Submit(Box::new(submission(n, &task()))));
    }
    net.mail.clear();
    net.wait(net.config.ask_deadline_ms_min + net.config.award_grace_ms);
    // Quotes list the tasks that wait.
    let is_hedge = |message: &Message| matches!(message, Message::Ask(ask) if ask.mode != crate::negotiation::message::AskMode::Quote);
    let hedges = net.mail.iter().filter(|(.., message)| is_hedge(message)).count();
    assert_eq!(hedges, 20 + 200 / 10, "what an origin begins with, and a tenth of its asks");
    assert_eq!(net.provider(0).origin_stats().waiting, 200 - hedges);
}
