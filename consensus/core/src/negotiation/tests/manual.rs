//! Manual pools: placement by lead time, and leases that wait days for a work order.

use super::net::Net;
use super::{pool, submission, task, task_id};
use crate::negotiation::{Attempt, Cause, Input, NegotiationConfig, RunNotice, order_failure};
use cpi::reason::ReasonCode;
use cpi::task::{Objective, TaskSpec};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// An origin without pools, a manual pool at a tenth of the price, and `others`.
fn market(lead_ms: u64, others: &[(u32, u64)]) -> Net {
    let mut net = Net::of(&[&[(0, 0), (4, 0)], others].concat(), NegotiationConfig::default());
    net.nodes[0].pools.clear();
    net.feed(0, Input::Pools(Vec::new()));
    net.nodes[1].pools[0].spec.price.cpu_core_hour_micro /= 10;
    net.feed(1, Input::Pools(net.nodes[1].pools.clone()));
    net.make_manual(1, lead_ms);
    net
}

fn task_with(fields: &str) -> TaskSpec {
    serde_json::from_str(&format!(r#"{{"name": "t", "command": ["/bin/true"], {fields}}}"#)).unwrap()
}

fn submit(net: &mut Net, n: u64, spec: &TaskSpec) -> Option<usize> {
    net.feed(0, Input::Submit(Box::new(submission(n, spec))));
    net.settle();
    net.holder(0, task_id(n))
}

fn pass(net: &mut Net, ms: u64) {
    for _ in 0..ms / 10_000 {
        net.wait(10_000);
        net.gossip();
        net.settle();
    }
}

fn runs(net: &Net, index: usize) -> Vec<Attempt> {
    net.nodes[index].runs.keys().copied().collect()
}

#[test]
fn the_digest_carries_the_lead_time_and_the_queue() {
    let mut net = market(3 * DAY, &[(1, 0)]);
    submit(&mut net, 1, &TaskSpec { objective: Objective::Cost, ..task() });
    let pool = |net: &Net, index| net.provider(index).digest(0, 0).pools.remove(0);
    assert_eq!((pool(&net, 1).ready_in_ms, pool(&net, 1).waiting), (Some(3 * DAY), 1));
    assert_eq!(pool(&net, 2).ready_in_ms, None);
    net.make_manual(1, u64::MAX);
    assert_eq!((pool(&net, 1).ready_in_ms.map(|ms| ms / DAY), pool(&net, 1).waiting), (Some(48), 1));
}

#[test]
fn a_cheap_manual_pool_gets_only_tasks_that_prefer_it() {
    let mut net = market(HOUR, &[(4, 0)]);
    for n in 1..=30 {
        assert_eq!(submit(&mut net, n, &task()), Some(2), "task {n}");
        net.gossip();
    }
    assert_eq!(submit(&mut net, 31, &TaskSpec { objective: Objective::Cost, ..task() }), Some(1));
}

#[test]
fn a_manual_offer_waits_until_every_other_region_was_asked() {
    let mut net = market(HOUR, &[(1, 0)]);
    // Region 1 ranks first with an ordinary pool, but offers the manual one because that has closed since.
    let mut ordinary = pool(64, 0);
    (ordinary.spec.name, ordinary.spec.price.cpu_core_hour_micro) = ("q".to_owned(), 30_000);
    ordinary.spec.firmness = cpi::resource::Firmness::Estimate;
    net.nodes[1].pools.push(ordinary);
    net.feed(1, Input::Pools(net.nodes[1].pools.clone()));
    net.config.wave_size = 1;
    net.crash(0);
    net.start(0);
    net.gossip();
    net.feed(1, Input::Cordon { pool: "q".to_owned(), cordoned: true });
    assert_eq!(submit(&mut net, 1, &task()), Some(2));
    assert_eq!(net.provider(1).provider().stats().offers, 1);
}

#[test]
fn a_task_queues_for_a_busy_pool_before_it_opens_an_order() {
    let mut net = market(10 * HOUR, &[(1, 0)]);
    let whole = task_with(r#""resources": {"cpu": 8}"#);
    assert_eq!(submit(&mut net, 1, &whole), Some(2));
    net.gossip();
    assert_eq!(submit(&mut net, 2, &whole), None);
    pass(&mut net, HOUR - 60_000);
    assert_eq!(net.holder(0, task_id(2)), None);
    pass(&mut net, 120_000);
    assert_eq!(net.holder(0, task_id(2)), Some(1));
}

#[test]
fn a_deadline_before_the_lead_time_is_refused_by_origin_and_provider() {
    let urgent = task_with(r#""deadline": "2h""#);
    let mut net = market(DAY, &[]);
    submit(&mut net, 1, &urgent);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::DeadlineTooSoon)));
    let refusals = &net.nodes[0].disk.decisions[0].refusals;
    assert!(refusals[1].reason.detail.ends_with("ready in 24 h 0 min, but the deadline is in 2 h 0 min"));
    // The origin's digest is out of date.
    net.make_manual(1, HOUR);
    net.nodes[1].ready_in_ms = Some(DAY);
    net.crash(1);
    net.start(1);
    assert_eq!(submit(&mut net, 2, &urgent), None);
    assert_eq!(net.provider(1).provider().stats().declines[&ReasonCode::DeadlineTooSoon], 1);
}

#[test]
fn one_lease_lasts_for_days_and_through_outages_of_either_side() {
    let mut net = market(DAY, &[]);
    assert_eq!(submit(&mut net, 1, &task_with(r#""max_runtime": "1m", "retry": {"max_attempts": 1}"#)), Some(1));
    let first = runs(&net, 1);
    for down in [0, 1, 0, 1] {
        pass(&mut net, HOUR);
        net.crash(down);
        pass(&mut net, 14 * HOUR);
        net.start(down);
    }
    pass(&mut net, HOUR);
    assert_eq!(runs(&net, 1), first);
    net.fulfil(1, first[0]);
    net.come_to_rest();
    assert_eq!((net.end(0, task_id(1)), net.nodes[0].disk.custody[&task_id(1)].runs), (Some(None), 1));
}

#[test]
fn a_silent_provider_is_overdue_after_the_lead_time_and_given_up_on_cancellation() {
    let mut net = market(2 * HOUR, &[]);
    let once = task_with(r#""retry": {"max_attempts": 1}"#);
    assert_eq!([submit(&mut net, 1, &once), submit(&mut net, 2, &once)], [Some(1); 2]);
    net.crash(1);
    pass(&mut net, HOUR);
    net.feed(0, Input::Cancel { task: task_id(2), principal: "tester".to_owned() });
    pass(&mut net, 60_000);
    assert_eq!((net.end(0, task_id(1)), net.end(0, task_id(2))), (None, Some(Some(ReasonCode::Cancelled))));
    let state = |net: &Net| net.nodes[0].disk.custody[&task_id(1)].state.as_str();
    assert_eq!(state(&net), "staging");
    pass(&mut net, HOUR + 60_000);
    assert_eq!(state(&net), "pending");
    net.start(1);
    pass(&mut net, 60_000);
    assert_eq!((state(&net), runs(&net, 1).len()), ("staging", 1), "only the cancelled order is withdrawn");
}

#[test]
fn a_run_that_starts_while_its_origin_is_down_is_kept_like_a_frozen_one() {
    let mut net = market(DAY, &[]);
    submit(&mut net, 1, &task());
    net.crash(0);
    pass(&mut net, HOUR);
    net.fulfil(1, runs(&net, 1)[0]);
    pass(&mut net, HOUR - 60_000);
    assert_eq!(runs(&net, 1).len(), 1);
    pass(&mut net, 120_000);
    assert_eq!(runs(&net, 1), []);
}

#[test]
fn an_unfulfilled_order_uses_no_attempt_and_bars_its_pool_for_a_day() {
    let mut net = market(HOUR, &[(4, 0)]);
    net.make_manual(2, HOUR);
    let reject = |net: &mut Net, index| {
        let run = runs(net, index)[0];
        net.feed(
            index,
            Input::Run(run, RunNotice::not_started(order_failure("1 was rejected: no power"), Cause::OrderFailure)),
        );
        net.settle();
        pass(net, 60_000);
    };
    assert_eq!(submit(&mut net, 1, &task_with(r#""retry": {"max_attempts": 1}"#)), Some(1));
    reject(&mut net, 1);
    assert_eq!(net.holder(0, task_id(1)), Some(2));
    net.crash(0);
    net.start(0);
    pass(&mut net, 60_000);
    reject(&mut net, 2);
    pass(&mut net, 23 * HOUR);
    assert_eq!((net.holder(0, task_id(1)), net.end(0, task_id(1))), (None, None));
    pass(&mut net, HOUR);
    assert!(net.holder(0, task_id(1)).is_some());
}
