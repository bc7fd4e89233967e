//! The most that a task costs, and runs that the money left does not cover.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use serde_json::{Value, json};

/// A core costs 0.20 CNY an hour, so the 16 s in which a run works and stops cost this much.
const START_MICRO: u64 = 889;

fn document(fields: &Value) -> Vec<u8> {
    let mut document = json!(task());
    fields.as_object().unwrap().iter().for_each(|(name, value)| document[name] = value.clone());
    document.to_string().into_bytes()
}

fn submit(net: &mut Net, number: u64, fields: &Value) {
    let text = document(fields);
    let submission = Submission { document: text.clone().into(), ..submission(number, &read_document(&text).unwrap()) };
    net.feed(0, Input::Submit(Box::new(submission)));
}

fn placed(net: &mut Net, tasks: u64) -> usize {
    net.settle();
    (1..=tasks).filter(|number| net.holder(0, task_id(*number)).is_some()).count()
}

#[test]
fn the_most_counts_the_grace_period_and_every_run() {
    let most = |fields: Value| {
        let cost = MaxCost::of(&read_document(&document(&fields)).unwrap(), 3_600_000, 0);
        (cost.run_micro / 1000, cost.runs, cost.task_micro / 1000)
    };
    let retry = json!({ "max_attempts": 2 });
    assert_eq!(most(json!({ "max_runtime": "3s", "grace_period": "30s", "retry": retry })), (36, 22, 792));
    assert_eq!(most(json!({ "max_runtime": "14d", "retry": retry })), (1_209_608, 78, 78 * 1_209_608));
    let budget = json!({ "amount_minor": 50, "currency": "CNY" });
    assert_eq!(
        most(json!({ "max_runtime": "10s", "checkpoint": { "path": "state" }, "retry": retry, "budget": budget })),
        (313, 22, 500)
    );
}

#[test]
fn a_task_whose_budget_does_not_cover_the_time_to_stop_is_refused() {
    let mut net = Net::of(&[(4, 0)], NegotiationConfig::default());
    let budget = json!({ "amount_minor": 20, "currency": "CNY" });
    submit(&mut net, 1, &json!({ "max_runtime": "3592s", "budget": budget }));
    submit(&mut net, 2, &json!({ "max_runtime": "3593s", "budget": budget }));
    assert_eq!(placed(&mut net, 2), 1);
    assert_eq!(net.end(0, task_id(2)), Some(Some(ReasonCode::BudgetExceeded)));
}

#[test]
fn tasks_that_are_placed_together_share_the_funds_and_the_others_wait() {
    for node in [0, 1] {
        let mut net = Net::of(&[(0, 0), (8, 0)], NegotiationConfig::default());
        let allowance = Allowance { currencies: vec!["CNY".to_owned()], detail: String::new() };
        net.feed(0, Input::Allowance("default".to_owned(), Some(allowance)));
        let set = |net: &mut Net, micro: u64| {
            let (mut funds, left) = (Funds::default(), [("CNY".to_owned(), micro)].into());
            match node {
                0 => funds.projects.insert("default".to_owned(), left),
                _ => funds.buyers.insert(MemberId(1), left),
            };
            net.update(node, |machine, _| machine.set_funds(funds));
        };
        set(&mut net, 3 * START_MICRO - 1);
        (1..=4).for_each(|number| submit(&mut net, number, &json!({})));
        assert_eq!(placed(&mut net, 4), 2, "{node}");
        assert!((1..=4).all(|number| net.end(0, task_id(number)).is_none()), "{node}");
        set(&mut net, 10 * START_MICRO);
        for _ in 0..10 {
            net.wait(1_000);
            net.settle();
        }
        assert_eq!(placed(&mut net, 4), 4, "{node}");
    }
}

#[test]
fn a_refusal_names_a_budget_that_is_enough() {
    let mut net = Net::of(&[(4, 0)], NegotiationConfig::default());
    for (number, amount_minor) in [(1, 10), (2, 22)] {
        let budget = json!({ "amount_minor": amount_minor, "currency": "CNY" });
        submit(&mut net, number, &json!({ "max_runtime": "3780s", "budget": budget }));
    }
    assert_eq!(placed(&mut net, 2), 1);

    let refused = format!("{:?}", net.nodes[0].disk.custody[&task_id(1)]);
    assert!(refused.contains("would cost up to 0.22 CNY"), "{refused}");
}

#[test]
fn outputs_are_reserved_for_even_if_only_a_failed_run_returns_them() {
    let bytes = |outputs: Value| {
        let fields = json!({ "outputs": outputs, "ranks": 2, "resources": { "storage": "1 TiB" } });
        declared_result_bytes(&read_document(&document(&fields)).unwrap())
    };
    assert_eq!(bytes(json!([])), 0);
    assert_eq!(bytes(json!([{ "path": "out", "to": "data:kept" }])), 2 << 40);
    assert_eq!(bytes(json!([{ "path": "out" }])), 2 << 40);
}
