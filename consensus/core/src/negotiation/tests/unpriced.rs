//! Where members charge, guests get only the capacity that has a stated price.

use super::net::Net;
use super::{chips, submission, task, task_id};
use crate::catalogue::Update;
use crate::negotiation::*;
use cpi::resource::{MissingPrices, PriceList};
use cpi::task::TaskSpec;

const NONE_STATED: MissingPrices = MissingPrices { cores: true, chips: true };

/// Region 0 has no servers. The pool of region 1 has chips and lacks `missing`. Both list no price.
fn two_regions(missing: MissingPrices) -> Net {
    let mut net = Net::of(&[(0, 0), (2, 8)], NegotiationConfig::default());
    set_price(&mut net, 0, 0);
    set_price(&mut net, 1, 0);

    let missing_prices = [("p".to_owned(), missing)].into();
    net.feed(1, Input::Restrict(Restrictions { missing_prices, ..Restrictions::default() }));
    net
}

fn set_price(net: &mut Net, node: usize, chip_hour_micro: u64) {
    let mut pools = net.nodes[node].pools.clone();
    for pool in &mut pools {
        pool.spec.price = PriceList { chip_hour_micro, ..PriceList::default() };
    }
    net.feed(node, Input::Pools(pools));
}

/// Region 1 reads the catalogue of region 0. Region 0 gets only digests, so it asks for what a catalogue would rule out.
fn exchange(net: &mut Net) {
    let listing = net.provider(0).listing(0, 60_000);
    net.update(1, |machine, now| machine.handle_catalogue(now, Update::Listed(listing)));
    net.gossip();
}

fn is_placed(net: &mut Net, origin: usize, number: u64, document: &TaskSpec) -> bool {
    net.feed(origin, Input::Submit(Box::new(submission(number, document))));
    net.settle();
    net.holder(origin, task_id(number)) == Some(1)
}

#[test]
fn a_pool_without_a_price_is_free_if_nobody_charges() {
    let mut net = two_regions(NONE_STATED);
    exchange(&mut net);
    assert!(is_placed(&mut net, 0, 1, &task()));
}

#[test]
fn a_pool_without_a_price_takes_no_guest_before_it_knows_whether_members_charge() {
    let mut net = two_regions(NONE_STATED);
    net.gossip();
    assert!(!is_placed(&mut net, 0, 1, &task()));
}

#[test]
fn a_pool_stays_closed_when_the_member_that_charged_lists_no_price() {
    let mut net = two_regions(NONE_STATED);
    let charging = Net::of(&[(1, 0)], NegotiationConfig::default()).provider(0).listing(0, 60_000);
    net.update(1, |machine, now| machine.handle_catalogue(now, Update::Listed(charging)));
    exchange(&mut net);

    assert!(net.provider(1).provider().terms("p").is_unpriced);
    assert!(!is_placed(&mut net, 0, 1, &task()));
}

#[test]
fn a_stated_price_of_zero_gives_a_pool_away() {
    let mut net = two_regions(MissingPrices::default());
    net.update(1, |machine, _| machine.restore_members_charge());
    exchange(&mut net);
    assert!(is_placed(&mut net, 0, 1, &task()));
}

#[test]
fn a_chip_price_alone_admits_only_the_guests_with_chips() {
    let mut net = two_regions(MissingPrices { cores: true, chips: false });
    set_price(&mut net, 1, 18_000_000);
    exchange(&mut net);

    assert!(!is_placed(&mut net, 0, 1, &task()));
    assert!(is_placed(&mut net, 0, 2, &chips(Some(1), None)));
    assert!(is_placed(&mut net, 1, 3, &task()), "the region's own task");
}
