//! A task's facts and its `min_release` at its custodians.

use consensus_core::admission::Release;
use consensus_core::negotiation::{Input, NegotiationConfig, Pin, Scores, Submission};
use cpi::ids::MemberId;
use netsim::World;
use netsim::node::Node;
use netsim::testing::{place, pool, submission, task, task_id};
use netsim::wan::Wan;

fn five_regions(seed: u64) -> World {
    let nodes = (0..5).map(|i| Node::new(MemberId(i as u64 + 1), place(i), vec![pool("p", 1, 0)])).collect();
    let mut world = World::asleep(seed, Wan::uniform(5, 10), NegotiationConfig::default(), nodes);
    world.keep_with_others();
    world.wake_all();
    world
}

/// Submits a task at region 0 and returns the indices of its other custodians.
fn submit(world: &mut World, submission: Submission) -> Vec<usize> {
    world.feed(0, Input::Submit(Box::new(submission)));
    world.run_until(world.now_ms + 500);
    (1..5).filter(|node| world.nodes[*node].disk.custody(task_id(1)).is_some()).collect()
}

#[test]
fn a_pin_survives_replication_restarts_and_an_adoption() {
    for seed in 0..8 {
        let (mut world, id, pinned) = (five_regions(seed), task_id(1), 1 + seed as usize % 4);
        let pin = Pin { member: world.nodes[pinned].member, pool: "p".into(), class: "s".into() };
        let probe = Submission { scores: Scores::Pinned(Box::new(pin)), ..submission(1, &task()) };
        world.feed(pinned, Input::Draining(true));
        let custodians = submit(&mut world, probe);
        assert_eq!((custodians.len(), world.holder(0, id)), (2, None));
        world.destroy(0);
        for node in &custodians {
            world.crash(*node);
            world.restart(*node);
        }
        world.feed(pinned, Input::Draining(false));
        assert!(
            world.run_while(600_000, |w| custodians.iter().all(|node| w.end(*node, id) == Some(None))),
            "seed {seed}"
        );
        for node in custodians {
            assert_eq!(world.holder(node, id), Some(pinned), "seed {seed}");
            assert!(world.nodes[node].disk.custody(id).unwrap().facts.pin.is_some(), "seed {seed}");
        }
        assert_eq!(world.invariants.violations(), &[] as &[String]);
    }
}

#[test]
fn only_members_of_a_recent_enough_release_become_custodians() {
    for (upgraded, expected) in [(&[1, 2][..], &[1, 2][..]), (&[3, 4], &[3, 4]), (&[2], &[])] {
        let mut world = five_regions(1);
        for node in (1..5).filter(|node| !upgraded.contains(node)) {
            world.update(0, |machine, _| machine.set_release(MemberId(node + 1), Release(Release::BASELINE.0 - 1)));
        }
        assert_eq!(submit(&mut world, submission(1, &task())), expected);
    }
}

#[test]
fn a_custodian_refuses_a_task_that_needs_a_later_release() {
    let (mut world, min_release) = (five_regions(1), Release(Release::CURRENT.0 + 1));
    let submission = submission(1, &task());
    let admission = consensus_core::admission::Admission { min_release, ..submission.inferred_admission() };
    assert!(submit(&mut world, Submission { admission: Some(Box::new(admission)), ..submission }).is_empty());
}
