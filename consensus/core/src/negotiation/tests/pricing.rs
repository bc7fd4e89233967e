//! Prices that change with time: what the digest lists, and that a higher offer is still placed.

use super::net::Net;
use super::{pool, submission, task, task_id};
use crate::negotiation::*;
use crate::time::Timestamp;
use cpi::resource::PriceList;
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
