//! How distance and response times affect placement under a node's default ask timeout and latency weight.
//!
//! End-to-end tests that depend on a placement switch both off, because a busy machine makes a region look slow. The
//! node's test `the_simulator_has_the_defaults_of_a_node` checks that the configuration here is the one that it runs.

use consensus_core::negotiation::{Input, NegotiationConfig, PlanResult};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use netsim::World;
use netsim::testing::{gpu_task, place, plan_request, pool};
use netsim::wan::Wan;

const ORIGIN: usize = 0;
const SEEDS: u64 = 20;

/// The documented bounds of the wait for an offer.
const SHORTEST_WAIT_MS: u64 = 150;
const ASK_TIMEOUT_MS: u64 = 2_000;
/// The extra time for an acceptance, which the provider first writes to disk.
const AWARD_GRACE_MS: u64 = 500;

/// An origin without chips, and regions 1, 2 and so on, which differ only in their round trip to it.
fn regions_at(seed: u64, round_trips_ms: &[u32]) -> World {
    let distances = [&[0], round_trips_ms].concat();
    let round_trip = |from: usize, to: usize| if from == to { 0.0 } else { f64::from(distances[from] + distances[to]) };
    let all = 0..distances.len();
    let matrix: Vec<Vec<f64>> = all.clone().map(|from| all.clone().map(|to| round_trip(from, to)).collect()).collect();

    let region = |index| (place(index), vec![pool("p", 1, if index == ORIGIN { 0 } else { 8 })]);
    let mut world = World::new(seed, Wan::measured(&matrix), NegotiationConfig::default(), all.map(region).collect());

    // Let the capacity digests arrive.
    world.run_until(10_000);
    world
}

/// Delays the responses of `region` by `ms`. The origin still knows only the usual round trip.
fn stall(world: &mut World, region: usize, ms: u64) {
    world.wan.slow(ORIGIN, region, ms / 2);
}

struct Placed {
    task: TaskId,
    region: usize,
    took_ms: u64,
}

fn place_task(world: &mut World, number: u64) -> Placed {
    let submitted_ms = world.now_ms;
    let task = world.submit(ORIGIN, number, &gpu_task(1));
    assert!(world.run_while(60_000, |world| world.holder(ORIGIN, task).is_some()), "the task is not placed");

    Placed { task, region: world.holder(ORIGIN, task).unwrap(), took_ms: world.now_ms - submitted_ms }
}

fn plan(world: &mut World) -> PlanResult {
    world.feed(ORIGIN, Input::Plan(Box::new(plan_request(1, &gpu_task(1)))));
    assert!(world.run_while(60_000, |world| !world.plans.is_empty()), "the plan is not reported");
    world.plans.remove(0)
}

/// The regions that made an offer, best first.
fn offering(world: &World, plan: &PlanResult) -> Vec<usize> {
    plan.offers.iter().map(|offer| world.index(offer.member)).collect()
}

fn timed_out(world: &World, plan: &PlanResult) -> Vec<usize> {
    let refusals = plan.refusals.iter().filter(|refused| refused.reason.code == ReasonCode::PeerTimeout);
    refusals.map(|refused| world.index(refused.member)).collect()
}

#[test]
fn the_nearer_of_two_equal_regions_gets_the_task() {
    for (round_trips_ms, nearer) in [([20, 200], 1), ([200, 20], 2)] {
        for seed in 1..=SEEDS {
            let mut world = regions_at(seed, &round_trips_ms);
            assert_eq!(place_task(&mut world, seed).region, nearer, "seed {seed}, {round_trips_ms:?}");
        }
    }
}

#[test]
fn regions_at_a_similar_distance_share_the_tasks() {
    let chosen: Vec<usize> =
        (1..=SEEDS).map(|seed| place_task(&mut regions_at(seed, &[10, 40]), seed).region).collect();
    assert!(chosen.contains(&1) && chosen.contains(&2), "{chosen:?}");
}

#[test]
fn a_plan_ranks_equal_regions_by_distance() {
    let mut world = regions_at(1, &[60, 10, 30]);
    let plan = plan(&mut world);
    assert_eq!(offering(&world, &plan), [2, 3, 1]);
}

#[test]
fn a_short_stall_does_not_cost_the_nearer_region_the_task() {
    // The second acceptance comes after the timeout, but before the other region's offer.
    for stall_ms in [600, 700] {
        let mut world = regions_at(1, &[20, 200]);
        stall(&mut world, 1, stall_ms);
        assert_eq!(place_task(&mut world, 1).region, 1, "stalled for {stall_ms} ms");
    }
}

#[test]
fn a_slow_or_silent_region_is_passed_over_and_the_task_runs_once() {
    for stall_ms in [1_200, 3_600_000] {
        let mut world = regions_at(1, &[20, 200]);
        stall(&mut world, 1, stall_ms);

        let placed = place_task(&mut world, 1);
        assert_eq!(placed.region, 2, "stalled for {stall_ms} ms");

        // After the timeout, the other region needs a round trip each for its offer and its acceptance.
        let earliest_ms = SHORTEST_WAIT_MS + AWARD_GRACE_MS + 2 * 200;
        assert!((earliest_ms..earliest_ms + 20).contains(&placed.took_ms), "placed after {} ms", placed.took_ms);

        // A late acceptance neither moves the task nor starts it again.
        assert!(world.run_while(60_000, |world| world.end(ORIGIN, placed.task) == Some(None)));
        assert_eq!(world.holder(ORIGIN, placed.task), Some(2));
        assert_eq!(world.invariants.violations(), &[] as &[String]);
    }
}

#[test]
fn a_plan_waits_150_ms_for_nearby_regions() {
    let mut world = regions_at(1, &[20, 20]);
    stall(&mut world, 1, 120);
    stall(&mut world, 2, 140);

    let plan = plan(&mut world);
    assert_eq!(offering(&world, &plan), [1]);
    assert_eq!(timed_out(&world, &plan), [2]);
}

#[test]
fn a_distant_region_within_the_ask_timeout_gets_the_task_at_the_first_ask() {
    let mut world = regions_at(1, &[1_900]);
    let placed = place_task(&mut world, 1);
    assert!(placed.took_ms < ASK_TIMEOUT_MS, "placed after {} ms", placed.took_ms);
}

#[test]
fn a_plan_waits_for_distant_regions_until_the_ask_timeout() {
    let mut world = regions_at(1, &[20, 1_900, 2_100]);

    let plan = plan(&mut world);
    assert_eq!(offering(&world, &plan), [1, 2]);
    assert_eq!(timed_out(&world, &plan), [3]);

    // Holding the best offer takes one more round trip.
    assert!((ASK_TIMEOUT_MS..ASK_TIMEOUT_MS + 30).contains(&plan.took_ms), "decided in {} ms", plan.took_ms);
}
