//! Runs through planned stops, crashes and partitions, in federations of one to four regions.

use consensus_core::negotiation::{Input, Message, NegotiationConfig, Notice, PlannedStop};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::OnPartition;
use netsim::World;
use netsim::node::Node;
use netsim::testing::{place, pool, task};
use netsim::wan::Wan;
use netsim::world::Job;
use std::collections::{BTreeMap, BTreeSet};

const MINUTE_MS: u64 = 60_000;
const STOP_MS: u64 = 30 * MINUTE_MS;

/// A task of region 0 with one attempt.
#[derive(Debug, Clone, Copy)]
struct Case {
    seed: u64,
    regions: usize,
    provider: usize,
    /// Whether other regions would take the task.
    has_alternative: bool,
    freezes: bool,
    on_partition: OnPartition,
    run_ms: u64,
    input_bytes: u64,
}

const CASE: Case = Case {
    seed: 1,
    regions: 3,
    provider: 1,
    has_alternative: true,
    freezes: true,
    on_partition: OnPartition::Stop,
    run_ms: 600 * MINUTE_MS,
    input_bytes: 0,
};

impl Case {
    fn start(self) -> (World, TaskId) {
        let mut pool = pool("p", 1, 0);
        pool.stops_on_lapse = self.freezes;
        let nodes = (0..self.regions).map(|at| Node::new(MemberId(at as u64 + 1), place(at), vec![pool.clone()]));
        let mut world =
            World::asleep(self.seed, Wan::uniform(self.regions, 10), NegotiationConfig::default(), nodes.collect());
        world.keep_with_others();
        world.keep_no_trace();
        world.wake_all();
        world.jobs.push(Job { run_ms: self.run_ms, input_bytes: self.input_bytes, ..Job::default() });
        let mut spec = task();
        (spec.retry.max_attempts, spec.on_partition) = (1, self.on_partition);
        spec.placement.regions.extend((!self.has_alternative).then(|| place(self.provider).region));
        (0..self.regions).for_each(|at| world.feed(at, Input::Draining(at != self.provider)));
        let id = world.submit(0, 0, &spec);
        world.run_until(5_000);
        assert_eq!(world.holder(0, id), Some(self.provider));
        (0..self.regions).for_each(|at| world.feed(at, Input::Draining(false)));
        (world, id)
    }
}

fn pass(world: &mut World, minutes: u64) {
    world.run_until(world.now_ms + minutes * MINUTE_MS);
    assert_eq!(world.invariants.violations(), &[] as &[String]);
}

/// Whether exactly one run makes progress throughout.
fn runs_through(world: &mut World, id: TaskId, minutes: u64) -> bool {
    runs_for(world, id, minutes * MINUTE_MS)
}

fn runs_for(world: &mut World, id: TaskId, ms: u64) -> bool {
    let until = world.now_ms + ms;
    let is_interrupted = world.run_while(ms, |world| world.active_runs(id) != 1);
    world.run_until(until);
    !is_interrupted && world.active_runs(id) == 1
}

fn runs(world: &World, id: TaskId) -> u32 {
    world.nodes.iter().filter_map(|node| node.disk.custody(id)).map(|custody| custody.runs).max().unwrap()
}

fn isolate(world: &mut World, node: usize) {
    world.cut(&[node], &(0..world.nodes.len()).filter(|other| *other != node).collect::<Vec<_>>());
}

#[test]
fn a_run_is_never_frozen_in_a_planned_stop_of_its_provider_or_origin() {
    for (regions, provider, stopped) in [(1, 0, 0), (2, 1, 0), (2, 1, 1), (3, 0, 0), (3, 1, 1), (4, 1, 0)] {
        for freezes in [true, false] {
            let case = Case { regions, provider, freezes, ..CASE };
            let (mut world, id) = case.start();
            world.stop(stopped, STOP_MS);
            assert!(runs_through(&mut world, id, 29), "{case:?} without {stopped}");
            world.restart(stopped);
            assert!(runs_through(&mut world, id, 3), "{case:?} after {stopped}");
            assert!(runs(&world, id) == 1 && world.knows(0, id), "{case:?} after {stopped}");
            assert!((0..regions).all(|at| world.machine(at).absent_members().is_empty()));
        }
    }
}

#[test]
fn a_cut_of_23_s_freezes_no_run_at_any_phase_of_its_lease() {
    for (regions, isolated) in [(2, 1), (3, 1), (3, 0)] {
        for phase_ms in (0..10_000).step_by(250) {
            let (mut world, id) = Case { regions, ..CASE }.start();
            world.run_until(MINUTE_MS + phase_ms);

            isolate(&mut world, isolated);
            let context = format!("region {isolated} of {regions}, cut at {phase_ms} ms");
            assert!(runs_for(&mut world, id, 23_000), "{context}");

            world.heal();
            assert!(runs_through(&mut world, id, 2), "{context}");
            assert_eq!(runs(&world, id), 1, "{context}");
        }
    }
}

#[test]
fn a_lost_renewal_is_repeated_before_the_next_one_is_due() {
    for phase_ms in (0..5_000).step_by(250) {
        let (mut world, id) = Case { regions: 2, ..CASE }.start();
        world.run_until(MINUTE_MS + phase_ms);

        // The link drops messages for one second in every five, and may so hit every periodic renewal.
        for _ in 0..20 {
            world.wan.partition(&[0], &[1]);
            assert!(runs_for(&mut world, id, 1_000), "{phase_ms}");
            world.wan.heal();
            assert!(runs_for(&mut world, id, 4_000), "{phase_ms}");
        }
    }
}

#[test]
fn a_stop_is_remembered_across_a_crash_of_the_origin_and_ends_when_it_is_overdue() {
    let (mut world, id) = Case { regions: 2, ..CASE }.start();
    world.stop(1, STOP_MS);
    assert_eq!(world.machine(0).absent_members(), [MemberId(2)]);
    world.crash(0);
    world.restart(0);
    assert!(runs_through(&mut world, id, 29) && runs(&world, id) == 1);
    assert!(!world.run_while(3 * MINUTE_MS, |world| world.active_runs(id) > 1));
    assert_eq!(world.holder(0, id), Some(0));
}

#[test]
fn a_short_run_fails_over_quickly_again_after_a_planned_stop() {
    let (mut world, id) = CASE.start();
    world.stop(1, STOP_MS);
    world.restart(1);
    pass(&mut world, 1);
    world.crash(1);
    assert!(!world.run_while(35_000, |world| world.active_runs(id) > 1));
    assert_eq!(runs(&world, id), 2);
}

#[test]
fn no_lease_is_extended_for_must_stop() {
    let (mut world, id) =
        Case { provider: 1, on_partition: OnPartition::MustStop, has_alternative: false, ..CASE }.start();
    world.stop(1, STOP_MS);
    pass(&mut world, 1);
    assert_eq!(world.active_runs(id), 0);
}

#[test]
fn an_overdue_run_is_resumed_or_accepted_while_no_other_is_bound() {
    for (regions, provider) in [(1, 0), (2, 1), (3, 0), (3, 1)] {
        for run_ms in [15_000, 3 * MINUTE_MS] {
            let case = Case { regions, provider, run_ms, has_alternative: false, ..CASE };
            let (mut world, id) = case.start();
            world.crash(provider);
            pass(&mut world, 20);
            world.restart(provider);
            pass(&mut world, 5);
            assert_eq!((world.end(0, id), runs(&world, id)), (Some(None), 1), "{case:?}");
        }
    }
}

#[test]
fn an_overdue_run_can_be_lost_or_cancelled() {
    let (mut world, id) = Case { has_alternative: false, ..CASE }.start();
    world.destroy(1);
    pass(&mut world, 2);
    world.restart(1);
    assert!(world.run_while(10_000, |world| world.active_runs(id) == 1) && runs(&world, id) == 2);
    world.crash(1);
    pass(&mut world, 2);
    world.feed(0, Input::Cancel { task: id, principal: "tester".to_owned() });
    world.restart(1);
    pass(&mut world, 1);
    assert!(world.end(0, id) == Some(Some(ReasonCode::Cancelled)) && world.nodes[1].runs.is_empty());
}

#[test]
fn staging_and_a_run_that_cannot_be_frozen_outlast_a_partition() {
    for case in [Case { input_bytes: 1 << 40, ..CASE }, Case { freezes: false, ..CASE }] {
        let (mut world, id) = case.start();
        pass(&mut world, 20);
        isolate(&mut world, 1);
        pass(&mut world, 18);
        world.heal();
        pass(&mut world, 5);
        assert_eq!((runs(&world, id), world.nodes[1].runs.len()), (1, 1), "{case:?}");
    }
}

#[test]
fn a_checkpoint_shortens_the_wait() {
    let (mut world, id) = CASE.start();
    pass(&mut world, 60);
    let run = *world.nodes[1].runs.keys().next().unwrap();
    world.update(0, |machine, now| machine.note_checkpoint(now, run));
    world.crash(1);
    pass(&mut world, 10);
    assert_eq!(runs(&world, id), 1);
    pass(&mut world, 1);
    assert_eq!(runs(&world, id), 2);
}

#[test]
fn under_random_outages_a_task_succeeds_and_must_stop_never_runs_twice_at_once() {
    for seed in 0..120 {
        let on_partition = if seed % 2 == 0 { OnPartition::MustStop } else { OnPartition::Stop };
        let (regions, provider) = (2 + seed as usize % 3, seed as usize / 6 % 2);
        let case = Case {
            seed,
            regions,
            provider,
            on_partition,
            has_alternative: seed % 5 > 1,
            run_ms: 8 * MINUTE_MS,
            ..CASE
        };
        let (mut world, id) = case.start();
        let overlaps = |world: &World| on_partition == OnPartition::MustStop && world.active_runs(id) > 1;
        for _ in 0..6 {
            let node = world.random(regions as u64) as usize;
            match world.random(3) {
                0 => world.stop(node, MINUTE_MS),
                1 => world.crash(node),
                _ => isolate(&mut world, node),
            }
            let (down_ms, up_ms) = (world.random(100_000), world.random(40_000));
            assert!(!world.run_while(down_ms, overlaps), "{case:?}");
            world.heal();
            world.restart(node);
            assert!(!world.run_while(up_ms, overlaps), "{case:?}");
        }
        assert!(world.run_while(30 * MINUTE_MS, |world| world.end(0, id) == Some(None)), "{case:?}");
        pass(&mut world, 1);
        assert!(case.has_alternative || runs(&world, id) == 1, "{case:?} began again");
    }
}

#[test]
fn a_cancellation_around_the_end_of_an_outage_ends_the_run() {
    for regions in [2, 3, 5] {
        for cut_s in [20, 24, 28, 32, 45] {
            for cancel_ms in [-6_000, -1_000, 500, 1_020, 1_500, 4_000] {
                let (mut world, id) = Case { regions, has_alternative: false, ..CASE }.start();
                world.run_until(MINUTE_MS + 4_900);
                let heal_at = world.now_ms + cut_s * 1_000;
                let cancel_at = heal_at.saturating_add_signed(cancel_ms);
                isolate(&mut world, 0);

                for at in [heal_at.min(cancel_at), heal_at.max(cancel_at)] {
                    world.run_until(at);
                    if at == heal_at {
                        world.heal();
                    } else {
                        world.feed(0, Input::Cancel { task: id, principal: "tester".to_owned() });
                    }
                }

                pass(&mut world, 1);
                let context = format!("{regions} regions, a cut of {cut_s} s, cancelled at {cancel_ms} ms");
                assert_eq!(world.end_anywhere(0, id), Some(Some(ReasonCode::Cancelled)), "{context}");
                assert!(world.is_quiet(), "{context}");
            }
        }
    }
}

fn wait_for(world: &mut World, side: &[usize], others: &[usize]) {
    let others = others.iter().map(|at| MemberId(*at as u64 + 1)).collect();
    for at in side {
        world.update(*at, |machine, now| drop(machine.wait_for_members(now, &others, &BTreeSet::new())));
    }
}

/// Both sides of the cut wait for each other. The side of 0.5.0 is made to do so by notices, which `make upgrade-test` covers.
#[test]
fn a_run_lasts_through_an_upgrade_in_every_order() {
    for provider in [0, 1] {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let (mut world, id) = Case { provider, run_ms: 3_000 * MINUTE_MS, ..CASE }.start();

            for count in 1..=order.len() {
                let (upgraded, late) = order.split_at(count);
                world.stop(order[count - 1], STOP_MS);
                world.heal();
                world.cut(upgraded, late);
                world.restart(order[count - 1]);

                // Custodians of 0.5.0 adopt an upgraded node's task, although they wait for its runs.
                for _ in 0..8 {
                    wait_for(&mut world, upgraded, late);
                    assert!(runs_for(&mut world, id, 5_000), "provider {provider}, {upgraded:?} just upgraded");
                }

                // Longer than a planned stop, the replacement of a custodian and the wait for a run of this age.
                for _ in 0..60 * 12 {
                    wait_for(&mut world, upgraded, late);
                    wait_for(&mut world, late, upgraded);
                    assert!(runs_for(&mut world, id, 5_000), "provider {provider}, {upgraded:?} upgraded");
                }
            }

            pass(&mut world, 1);
            assert_eq!((runs(&world, id), world.holder(0, id)), (1, Some(provider)), "{order:?}");
        }
    }
}

/// Region 0 runs its own task, restarts with 0.5.0, and then gets only what `node_migrate::boundary` sends it.
#[test]
fn upgraded_custodians_keep_the_run_of_a_holder_that_restarts_before_its_upgrade() {
    let (mut world, id) = Case { provider: 0, ..CASE }.start();
    let late = BTreeSet::from([MemberId(1)]);
    world.stop(0, STOP_MS);
    world.heal();
    isolate(&mut world, 0);
    world.restart(0);

    for _ in 0..120 * 12 {
        for at in [1, 2] {
            let from = MemberId(at as u64 + 1);
            let mut runs = BTreeMap::new();
            world.update(at, |machine, now| runs = machine.wait_for_members(now, &late, &late));

            for adopt in runs.into_values().flat_map(|runs| runs.adoptions) {
                world.feed(0, Input::Message { from, message: Message::Adopt(adopt) });
            }
            let notice = Notice::Stopping(PlannedStop { incarnation: u64::MAX, for_ms: STOP_MS });
            world.update(0, |machine, now| machine.handle_notice(now, from, notice));
        }
        assert!(runs_for(&mut world, id, 5_000));
    }

    // After its upgrade, the holder gets the lease back and renews it.
    world.heal();
    assert!(runs_through(&mut world, id, 60));
    assert_eq!((runs(&world, id), world.holder(0, id)), (1, Some(0)));
}
