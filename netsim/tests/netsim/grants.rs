//! Hard limits travel with a task as its grant. A core costs 0.20 CNY an hour.

use consensus_core::admission::{Admission, Quote, TaskKind};
use consensus_core::negotiation::grant::{Grant, HardLimit, OpenRun};
use consensus_core::negotiation::{Input, NegotiationConfig, Submission, price_of};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::PriceList;
use cpi::task::{Budget, OnPartition, TaskSpec};
use cpi::units::DurationText;
use netsim::World;
use netsim::grants::{GrantBug, live};
use netsim::node::Node;
use netsim::testing::{place, pool, submission, task, task_id};
use netsim::wan::Wan;
use std::collections::BTreeMap;

const QUOTE_S: u64 = 1_000;

fn cost(seconds: u64) -> u64 {
    price_of(200_000, seconds * 1_000)
}

/// Three regions that are each other's custodians. Runs take 500 s.
fn federation() -> World {
    let node = |index: usize| Node::new(MemberId(index as u64 + 1), place(index), vec![pool("cpu", 1, 0)]);
    let mut world = World::asleep(1, Wan::uniform(3, 10), NegotiationConfig::default(), (0..3).map(node).collect());
    world.keep_with_others();
    world.wake_all();
    for node in &mut world.nodes {
        node.run_ms = 500_000;
    }

    world.run_until(2_000);
    world
}

fn limit(seconds: u64) -> HardLimit {
    let title = "project vision".to_owned();
    HardLimit {
        title,
        project: "vision".to_owned(),
        array: None,
        currency: "CNY".to_owned(),
        left_micro: cost(seconds),
    }
}

/// One of billing's checks at the origin, and the second after it.
fn check(world: &mut World, limits: &[HardLimit]) {
    world.update(0, |machine, now| {
        let run = |is_running| OpenRun { is_running, rest_micro: cost(808), stop_micro: cost(8), ..OpenRun::default() };
        let held = machine.held_runs(now).is_running;
        let runs: BTreeMap<_, _> = held.into_iter().map(|(attempt, is_running)| (attempt, run(is_running))).collect();
        machine.grant(now, limits.to_vec(), &runs);
    });
    world.run_until(world.now_ms + 1_000);
}

/// Submits a task for the second region, and waits a second.
fn submit(world: &mut World, number: u64, kind: Option<TaskKind>, mut spec: TaskSpec) -> TaskId {
    spec.max_runtime = DurationText::from_secs(800);
    spec.placement.regions = vec![place(1).region];

    let plain = Submission { principal: "ann/vision".to_owned(), ..submission(number, &spec) };
    let mut admission: Admission = plain.inferred_admission();
    admission.quote = Some(Quote { totals: [("CNY".to_owned(), cost(QUOTE_S))].into(), is_priced: true });
    if let Some(kind) = kind {
        admission.kind = kind;
    }

    world.feed(0, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..plain })));
    world.run_until(world.now_ms + 1_000);
    task_id(number)
}

/// The grant as the third region has stored it.
fn stored(world: &World, task: TaskId) -> Grant {
    world.nodes[2].disk.custody(task).unwrap().facts.grant.clone().unwrap()
}

/// The reason with which an adopter ends the task, and how many seconds that takes.
fn end_at_adopter(world: &mut World, task: TaskId) -> (Option<String>, u64) {
    let since_ms = world.now_ms;
    let end = |world: &World| world.nodes[1].disk.custody(task).and_then(|record| record.end.clone());
    assert!(world.run_while(900_000, |world| end(world).is_some()));

    (end(world).unwrap().reason.as_ref().map(|reason| reason.detail.clone()), (world.now_ms - since_ms) / 1_000)
}

#[test]
fn no_limit_is_exceeded_and_no_funded_task_is_stopped_in_an_outage() {
    for seed in 1..=10 {
        let lived = live(seed, None, false);
        assert_eq!(lived.violations, Vec::<String>::new(), "seed {seed}");
        assert!(lived.ends.contains_key("cancelled"), "seed {seed} spends no limit: {:?}", lived.ends);
    }
}

#[test]
fn limits_hold_can_fail() {
    let is_detected = |seed| {
        let lived = live(seed, Some(GrantBug::WithholdGrants), false);
        lived.violations.iter().any(|violation| violation.starts_with("limits_hold"))
    };
    assert!((1..=10).any(is_detected));
}

#[test]
fn an_adopter_stops_a_run_that_has_spent_its_grant() {
    let mut world = federation();
    check(&mut world, &[limit(100)]);
    let task = submit(&mut world, 1, None, task());
    world.crash(0);

    let (reason, seconds) = end_at_adopter(&mut world, task);
    assert_eq!(reason.as_deref(), Some("the budget of project vision is used up"));
    assert!((85..=95).contains(&seconds), "{seconds}");
}

#[test]
fn a_provider_stops_a_run_that_nobody_renews() {
    let mut world = federation();
    check(&mut world, &[limit(100)]);
    let task = submit(&mut world, 1, None, TaskSpec { on_partition: OnPartition::Finish, ..task() });
    world.cut(&[1], &[0, 2]);

    world.run_until(world.now_ms + 85_000);
    assert_eq!(world.active_runs(task), 1);
    world.run_until(world.now_ms + 10_000);
    assert_eq!(world.active_runs(task), 0);

    world.heal();
    let (reason, _) = end_at_adopter(&mut world, task);
    assert_eq!(reason.as_deref(), Some("the budget of project vision is used up"));
}

#[test]
fn a_grant_that_is_out_of_reach_is_reported_to_billing() {
    let mut world = federation();
    check(&mut world, &[limit(100)]);
    submit(&mut world, 1, None, TaskSpec { on_partition: OnPartition::Finish, ..task() });

    let fixed_micro = |world: &mut World| {
        check(world, &[limit(100)]);
        let mut micro = 0;
        world.update(0, |machine, now| micro = machine.held_runs(now).fixed_grants.values().sum::<u64>());
        micro
    };
    assert_eq!(fixed_micro(&mut world), 0);

    world.cut(&[0], &[1, 2]);
    world.run_until(world.now_ms + 60_000);
    let micro = fixed_micro(&mut world);
    assert!((cost(20)..=cost(100)).contains(&micro), "{micro}");
}

#[test]
fn grants_follow_the_limit_and_never_add_up_to_more() {
    let mut world = federation();
    check(&mut world, &[limit(400)]);
    let tasks = [1, 2].map(|number| submit(&mut world, number, None, task()));

    for seconds in [400, 100, 1_200] {
        for _ in 0..2 {
            check(&mut world, &[limit(seconds)]);
        }

        let [first, second] = tasks.map(|task| stored(&world, task).left_micro);
        assert!(first + second <= cost(seconds), "{first} and {second} of {seconds} s");
        assert!(first.min(second) >= cost(seconds * 45 / 100), "{first} and {second} of {seconds} s");
    }

    check(&mut world, &[limit(10 * QUOTE_S)]);
    assert!(tasks.iter().all(|task| stored(&world, *task).left_micro >= cost(QUOTE_S)));
    world.crash(0);
    assert_eq!(end_at_adopter(&mut world, tasks[0]).0, None);
}

#[test]
fn an_array_s_limit_stops_and_holds_back_only_its_elements() {
    let mut world = federation();
    let array = task_id(100);
    let of_array = |seconds| [HardLimit { array: Some(array), ..limit(seconds) }];
    check(&mut world, &of_array(100));
    let running = submit(&mut world, 1, Some(TaskKind::Element { array, index: 0 }), task());
    let other = submit(&mut world, 2, None, task());

    check(&mut world, &of_array(7));
    let waiting = submit(&mut world, 3, Some(TaskKind::Element { array, index: 1 }), task());

    assert_eq!(world.end(0, running), Some(Some(ReasonCode::Cancelled)));
    assert_eq!((world.holder(0, waiting), world.end(0, waiting)), (None, None));
    assert_eq!(world.active_runs(other), 1);
}

#[test]
fn a_free_pool_fits_a_budget_in_another_currency() {
    let mut free = pool("cpu", 1, 0);
    free.spec.price = PriceList::default();
    let mut world = World::new(1, Wan::uniform(1, 1), NegotiationConfig::default(), vec![(place(0), vec![free])]);

    let budget = Some(Budget { amount_minor: 5_000, currency: "USD".to_owned() });
    let task = world.submit(0, 1, &TaskSpec { budget, ..task() });
    world.run_while(600_000, |world| world.end(0, task).is_some());
    assert_eq!(world.end(0, task), Some(None));
}
