//! Credit scores in ranking and in the choice among a region's pools.

use super::net::Net;
use super::{pool, submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::{MemberId, PlanId};
use cpi::reason::ReasonCode;

/// An origin without servers, and two identical regions.
fn federation(scores: Option<[u16; 2]>, policy: CreditPolicy) -> Net {
    let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
    net.feed(0, Input::CreditPolicy(policy));
    if let Some([second, third]) = scores {
        let members = [(MemberId(2), second), (MemberId(3), third)].into();
        net.feed(0, Input::Credit(CreditScores { members, ..CreditScores::default() }));
    }
    net
}

fn plan(net: &mut Net, origin: usize) -> PlanResult {
    let Submission { document, need, wishes, scores, .. } = submission(1, &task());
    let plan = PlanId(task_id(1).0);
    let request = PlanRequest { plan, document, need, wishes, deadline_ms: None, hold: false, scores };
    net.feed(origin, Input::Plan(Box::new(request)));
    net.settle();
    net.plans.remove(0)
}

fn run(net: &mut Net) {
    net.feed(0, Input::Submit(Box::new(submission(2, &task()))));
    net.settle();
}

#[test]
fn the_better_score_gets_the_task_and_the_plan_shows_why() {
    for (scores, holder) in [([900, 300], 1), ([300, 900], 2)] {
        let mut net = federation(Some(scores), CreditPolicy::default());
        let terms: Vec<_> = plan(&mut net, 0).offers.iter().map(|offer| offer.terms.credit.unwrap()).collect();
        let term = |score, term| CreditTerm { score, term, weight: 500 };
        assert_eq!(terms, [term(900, 0), term(300, 300)]);
        run(&mut net);
        assert_eq!(net.holder(0, task_id(2)), Some(holder));
    }
}

#[test]
fn equal_scores_or_no_weight_change_nothing() {
    let ranking = |scores, weight| {
        let plan = plan(&mut federation(scores, CreditPolicy { weight, min: 0 }), 0);
        plan.offers.iter().map(|offer| (offer.member, offer.score)).collect::<Vec<_>>()
    };
    for (scores, weight) in [([500, 500], 500), ([930, 930], 1000), ([100, 900], 0)] {
        assert_eq!(ranking(Some(scores), weight), ranking(None, 500));
    }
}

#[test]
fn the_minimum_excludes_a_region_and_names_its_score() {
    let mut net = federation(Some([399, 400]), CreditPolicy { weight: 0, min: 400 });
    let plan = plan(&mut net, 0);
    assert_eq!(plan.offers.iter().map(|offer| offer.member).collect::<Vec<_>>(), [MemberId(3)]);
    let refused = plan.refusals.iter().find(|refused| refused.clause == Clause::Credit).unwrap();
    assert_eq!(refused.reason.detail, "region-1 has a credit score of 399, below `credit_min` of 400");
    net.feed(0, Input::CreditPolicy(CreditPolicy { weight: 0, min: 401 }));
    // Otherwise the task would wait for servers at its origin.
    let mut elsewhere = task();
    elsewhere.placement.exclude_regions.push(super::place(0).region);
    net.feed(0, Input::Submit(Box::new(submission(2, &elsewhere))));
    net.settle();
    assert_eq!(net.end(0, task_id(2)), Some(Some(ReasonCode::PolicyRefused)));
}

/// An origin without servers, and a sponsor of pools `a` and `b`, each given as its score and price.
fn sponsor(pools: [(u16, u64); 2], min: u32) -> Net {
    let mut net = Net::of(&[(0, 0), (4, 0)], NegotiationConfig::default());
    let (mut own, mut scores) = (Vec::new(), CreditScores::default());
    for (name, (score, price)) in ["a", "b"].into_iter().zip(pools) {
        let mut pool = pool(4, 0);
        pool.spec.name = name.to_owned();
        pool.spec.price.cpu_core_hour_micro = price;
        own.push(pool);
        scores.pools.insert(name.to_owned(), score);
    }
    net.feed(1, Input::Pools(own));
    net.feed(1, Input::Credit(scores));
    net.feed(1, Input::CreditPolicy(CreditPolicy { min, ..CreditPolicy::default() }));
    net.gossip();
    net
}

#[test]
fn a_sponsor_prefers_the_partner_with_the_better_score_unless_it_costs_much_more() {
    for (pools, min, expected) in [
        ([(200, 1000), (900, 1000)], 0, "b"),
        ([(900, 1000), (200, 1000)], 0, "a"),
        ([(200, 1000), (900, 1100)], 0, "b"),
        ([(900, 1100), (200, 1000)], 0, "a"),
        ([(200, 1000), (900, 2000)], 0, "a"),
        ([(890, 1000), (900, 1001)], 0, "a"),
        ([(200, 1000), (900, 2000)], 300, "b"),
    ] {
        let mut net = sponsor(pools, min);
        run(&mut net);
        let used: Vec<_> = net.nodes[1].disk.leases.values().map(|lease| lease.target.pool.as_str()).collect();
        assert_eq!(used, [expected], "{pools:?}, minimum {min}");
    }
}

#[test]
fn the_sponsor_sees_why_a_partners_pool_is_excluded() {
    let plan = plan(&mut sponsor([(200, 1000), (250, 1000)], 300), 1);
    let refused = plan.refusals.iter().find(|refused| refused.member == MemberId(2)).unwrap();
    assert_eq!(refused.reason.detail, "the partner of pool a has a credit score of 200, below `credit_min` of 300");
}

#[test]
fn terms_round_trip_with_and_without_credit() {
    let plain = Terms { carbon: 1000, keep: 7, affinity: 1000, ..Terms::default() };
    assert_eq!(serde_json::json!(plain), serde_json::json!({ "carbon": 1000, "keep": 7, "affinity": 1000 }));
    for (score, term, weight) in [(0, 625, 1000), (1000, 0, 0), (0, 0, 0)] {
        let terms = Terms { credit: Some(CreditTerm { score, term, weight }), ..plain };
        assert_eq!(serde_json::from_value::<Terms>(serde_json::json!(terms)).unwrap(), terms);
    }
}
