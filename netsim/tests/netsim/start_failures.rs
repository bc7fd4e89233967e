//! Tasks that a platform does not start: they move, use no attempt, and are not retried at a high rate or for ever.

use consensus_core::negotiation::{Attempt, Cause, Input, RunNotice, start_failure};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use netsim::World;
use netsim::executor::RunPhase;
use netsim::testing::{place, task, world};
use netsim::world::Job;
use std::collections::BTreeSet;

/// Submits a task with one attempt, which takes 5 s to stage in any region but its origin.
fn submit(world: &mut World) -> TaskId {
    let job = Job { run_ms: 1_000, input_bytes: world.throughput_default * 5, ..Job::default() };
    world.jobs = vec![job; 2];
    let mut spec = task();
    spec.retry.max_attempts = 1;
    spec.placement.exclude_regions = vec![place(0).region];
    world.submit(0, 1, &spec)
}

/// Runs until the task ends. The `broken` regions fail each start with `code`; returns the times at which they did.
fn run(world: &mut World, id: TaskId, broken: &[usize], code: ReasonCode) -> Vec<u64> {
    let (mut failed, mut times) = (BTreeSet::<Attempt>::new(), Vec::new());
    while world.end(0, id).is_none() {
        assert!(world.now_ms < 24 * 3_600_000, "the task never ends");
        world.run_until(world.now_ms + 1_000);
        for &node in broken {
            let runs = world.nodes[node].runs.iter();
            let ordered = runs.filter(|(_, run)| run.phase == RunPhase::Staging { ordered: true });
            for attempt in ordered.map(|(attempt, _)| *attempt).collect::<Vec<_>>() {
                if failed.insert(attempt) {
                    times.push(world.now_ms);
                    world.feed(
                        node,
                        Input::Run(
                            attempt,
                            RunNotice::not_started(start_failure("p", code.into()), Cause::StartFailure),
                        ),
                    );
                }
            }
        }
    }
    assert_eq!(world.invariants.violations(), &[] as &[String]);
    times
}

#[test]
fn a_task_that_does_not_start_moves_on_without_using_its_attempt() {
    let mut failures = 0;
    for seed in 0..8 {
        let code = if seed % 2 == 0 { ReasonCode::NoCapacityNow } else { ReasonCode::NotPermitted };
        let mut world = world(seed, 5, 10, 1);
        let id = submit(&mut world);
        let times = run(&mut world, id, &[1, 2, 3], code);
        assert_eq!((world.end(0, id), world.holder(0, id)), (Some(None), Some(4)), "seed {seed}");
        assert!(times.len() <= 3, "seed {seed} tried a region twice");
        failures += times.len();
    }
    assert!(failures > 0);
}

#[test]
fn a_pool_that_never_starts_a_task_is_retried_ever_more_slowly_and_not_for_ever() {
    let mut world = world(1, 2, 10, 1);
    let id = submit(&mut world);
    let times = run(&mut world, id, &[1], ReasonCode::QuotaExceeded);
    assert_eq!((times.len(), world.end(0, id)), (21, Some(Some(ReasonCode::AttemptsExhausted))));
    for (count, pair) in times.windows(2).enumerate() {
        assert!(pair[1] - pair[0] >= (20_000 << count).min(900_000), "{times:?}");
    }
}

#[test]
fn a_task_that_every_platform_refuses_for_good_fails_with_their_reason() {
    let mut world = world(1, 3, 10, 1);
    let id = submit(&mut world);
    let times = run(&mut world, id, &[1, 2], ReasonCode::NotPermitted);
    assert_eq!((times.len(), world.end(0, id)), (2, Some(Some(ReasonCode::NotPermitted))));
}
