//! End-to-end simulations of tasks that are replicated to three custodians.

use consensus_core::negotiation::{Input, NegotiationConfig, TaskState};
use cpi::ids::{Epoch, MemberId, TaskId};
use cpi::reason::ReasonCode;
use netsim::World;
use netsim::node::{Misbehaviour, Node};
use netsim::testing::{place, pool, task};
use netsim::wan::Wan;

fn sound(world: &World) {
    assert_eq!(world.invariants.violations(), &[] as &[String]);
}

/// Five regions, just after region 0 accepted a task that has three custodians and must run elsewhere.
fn just_submitted(seed: u64, run_ms: u64) -> (World, TaskId) {
    let nodes = (0..5).map(|i| Node::new(MemberId(i as u64 + 1), place(i), vec![pool("p", 1, 0)])).collect();
    let mut world = World::asleep(seed, Wan::uniform(5, 10), NegotiationConfig::default(), nodes);
    world.keep_with_others();
    world.wake_all();
    for node in &mut world.nodes {
        node.run_ms = run_ms;
    }
    let mut spec = task();
    spec.placement.exclude_regions = vec![place(0).region];
    spec.retry.max_attempts = 20;
    let id = world.submit(0, 1, &spec);
    (world, id)
}

/// Like `just_submitted`, but waits until the task runs. Also returns the provider's index.
fn kept_by_three(seed: u64, run_ms: u64) -> (World, TaskId, usize) {
    let (mut world, id) = just_submitted(seed, run_ms);
    assert!(world.run_while(10_000, |w| w.nodes.iter().any(|n| !n.runs.is_empty() && w.holder(0, id).is_some())));
    world.run_until(world.now_ms + 100);
    let holder = world.holder(0, id).expect("it is bound");
    (world, id, holder)
}

fn is_settled(world: &World, region: usize) -> bool {
    world.nodes[region].disk.leases().next().is_none()
}

/// Each iteration partitions a little later, to hit every phase: persisting, asking, accepting, binding, staging,
/// running and ending.
#[test]
fn a_partition_in_any_phase_leaves_one_result_and_no_lease() {
    for after_ms in (0..240).step_by(4) {
        let (mut world, id) = just_submitted(200 + after_ms, 80);
        world.run_until(world.now_ms + after_ms);
        world.cut(&[0], &[1, 2, 3, 4]);
        world.run_until(world.now_ms + 60_000);
        world.heal();
        assert!(world.run_while(300_000, |w| w.end_anywhere(0, id) == Some(None)), "partitioned after {after_ms} ms");
        let settled = |w: &World| (0..5).all(|region| is_settled(w, region));
        assert!(world.run_while(300_000, settled), "a partition after {after_ms} ms leaves a lease unsettled");
        sound(&world);
    }
}

/// All three custodians record the end, but the origin's acknowledgement never reaches the provider. The origin then
/// fails permanently.
#[test]
fn the_custodians_settle_a_run_whose_origin_is_lost_after_its_end() {
    for seed in 1..=6 {
        let (mut world, id, holder) = kept_by_three(seed, 5_000);
        // Once the origin has the end on disk, drop its messages to the provider.
        assert!(world.run_while(60_000, |w| w.end(0, id) == Some(None)));
        world.wan.cut_one_way(0, holder);
        let closed = |w: &World| w.nodes.iter().skip(1).filter_map(|n| n.disk.custody(id)).any(|c| c.closed);
        assert!(world.run_while(10_000, closed));
        assert!(!is_settled(&world, holder), "the origin's acknowledgement must not have arrived");
        world.destroy(0);
        world.wan.heal();
        assert!(world.run_while(300_000, |w| is_settled(w, holder)), "seed {seed}: no custodian settled the lease");
        assert_eq!(world.end_anywhere(0, id), Some(None));
        sound(&world);
    }
}

/// A custodian falsely claims that the origin is silent, in order to adopt its task. The other custodian and the origin
/// know that it is alive, so neither promises a new epoch and the origin is not interrupted.
#[test]
fn a_lying_custodian_cannot_adopt_the_task_of_a_live_origin() {
    for seed in 1..=6 {
        let (mut world, id, _) = kept_by_three(seed, 300_000);
        let record = world.nodes[0].disk.custody(id).expect("the origin stores the task");
        let custodians: Vec<usize> = record.custodians.iter().map(|member| world.index(*member)).collect();
        assert_eq!((custodians.len(), custodians[0]), (3, 0));
        for liar in &custodians[1..] {
            world.nodes[*liar].manners.denies_holders = true;
            world.run_until(world.now_ms + 90_000);
            let holders = custodians.iter().filter_map(|node| Some(world.nodes[*node].disk.custody(id)?.promised));
            let first = Epoch { counter: 1, member: MemberId(1) };
            assert!(holders.into_iter().all(|epoch| epoch == first), "seed {seed}: {liar} was promised the task");
            assert!(world.machine(0).custodian().is_holding(id));
            world.nodes[*liar].manners = Misbehaviour::default();
            world.run_until(world.now_ms + 20_000);
        }
        assert!(world.run_while(300_000, |w| w.end(0, id) == Some(None)), "seed {seed}: the task never ended");
        sound(&world);
    }
}

/// An origin batches its latest events for a second before replicating them. The adopter reports that some may be
/// missing, and learns of the run's start from the provider.
#[test]
fn an_adopter_reports_that_the_latest_events_may_be_missing() {
    let (mut world, id, _) = kept_by_three(1, 60_000);
    world.run_until(world.now_ms + 100);
    let states = |w: &World| w.nodes.iter().filter_map(|n| Some(n.disk.custody(id)?.state)).collect::<Vec<_>>();
    let running = states(&world).iter().filter(|state| **state == TaskState::Running).count();
    assert_eq!((running, states(&world).len()), (1, 3), "only the origin knows that it runs");
    world.keep_lines();
    world.lose(0);
    let has_event =
        |w: &World, what: &str| w.lines().iter().any(|line| line.contains(" event ") && line.contains(what));
    let resumed = "beijing managed this task until now; its last events may be missing";
    assert!(world.run_while(60_000, |w| has_event(w, resumed)), "no event reports it");
    assert!(world.run_while(5_000, |w| has_event(w, "Started") && states(w).contains(&TaskState::Running)));
    sound(&world);
}

/// Regression seeds for leases that were never settled.
#[test]
fn regression_seeds_settle_all_leases() {
    for (name, seed) in [("origin_lost_for_good", 17), ("origin_lost_right_after_a_cut", 9)] {
        let lived = netsim::story::live_named(name, seed, false).expect("it is in the catalogue");
        assert_eq!(lived.violations, Vec::<String>::new(), "{name} {seed}");
    }
}

#[test]
fn an_origin_replaced_as_custodian_can_cancel_its_task_and_learns_the_end() {
    let (mut world, id, _) = kept_by_three(7, 3_000_000);
    world.crash(0);
    world.run_until(world.now_ms + 200_000);
    world.restart(0);
    assert!(world.run_while(60_000, |w| w.nodes[0].disk.custody(id).is_some_and(|c| !c.is_seated(MemberId(1)))));
    // The first cancel message is lost.
    world.cut(&[0], &[1, 2, 3, 4]);
    world.feed(0, Input::Cancel { task: id, principal: "tester".to_owned() });
    world.heal();
    assert!(world.run_while(60_000, |w| w.end(0, id) == Some(Some(ReasonCode::Cancelled))));
    sound(&world);
}

#[test]
fn an_origin_whose_close_was_lost_drops_the_task_once_another_custodian_closes_it() {
    let (mut world, id, _) = kept_by_three(8, 1_000);
    assert!(world.run_while(10_000, |w| !w.machine(0).has_task(id)));
    world.cut(&[0], &[1, 2, 3, 4]);
    world.run_until(world.now_ms + 300_000);
    assert!(world.machine(0).custodian().record(id).is_some(), "the origin's close is not committed");
    world.heal();
    assert!(world.run_while(60_000, |w| w.machine(0).custodian().record(id).is_none()));
    sound(&world);
}

#[test]
fn a_step_is_committed_only_once_a_second_custodian_has_it() {
    let (mut world, id) = just_submitted(11, 60_000);
    let revision = world.machine(0).custodian().record(id).expect("it is open").revision;
    let is_committed = |world: &World| world.machine(0).custodian().is_committed(id, revision);

    world.cut(&[0], &[1, 2, 3, 4]);
    world.run_until(world.now_ms + 500);
    assert!(!is_committed(&world));

    world.heal();
    assert!(world.run_while(60_000, is_committed));
}
