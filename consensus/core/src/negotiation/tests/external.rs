//! The external scorer's term in ranking.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::{MemberId, PlanId};

/// Makes a plan with `scores` at an origin without servers, for two identical regions.
fn planned(scores: Scores) -> PlanResult {
    let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
    let Submission { document, need, wishes: preferences, .. } = submission(1, &task());
    let plan = PlanId(task_id(1).0);
    let request = PlanRequest { plan, document, need, wishes: preferences, deadline_ms: None, hold: true, scores };
    net.feed(0, Input::Plan(Box::new(request)));
    net.settle();
    net.plans.remove(0)
}

#[test]
fn external_score_decides_tasks_and_plans() {
    for (holder, other) in [(1, 2), (2, 1)] {
        let member = |index: usize| MemberId(index as u64 + 1);
        let scores = Scores::Given([(member(holder), 0), (member(other), 1000)].into());
        let mut net = Net::of(&[(0, 0), (4, 0), (4, 0)], NegotiationConfig::default());
        net.feed(0, Input::Submit(Box::new(Submission { scores: scores.clone(), ..submission(1, &task()) })));
        net.settle();
        assert_eq!(net.holder(0, task_id(1)), Some(holder));
        let terms: Vec<_> = planned(scores).offers.iter().map(|offer| (offer.member, offer.terms.external)).collect();
        assert_eq!(terms, [(member(holder), External::Term(0)), (member(other), External::Term(1000))]);
    }
}

#[test]
fn missing_scores_do_not_affect_ranking() {
    let scores = |plan: &PlanResult| plan.offers.iter().map(|o| (o.member, o.score)).collect::<Vec<_>>();
    let (plain, missing) = (planned(Scores::NotAsked), planned(Scores::Missing));
    assert_eq!(scores(&plain), scores(&missing));
    assert!(missing.offers.iter().all(|offer| offer.terms.external == External::Missing));
    // A region that the scorer omits gets a neutral term.
    let given = planned(Scores::Given([(MemberId(2), 1000)].into()));
    let terms: Vec<_> = given.offers.iter().map(|offer| (offer.member, offer.terms.external)).collect();
    assert_eq!(terms, [(MemberId(3), External::Term(500)), (MemberId(2), External::Term(1000))]);
}
