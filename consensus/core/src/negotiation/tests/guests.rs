//! A provider's faults and its operator's decisions: full disks, failed runs and evictions.

use super::net::Net;
use super::{submission, task, task_id};
use crate::admission::{Admission, Guest, Pseudonym};
use crate::negotiation::{Attempt, BookingOrder, Cause, HostInput, Input, NegotiationConfig, RunNotice, Submission};
use consensus_base::time::Timestamp;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;

/// An origin without servers, a cheap region and an expensive one.
pub(super) fn cheap_and_expensive(config: NegotiationConfig) -> Net {
    let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], config);
    net.nodes[2].pools[0].spec.price.cpu_core_hour_micro *= 100;
    let pools = net.nodes[2].pools.clone();
    net.feed(2, Input::Pools(pools));
    net.gossip();
    net
}

pub(super) fn submit(net: &mut Net, n: u64, max_attempts: u32) -> Option<usize> {
    let mut spec = task();
    spec.retry.max_attempts = max_attempts;
    net.feed(0, Input::Submit(Box::new(submission(n, &spec))));
    net.settle();
    net.holder(0, task_id(n))
}

pub(super) fn run_at(net: &Net, node: usize) -> Attempt {
    *net.nodes[node].runs.keys().next().expect("it has a run")
}

/// Lets the origin's longest backoff pass, and returns the first task's provider.
pub(super) fn placed_again(net: &mut Net) -> Option<usize> {
    for _ in 0..16 {
        net.settle();
        net.gossip();
        net.wait(1_000);
    }
    net.settle();
    net.holder(0, task_id(1))
}

#[test]
fn a_region_that_is_short_of_space_declines_only_the_origin_that_stores_most() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    let stores_most = |node: u64| Input::StoresMost(Some((cpi::ids::MemberId(node + 1), "delete some".to_owned())));

    net.feed(1, stores_most(2));
    assert_eq!(submit(&mut net, 1, 1), Some(1));
    net.feed(1, stores_most(0));
    assert_eq!(submit(&mut net, 2, 1), Some(2));
    assert!(!net.provider(1).digest(1, 1).draining);
}

#[test]
fn a_full_region_declines_and_closes_its_pools_until_it_has_space() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    net.feed(1, Input::DiskFull(true));
    assert_eq!(submit(&mut net, 1, 1), Some(2), "the origin still has the old digest");
    let declines = |net: &Net| net.provider(1).provider().stats().declines.get(&ReasonCode::DiskFull).copied();
    assert_eq!(declines(&net), Some(1));
    let digest = net.provider(1).digest(1, 1);
    assert!(digest.draining && digest.pools[0].is_disk_full && !digest.pools[0].cordoned);
    net.gossip();
    assert_eq!((submit(&mut net, 2, 1), declines(&net)), (Some(2), Some(1)), "it is not asked again");
    let refusals = &net.nodes[0].disk.decisions.last().expect("a decision").refusals;
    assert!(refusals.iter().any(|refused| refused.reason.code == ReasonCode::DiskFull), "{refusals:?}");
    net.feed(1, Input::DiskFull(false));
    net.gossip();
    assert_eq!(submit(&mut net, 3, 1), Some(1));
}

#[test]
fn a_task_that_a_region_failed_goes_elsewhere_first_and_back_only_if_it_must() {
    for commit_if in [true, false] {
        for (other_declines, expected) in [(false, 2), (true, 1)] {
            let mut net = cheap_and_expensive(NegotiationConfig { commit_if, ..NegotiationConfig::default() });
            assert_eq!(submit(&mut net, 1, 3), Some(1));
            net.feed(2, Input::OwnOnly(other_declines));
            net.feed(1, Input::Run(run_at(&net, 1), RunNotice::Failed(ReasonCode::DiskFull.into())));
            assert_eq!(placed_again(&mut net), Some(expected), "{commit_if} {other_declines}");
        }
    }
}

#[test]
fn an_evicted_task_moves_without_using_an_attempt_and_does_not_return() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    assert_eq!(submit(&mut net, 1, 1), Some(1));
    net.feed(1, Input::Evict { task: task_id(1), why: "maintenance".to_owned() });
    assert_eq!(placed_again(&mut net), Some(2));
    let reason = net.nodes[0].disk.ended_runs[0].reason.clone().expect("a reason");
    assert_eq!(reason.detail, "evicted by the operator of region-1: maintenance");
    net.feed(2, Input::Evict { task: task_id(1), why: String::new() });
    assert_eq!((placed_again(&mut net), net.end(0, task_id(1))), (None, None), "both decline it, and it waits");
    net.wait(3_600_000);
    // The longest pause between rounds may pass first.
    let placed = placed_again(&mut net).or_else(|| placed_again(&mut net));
    assert!(placed.is_some(), "{:?} {:?}", net.end(0, task_id(1)), net.nodes[0].disk.decisions.last());
    net.come_to_rest();
    assert_eq!(net.end(0, task_id(1)), Some(None));
}

#[test]
fn an_eviction_survives_a_restart_of_the_provider() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    assert_eq!(submit(&mut net, 1, 1), Some(1));
    let (run, before) = (run_at(&net, 1), net.nodes[1].runs.clone());
    net.feed(1, Input::Evict { task: task_id(1), why: String::new() });
    // The eviction reaches the disk, but the end of the run does not.
    net.sync(1, 1);
    net.crash(1);
    net.nodes[1].runs = before;
    net.start(1);
    assert_eq!(placed_again(&mut net), Some(2));
    assert!(!net.nodes[1].runs.contains_key(&run));
}

#[test]
fn a_displaced_task_uses_no_attempt_and_may_return_after_a_restart_of_the_provider() {
    let mut net = Net::of(&[(0, 0), (4, 0)], NegotiationConfig::default());
    assert_eq!(submit(&mut net, 1, 1), Some(1));
    let (run, before) = (run_at(&net, 1), net.nodes[1].runs.clone());
    net.feed_host(1, HostInput::Displace(run, ReasonCode::PoolCordoned.into()));
    net.sync(1, 1);
    net.crash(1);
    net.nodes[1].runs = before;
    net.start(1);
    assert_eq!(placed_again(&mut net), Some(1));
    assert!(!net.nodes[1].runs.contains_key(&run));
}

/// A user of the first node.
fn guest(net: &Net, number: u8) -> Guest {
    let origin = net.nodes[0].machine.as_ref().expect("it is up").me();
    Guest { origin, pseudonym: Some(Pseudonym([number; Pseudonym::BYTES])) }
}

fn submit_as(net: &mut Net, n: u64, guest: Guest) -> Option<usize> {
    let submission = submission(n, &task());
    let admission = Admission { guest: Some(guest), ..submission.inferred_admission() };

    net.feed(0, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..submission })));
    net.settle();
    net.holder(0, task_id(n))
}

#[test]
fn a_banned_guest_is_stopped_and_goes_elsewhere_until_the_ban_is_lifted() {
    for commit_if in [true, false] {
        let mut net = cheap_and_expensive(NegotiationConfig { commit_if, ..NegotiationConfig::default() });
        let banned = guest(&net, 1);
        let other = guest(&net, 2);
        assert_eq!(submit_as(&mut net, 1, banned), Some(1));
        assert_eq!(submit_as(&mut net, 2, other), Some(1));

        net.update(1, |machine, now| {
            machine.set_bans(BTreeMap::from([(banned, "mining".to_owned())]));
            assert_eq!(machine.stop_guest(now, other), 0, "it is not banned");
            assert_eq!(machine.stop_guest(now, banned), 1);
        });
        assert_eq!(placed_again(&mut net), Some(2));
        assert_eq!(net.holder(0, task_id(2)), Some(1));

        let reason = net.nodes[0].disk.ended_runs[0].reason.clone().expect("a reason");
        assert_eq!(reason.detail, "evicted by the operator of region-1: its user is banned there: mining");

        let facts = &net.nodes[0].disk.custody[&task_id(1)].facts;
        assert_eq!(facts.cause_of(net.nodes[0].disk.ended_runs[0].fence), Cause::Ban);

        assert_eq!(submit_as(&mut net, 3, banned), Some(2));
        assert_eq!(submit_as(&mut net, 4, other), Some(1));

        net.update(1, |machine, _| machine.set_bans(BTreeMap::new()));
        assert_eq!(submit_as(&mut net, 5, banned), Some(1));
    }
}

#[test]
fn a_banned_guest_neither_buys_nor_extends_a_booking() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    let banned = guest(&net, 1);
    let other = guest(&net, 2);
    let pool = net.nodes[1].pools[0].spec.clone();

    let order = |number: u64, guest: Guest, until: Timestamp| {
        let place = (pool.name.clone(), pool.classes[0].name.clone(), 1);
        let price = (u64::MAX, pool.price.currency.clone());
        let order = BookingOrder::new(task_id(number), place, (Timestamp(0), until), price);
        BookingOrder { pseudonym: guest.pseudonym, ..order }
    };

    net.update(1, |machine, now| {
        let hours = |count: u64| Timestamp(now.wall.0 + count * 3_600_000);
        let sold = machine.sell_booking(now, banned.origin, &order(1, banned, hours(1))).unwrap();
        assert_eq!(sold.guest(), banned);
        machine.set_bans(BTreeMap::from([(banned, "mining".to_owned())]));

        let mut sell = |order: BookingOrder| machine.sell_booking(now, banned.origin, &order).map_err(|why| why.detail);
        let refusal = Err("its user is banned in region-1: mining".to_owned());
        assert_eq!(sell(order(1, banned, hours(1))), Ok(sold), "a repeated order");
        assert_eq!(sell(order(1, banned, hours(2))), refusal);
        assert_eq!(sell(order(2, banned, hours(1))), refusal);
        assert_eq!(sell(order(1, other, hours(2))).map(|booking| booking.until()), Ok(hours(2)));
    });
}

#[test]
fn an_origin_without_pseudonyms_is_one_guest() {
    let mut net = cheap_and_expensive(NegotiationConfig::default());
    let named = guest(&net, 1);
    net.update(1, |machine, _| machine.set_bans(BTreeMap::from([(Guest::unnamed(named.origin), String::new())])));

    assert_eq!(submit(&mut net, 1, 1), Some(2));
    assert_eq!(submit_as(&mut net, 2, named), Some(1));
}
