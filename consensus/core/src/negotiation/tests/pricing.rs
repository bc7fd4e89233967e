//! Prices that change with time: what the digest lists, and that a higher offer is still placed.

use super::net::Net;
use super::{chips, pool, submission, task, task_id};
use crate::negotiation::*;
use consensus_base::time::Timestamp;
use cpi::reason::ReasonCode;
use cpi::resource::{PriceList, Quantity};
use std::sync::Arc;

/// A low rate until the clock reaches `ends`. Every offer is at 900,000.
#[derive(Debug)]
struct Night {
    rate: PriceList,
    ends: Timestamp,
}

impl PriceSchedule for Night {
    fn currency(&self) -> &str {
        "CNY"
    }

    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp) {
        if at < self.ends { (Some(&self.rate), self.ends) } else { (None, Timestamp(u64::MAX)) }
    }

    fn quote(&self, _: &QuoteRequest<'_>) -> u64 {
        900_000
    }
}

#[test]
fn the_digest_follows_the_rate_and_an_offer_far_above_it_is_placed() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let listed = |net: &Net| net.provider(1).digest(0, 0).pools[0].price.cpu_core_hour_micro;
    let night =
        Night { rate: PriceList { cpu_core_hour_micro: 7, ..PriceList::default() }, ends: Timestamp(net.now_ms + 500) };
    net.feed(1, Input::PriceSchedule("p".to_owned(), Some(Arc::new(night))));
    net.feed(1, Input::Pools(vec![pool(2, 0)]));
    net.gossip();
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.settle();
    assert_eq!(net.nodes[0].disk.custody[&task_id(1)].binding.as_ref().unwrap().price_hour_micro, 900_000);
    net.wait(499);
    assert_eq!(listed(&net), 7);
    net.wait(1);
    assert_eq!(listed(&net), 200_000);
}

/// A whole server costs 8, until the clock reaches `ends`.
#[derive(Debug)]
struct ByServer(Night);

impl PriceSchedule for ByServer {
    fn currency(&self) -> &str {
        "CNY"
    }

    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp) {
        self.0.rate_at(at)
    }

    fn quote(&self, _: &QuoteRequest<'_>) -> u64 {
        1_000_000
    }

    fn class_rate_at(&self, _: &str, _: Timestamp, _: bool) -> Option<ClassPrice> {
        Some(ClassPrice { server_hour_micro: 8_000_000, ..ClassPrice::default() })
    }

    fn quote_class(&self, request: &QuoteRequest<'_>, class: &str, server: &Quantity) -> u64 {
        self.class_rate_at(class, request.from, false).unwrap().hour_micro(server, request.quantity)
    }
}

fn by_server() -> Net {
    let mut net = Net::of(&[(0, 0), (2, 8)], NegotiationConfig::default());
    let schedule = ByServer(Night { rate: PriceList::default(), ends: Timestamp(net.now_ms + 500) });
    net.feed(1, Input::PriceSchedule("p".to_owned(), Some(Arc::new(schedule))));
    net
}

#[test]
fn the_provider_declines_guests_once_a_pool_has_no_price_even_if_their_digest_is_older() {
    let mut net = by_server();
    assert_eq!(net.provider(1).digest(0, 0).pools[0].price.chip_hour_micro, 1_000_000);
    net.gossip();
    net.wait(500);
    net.feed(0, Input::Submit(Box::new(submission(1, &chips(Some(1), None)))));
    net.settle();
    assert!(net.nodes[0].disk.custody[&task_id(1)].binding.is_none());
    assert_eq!(net.provider(1).provider().stats().declines[&ReasonCode::PoolCordoned], 1);
    assert!(net.provider(1).digest(0, 0).pools[0].cordoned);
}

#[test]
fn a_machine_pays_a_servers_price_by_the_resource_of_which_it_takes_most() {
    let (net, spec) = (by_server(), pool(2, 8).spec);
    let prices = |cpu_milli, chip_milli| {
        let need = Quantity { cpu_milli, chip_milli, ..Quantity::default() };
        net.provider(1).provider().open_ended_class_price(&spec, "s", &need, Timestamp(net.now_ms)).hour_micro(&need)
    };
    assert_eq!([prices(1000, 4000), prices(8000, 8000), prices(6000, 0)], [4_000_000, 8_000_000, 6_000_000]);
}
