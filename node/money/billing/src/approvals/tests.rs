//! Which requests need approval, and what an approval covers.

use super::*;
use node_api::access::Owner;

const CNY: u64 = 1_000_000;

fn spend(kind: SpendKind, cost: CostEstimate) -> Spend {
    let mut spend = Spend::of(&Owner { user: "ada", project: "vision" }, kind, "train");
    spend.add_cost(cost);
    spend
}

#[test]
fn the_rule_counts_thirty_days_and_no_currency_or_unknown_price_escapes_it() {
    let thresholds = Thresholds::from([("CNY".to_owned(), 720 * CNY)]);
    let is_needed = |cost| rule_for(&thresholds, &spend(SpendKind::Service, cost)).is_some();

    assert!(!is_needed(CostEstimate::total("CNY", 720 * CNY)));
    assert!(is_needed(CostEstimate::total("CNY", 720 * CNY + 1)));
    assert!(!is_needed(CostEstimate::hourly("CNY", CNY)));
    assert!(is_needed(CostEstimate::hourly("CNY", CNY + 1)));
    assert!(is_needed(CostEstimate::total("EUR", 1)));
    assert!(!is_needed(CostEstimate::total("EUR", 0)));

    let unpriced = Spend { is_priced: false, ..spend(SpendKind::Task, CostEstimate::default()) };
    assert!(rule_for(&thresholds, &unpriced).is_some());
}

#[test]
fn an_approval_is_for_one_requester_object_and_amount() {
    let approval = Approval {
        project: "vision".to_owned(),
        kind: SpendKind::Task,
        name: "train".to_owned(),
        costs: vec![CostEstimate::total("CNY", 1000 * CNY)],
        state: ApprovalState::Approved,
        requested_by: "ada".to_owned(),
        requested_at: now(),
        decided_by: Some("bob".to_owned()),
        expires_at: Timestamp(now().0 + VALID_MS),
    };
    let passes = |approval: &Approval, user: &str, kind, cost| {
        let spend = spend(kind, cost);
        let request = Request { project: "vision", user, spend: &spend, rule: String::new() };
        approval.is(ApprovalState::Approved, &request) && approval.covers(&spend)
    };
    let cny = |amount: u64| CostEstimate::total("CNY", amount * CNY);

    assert!(passes(&approval, "ada", SpendKind::Task, cny(1010)));
    assert!(!passes(&approval, "ada", SpendKind::Task, cny(1011)));
    assert!(!passes(&approval, "ada", SpendKind::Task, CostEstimate::total("EUR", 1)));
    assert!(!passes(&approval, "ada", SpendKind::Booking, cny(1)));
    assert!(!passes(&approval, "eve", SpendKind::Task, cny(1)));
    assert!(!passes(&Approval { expires_at: now(), ..approval.clone() }, "ada", SpendKind::Task, cny(1)));
}
