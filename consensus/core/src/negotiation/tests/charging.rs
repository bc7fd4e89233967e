//! The charging terms that a provider signs, and who gets them.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::*;
use consensus_base::time::Timestamp;
use cpi::resource::PriceList;
use std::sync::Arc;

const HALF_DAY_MS: u64 = 12 * 3_600_000;

/// 900 an hour by day, 300 at night, and 50 for a GiB of egress.
#[derive(Debug)]
struct DayAndNight;

impl PriceSchedule for DayAndNight {
    fn currency(&self) -> &str {
        "CNY"
    }

    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp) {
        (None, Timestamp((at.0 / HALF_DAY_MS + 1) * HALF_DAY_MS))
    }

    fn quote(&self, request: &QuoteRequest<'_>) -> u64 {
        let [first, last] =
            [request.from.0, request.from.0 + request.duration_ms.max(1) - 1].map(|at| at / HALF_DAY_MS);
        if first == last && first % 2 == 1 { 300 } else { 900 }
    }

    fn egress_gib_micro(&self, _: &str, _: Timestamp) -> u64 {
        50
    }
}

/// Places a task of 90 days, and returns the terms of the lease and the origin's records.
fn place() -> (Net, Option<ChargingTerms>, Vec<ChargedRun>) {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    net.feed(1, Input::PriceSchedule("p".to_owned(), Some(Arc::new(DayAndNight))));
    net.gossip();
    let mut spec = task();
    spec.max_runtime.ms = 180 * HALF_DAY_MS;
    net.feed(0, Input::Submit(Box::new(submission(1, &spec))));
    net.settle();
    let run = *net.nodes[1].disk.leases.keys().next().unwrap();
    let terms = net.nodes[1].disk.leases[&run].facts.charging.clone();
    let runs = net.nodes[0].disk.custody[&task_id(1)].facts.charged_runs.clone();
    (net, terms, runs)
}

#[test]
fn both_sides_store_every_period_of_ninety_days_and_the_offered_egress_price() {
    let (_, terms, runs) = place();
    let terms = terms.unwrap();
    assert_eq!(runs.iter().map(|run| (&run.terms, run.binding.price_hour_micro)).collect::<Vec<_>>(), [(&terms, 900)]);
    let nights = terms.periods(900).filter(|(_, rate)| *rate == 300).map(|(period, _)| period.end);
    assert!((97..=99).contains(&nights.filter(|end| end % (2 * HALF_DAY_MS) == 0).count()));
    assert_eq!(terms.egress_gib_micro(), 50);
}
