//! Regions with many pools, and origins whose view of them is incomplete.

use consensus_core::catalogue::{PoolDetails, Update};
use consensus_core::negotiation::{Input, NegotiationConfig, OwnPool, Restrictions};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::TaskSpec;
use netsim::World;
use netsim::testing::{gpu_task, place, plan_request, pool};
use netsim::wan::Wan;

fn identified(number: u64, chips: u32) -> OwnPool {
    let text = format!(
        "cpi:1:PTESTR001-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_8.GP-INX8480P-112-2048G-30T-1/N0A1/GPU/NVH800S80/S{number:012}"
    );
    let mut pool = pool(&format!("p{number}"), 1, chips);
    pool.spec.identifiers.push(Cpi::seal(&text).unwrap().as_str().to_owned());
    pool
}

fn task_for(number: u64) -> TaskSpec {
    let mut task = gpu_task(8);
    task.placement.filter = Some(format!("chip_uid = S{number:012}"));
    task
}

/// An origin without chips, and a provider with `pools`.
fn federation(seed: u64, pools: impl Iterator<Item = OwnPool>) -> World {
    let regions = vec![(place(0), vec![pool("cpu", 1, 0)]), (place(1), pools.collect())];
    World::new(seed, Wan::uniform(2, 20), NegotiationConfig::default(), regions)
}

/// Waits for a task to succeed, and returns its pool.
#[track_caller]
fn pool_of(world: &mut World, origin: usize, task: TaskId) -> String {
    world.run_while(1_800_000, |world| world.end(origin, task).is_some());
    assert_eq!(world.end(origin, task), Some(None));
    assert_eq!(world.invariants.violations(), &[] as &[String]);
    world.nodes[origin].disk.custody(task).unwrap().binding.as_ref().unwrap().target.pool.to_string()
}

#[test]
fn filters_reach_each_of_a_thousand_pools_under_loss_and_restarts() {
    let mut world = federation(1, (0..1_000).map(|number| identified(number, 8)));
    (world.wan.loss_permille, world.wan.double_permille, world.wan.gossip_loss_permille) = (20, 20, 300);
    world.exchange_catalogues();
    for batch in 0..10 {
        let restarted = batch as usize % 2;
        world.crash(restarted);
        world.restart(restarted);
        let tasks: Vec<_> = (batch..1_000).step_by(10).map(|n| (n, world.submit(0, n + 1, &task_for(n)))).collect();
        for (number, task) in tasks {
            assert_eq!(pool_of(&mut world, 0, task), format!("p{number}"));
        }
    }
    let (own, nowhere) = (world.submit(1, 2_000, &task_for(999)), world.submit(0, 2_001, &task_for(1_000)));
    assert_eq!(pool_of(&mut world, 1, own), "p999");
    assert!(world.run_while(120_000, |world| world.end(0, nowhere) == Some(Some(ReasonCode::FilterMismatch))));
}

#[test]
fn a_known_shape_is_placed_beyond_the_256th_class() {
    let mut world = federation(2, (0..300).map(|number| identified(number, if number == 299 { 8 } else { 0 })));
    world.exchange_catalogues();
    for number in 1..=2 {
        let task = world.submit(0, number, &gpu_task(8));
        assert_eq!(pool_of(&mut world, 0, task), "p299");
        world.run_until(world.now_ms + 90_000);
        let digest = world.machine(0).directory().get(MemberId(2)).unwrap().digest.as_ref().unwrap();
        assert!(digest.shapes[0].best.is_some());
    }
}

#[test]
fn pools_that_decline_do_not_hide_those_behind_them() {
    let mut world = federation(3, (0..40).map(|number| identified(number, 8)));
    let own_only_pools = (0..39).map(|number| (format!("p{number}"), "private".to_owned())).collect();
    world.feed(1, Input::Restrict(Restrictions { own_only_pools, ..Restrictions::default() }));
    let task = world.submit(0, 1, &gpu_task(8));
    assert_eq!(pool_of(&mut world, 0, task), "p39");
}

#[test]
fn an_incomplete_view_refuses_neither_a_task_nor_a_plan_for_good() {
    for gap in ["fetching", "not derived", "not registered"] {
        let pools = || (0..61).map(|number| identified(number, if number == 60 { 8 } else { 0 }));
        let (mut world, spec) = (federation(4, pools()), task_for(60));
        world.wan.gossip_loss_permille = 1_000;
        match gap {
            "fetching" => world.feed(1, Input::Pools(pools().take(60).collect())),
            "not derived" => {
                let details = PoolDetails { derives_identifiers: true, ..Default::default() };
                world.update(1, |machine, _| machine.set_pool_details([("p60".to_owned(), details)].into()));
                world.feed(1, Input::Pools(vec![pool("p60", 1, 8)]));
            }
            _ => {}
        }
        let listing = world.machine(1).listing(2, 30_000);
        world.update(0, |machine, now| machine.handle_catalogue(now, Update::Listed(listing)));
        if gap == "fetching" {
            world.update(0, |machine, now| machine.handle_catalogue(now, Update::Fetching(MemberId(2))));
        }
        world.feed(0, Input::Plan(Box::new(plan_request(9, &spec))));
        let task = world.submit(0, 1, &spec);
        world.run_until(20_000);
        assert_eq!(world.end(0, task), None, "{gap}");
        assert_eq!(world.plans[0].lasting_refusal(world.machine(0).directory()), None, "{gap}");
        assert!(world.plans[0].refusals[1].reason.detail.contains("may have a suitable pool"), "{gap}");
        world.crash(1);
        world.exchange_catalogues();
        world.restart(1);
        assert_eq!(pool_of(&mut world, 0, task), "p60", "{gap}");
    }
}
