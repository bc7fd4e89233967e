//! Bargaining over a price that rose since the digest, in at most three rounds.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use cpi::task::{Budget, TaskSpec};

/// Places a task in a region whose digest lists 200,000 but whose price is `list`. Returns the bound price and all
/// counter-offers.
fn negotiate_price(list: u64, discount_permille_max: u32, spec: &TaskSpec) -> (Option<u64>, Vec<u64>) {
    let mut config = NegotiationConfig::default();
    config.provider.discount_permille_max = discount_permille_max;
    let mut net = Net::of(&[(0, 0), (2, 0)], config);
    let mut expensive = super::pool(2, 0);
    expensive.spec.price.cpu_core_hour_micro = list;
    net.feed(1, Input::Pools(vec![expensive]));
    net.feed(0, Input::Submit(Box::new(submission(1, spec))));
    net.settle();
    let disk = &net.nodes[0].disk;
    let proposed = disk.decisions[0].transcript.iter().filter_map(|line| match line.counter {
        Some(Counter::Dearer { price_hour_micro }) => Some(price_hour_micro),
        _ => None,
    });
    (disk.custody[&task_id(1)].binding.as_ref().map(|binding| binding.price_hour_micro), proposed.collect())
}

#[test]
fn small_price_rise_is_accepted_and_large_one_is_not() {
    assert_eq!(negotiate_price(220_000, 0, &task()), (Some(220_000), vec![220_000]));
    assert_eq!(negotiate_price(330_000, 0, &task()), (None, vec![330_000, 330_000]));
}

#[test]
fn provider_discounts_only_as_much_as_needed() {
    assert_eq!(negotiate_price(250_000, 200, &task()), (Some(225_000), vec![225_000]));
    assert_eq!(negotiate_price(290_000, 200, &task()), (Some(240_000), vec![261_000, 232_000]));
    assert_eq!(negotiate_price(310_000, 200, &task()), (None, vec![279_000, 248_000]));
}

#[test]
fn budget_caps_every_counter_offer() {
    let spec = TaskSpec { budget: Some(Budget { amount_minor: 21, currency: "CNY".to_owned() }), ..task() };
    // A run is charged for an hour, and the 8 s in which it stops.
    assert_eq!(negotiate_price(209_534, 0, &spec).0, Some(209_534));
    assert_eq!(negotiate_price(209_535, 0, &spec).0, None);
    assert_eq!(negotiate_price(250_000, 200, &spec).0, Some(209_534));
}

#[test]
fn origin_only_raises_its_limit_for_at_most_three_rounds() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    // A region that always wants a little more.
    let (mut limits, mut price) = (Vec::new(), 200_000);
    while let Some((.., Message::Ask(ask))) = net.mail.pop() {
        if ask.mode == crate::negotiation::message::AskMode::Quote {
            continue;
        }
        limits.push(ask.limits.price_hour_micro_max.unwrap());
        price += 10_000;
        let decline = Decline {
            task: ask.task,
            fence: ask.fence,
            origin: MemberId(1),
            reason: ReasonCode::BudgetExceeded.into(),
            retry_after_ms: 0,
            status: Vec::new(),
            counter: Some(Counter::Dearer { price_hour_micro: price }),
            cause: Default::default(),
        };
        net.feed(0, Input::Message { from: MemberId(2), message: Message::Decline(Box::new(decline)) });
    }
    assert_eq!(limits, vec![200_000, 210_000, 220_000]);
}
