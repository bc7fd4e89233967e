//! Renders plans for the API: every offer, every refusal, and how many regions each clause of the task excluded.

use consensus_core::negotiation::verdict;
use consensus_core::negotiation::{Clause, External, PlanResult, Refused, Terms, Weights};
use cpi::filter::Filter;
use cpi::resource::Firmness;
use node_api::tasks::{ClauseCount, FilterClauseCount, OfferView, PlanView, RefusalView, TermsView};
use node_api::time::rfc3339;
use node_membership::known::KnownMembers;
use std::collections::BTreeMap;

/// Renders the terms that make up a score.
pub fn terms_view(terms: &Terms) -> TermsView {
    TermsView {
        price: terms.price,
        start: terms.start,
        data: terms.data,
        latency: terms.latency,
        carbon: terms.carbon,
        keep: terms.keep,
        fragmentation: terms.fragmentation,
        affinity: terms.affinity,
        waiting: terms.waiting,
        running: terms.running,
        failure: terms.failure,
        external: match terms.external {
            External::Term(term) => Some(term),
            External::NotAsked | External::Missing => None,
        },
        external_missing: terms.external == External::Missing,
        credit: terms.credit.map(|credit| credit.term.into()),
        credit_score: terms.credit.map(|credit| credit.score.into()),
    }
}

/// Names the weights like the terms.
pub(super) fn weights_view(weights: Weights, credit: u32) -> BTreeMap<String, u32> {
    let named = serde_json::to_value(weights).and_then(serde_json::from_value);
    let mut named: BTreeMap<String, u32> = named.expect("weights are numbers");
    named.insert("credit".to_owned(), credit);
    named
}

/// Renders a region's refusal.
pub fn refusal_view(refused: &Refused, members: &KnownMembers) -> RefusalView {
    RefusalView {
        region: members.region(refused.member),
        member: refused.member.to_string(),
        reason: (&refused.reason).into(),
        clause: refused.clause.name().to_owned(),
    }
}

/// Counts the regions excluded by each clause, highest first. The count for the task's `filter` is broken down by the
/// filter's own clauses.
pub fn clause_counts(refusals: &[Refused], filter: Option<&Filter>) -> Vec<ClauseCount> {
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for refused in refusals {
        *counts.entry(refused.clause.name()).or_default() += 1;
    }
    let count = |(clause, regions): (&str, u32)| {
        let parts = if clause == "filter" { filter_counts(refusals, filter) } else { Vec::new() };
        ClauseCount { clause: clause.to_owned(), regions, parts }
    };
    let mut counts: Vec<_> = counts.into_iter().map(count).collect();
    counts.sort_by_key(|c| std::cmp::Reverse(c.regions));
    counts
}

fn filter_counts(refusals: &[Refused], filter: Option<&Filter>) -> Vec<FilterClauseCount> {
    let failed = |at: usize| {
        let one = refusals.iter().filter(|r| matches!(r.clause, Clause::FilterClauses(bits) if (bits >> at) & 1 == 1));
        u32::try_from(one.count()).unwrap_or(u32::MAX)
    };
    let clauses = filter.into_iter().flat_map(Filter::clauses).enumerate();
    clauses.map(|(at, text)| FilterClauseCount { text: text.to_owned(), regions: failed(at) }).collect()
}

/// Renders a plan. `filter` is the task's placement filter.
pub fn plan_view(plan: &PlanResult, members: &KnownMembers, filter: Option<&Filter>, max_runtime_ms: u64) -> PlanView {
    let chosen = plan.choice.as_ref().map(|c| c.member);
    let offers = plan.offers.iter().map(|planned| {
        let offer = &planned.offer;
        let cost = (u128::from(offer.price_hour_micro) * u128::from(max_runtime_ms)).div_ceil(3_600_000);
        OfferView {
            region: members.region(planned.member),
            member: planned.member.to_string(),
            pool: offer.target.pool.to_string(),
            class: offer.target.class.to_string(),
            variant: offer.target.variant,
            price_hour_micro: offer.price_hour_micro,
            cost_max_micro: u64::try_from(cost).unwrap_or(u64::MAX),
            currency: offer.currency.to_string(),
            start_in_ms: offer.start_in_ms,
            firmness: match offer.firmness {
                Firmness::Held => "held",
                Firmness::Reserved => "reserved",
                Firmness::Estimate => "estimate",
            }
            .to_owned(),
            rtt_ms: planned.rtt_ms,
            answered_ms: planned.answered_ms,
            data_bytes: planned.data_bytes,
            carbon_g_per_kwh: offer.carbon_g_per_kwh,
            score: planned.score,
            terms: terms_view(&planned.terms),
            chosen: chosen == Some(planned.member),
        }
    });
    let clauses = clause_counts(&plan.refusals, filter);
    PlanView {
        id: plan.plan.to_string(),
        at: rfc3339(plan.at),
        feasible: plan.choice.is_some(),
        reason: plan.choice.is_none().then(|| (&verdict(&plan.refusals)).into()),
        offers: offers.collect(),
        refusals: plan.refusals.iter().map(|r| refusal_view(r, members)).collect(),
        clauses,
        unasked: plan.unasked,
        held_for_s: plan.choice.as_ref().map_or(0, |c| c.hold_ms / 1000),
        took_ms: plan.took_ms,
        weights: None,
        purchase: None,
        declared_chips: Vec::new(),
        starts: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::MemberId;
    use cpi::reason::ReasonCode;

    #[test]
    fn regions_are_counted_by_clause_and_by_clause_of_the_filter() {
        let filter = Filter::parse("class = IC and city = G110100 and fp16_pflops >= 1").expect("a filter");
        let refused =
            |member, clause| Refused { member: MemberId(member), reason: ReasonCode::FilterMismatch.into(), clause };
        let refusals = [
            refused(1, Clause::Chips),
            refused(2, Clause::FilterClauses(0b010)),
            refused(3, Clause::FilterClauses(0b110)),
            refused(4, Clause::Filter),
        ];
        let counts = clause_counts(&refusals, Some(&filter));
        assert_eq!(
            counts.iter().map(|c| (c.clause.as_str(), c.regions)).collect::<Vec<_>>(),
            [("filter", 3), ("chips", 1)]
        );
        let parts: Vec<_> = counts[0].parts.iter().map(|part| (part.text.as_str(), part.regions)).collect();
        assert_eq!(parts, [("class = IC", 0), ("city = G110100", 2), ("fp16_pflops >= 1", 1)]);
        assert!(counts[1].parts.is_empty());
    }
}
