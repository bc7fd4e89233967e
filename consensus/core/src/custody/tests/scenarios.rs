//! Custody scenarios: partitions, crashes, adoption and replacement of custodians.

use super::*;
use crate::custody::{Action, BindError, EndError, Seat, complete};

#[test]
fn submission_gets_three_custodians_and_is_acknowledged_after_two_syncs() {
    let mut net = Net::of(1, 5);
    let task = net.submit(0, 1, &[]);
    let custodians = net.custodians(0, task);
    assert_eq!(custodians.len(), 3);
    assert_eq!(custodians[0], 0);
    assert!(!custodians.contains(&2), "another member of the origin's city is the last choice: {custodians:?}");
    assert!(net.run_until(500, |n| n.durable.contains_key(&task)));
    assert_eq!(net.durable[&task], Durability::Quorum);
    let disks = net.nodes.iter().filter(|n| n.disk.custody.contains_key(&task)).count();
    assert!(disks >= 2, "acknowledged with {disks} disks");
}

#[test]
fn submission_is_not_answered_while_the_local_disk_is_stalled() {
    let mut net = Net::of(34, 4);
    net.nodes[0].synced_at_ms = 5_000;
    net.partition(&[0], &[1, 2, 3]);
    let task = net.submit(0, 1, &[]);
    net.run_for(4_900);
    assert_eq!(net.durable.get(&task), None, "no disk has it");
    assert!(net.run_until(net.config.answer_after_ms + 200, |n| n.durable.contains_key(&task)));
    assert_eq!(net.durable[&task], Durability::Local);
}

#[test]
fn custodians_obey_residency_and_without_a_second_disk_a_task_is_local_and_never_adopted() {
    let mut net = Net::of(2, 5);
    let german = net.submit(3, 1, &["DE"]);
    assert_eq!(net.custodians(3, german), vec![3]);
    let chinese = net.submit(0, 2, &["CN"]);
    assert!(!net.custodians(0, chinese).contains(&3));
    assert!(net.run_until(500, |n| n.durable.len() == 2));
    assert_eq!(net.durable[&german], Durability::Local);
    net.bind(3, german, 100);
    net.run_for(100);
    assert!(net.counts(3, german), "the local disk is the whole quorum");
    net.crash(3);
    net.run_for(120_000);
    assert_eq!(net.holders(german), Vec::<usize>::new());
    net.restart(3);
    net.run_for(100);
    assert_eq!(net.holders(german), vec![3], "the origin remains the holder");
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn reachable_members_are_chosen_first() {
    let info = |city: &str, reachable| Seat { city: city.into(), country: "CN".into(), active: true, reachable };
    let mut members: BTreeMap<MemberId, Seat> = BTreeMap::new();
    members.insert(MemberId(1), info("a", true));
    members.insert(MemberId(2), info("b", false));
    members.insert(MemberId(3), info("a", true));
    members.insert(MemberId(4), info("a", true));
    let set = complete(MemberId(1), vec![MemberId(1)], &[], &[], &members).expect("three members are eligible");
    assert!(set.contains(&MemberId(3)) && set.contains(&MemberId(4)), "{set:?}");
    for info in members.values_mut() {
        info.reachable = false;
    }
    assert_eq!(complete(MemberId(1), vec![MemberId(1)], &[], &[], &members), None, "no member is reachable");
}

/// Split brain: the origin is partitioned but alive, and keeps making steps.
#[test]
fn partitioned_origin_and_its_adopter_never_both_commit() {
    let mut net = Net::of(3, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    net.bind(0, task, 100);
    net.run_for(200);
    assert!(net.counts(0, task));
    let rest: Vec<usize> = (1..4).collect();
    net.partition(&[0], &rest);
    // The origin abandons its run and binds another region, on its own disk only.
    net.make(0, task, CustodyRecord::unbind);
    net.bind(0, task, 101);
    assert!(net.run_until(60_000, |n| n.holders(task).len() == 2), "no custodian adopted the task");
    assert!(!net.counts(0, task), "one disk is not enough");
    let adopter = net.holders(task)[1];
    let kept = net.nodes[adopter].working[&task].clone();
    assert_eq!(kept.binding.as_ref().map(|b| b.provider), Some(MemberId(100)), "the live run is kept");
    assert!(kept.written.counter > 1 && kept.written.member == Net::member(adopter));
    net.end(adopter, task);
    net.run_for(500);
    let accepted = net.accepted[&task];
    // The origin also accepts its own run's result, which never commits.
    net.end(0, task);
    net.run_for(1_000);
    net.heal();
    assert!(net.run_until(30_000, |n| !n.holds(0, task)), "the origin learns that it lost the task");
    net.work(adopter, task, 1);
    net.run_for(2_000);
    assert!(net.refused > 0, "lower epochs are refused");
    assert_eq!(net.accepted[&task], accepted);
    assert!(net.nodes[0].disk.custody[&task].closed);
    assert_eq!(net.nodes[0].disk.custody[&task].end.as_ref().map(|e| e.digest), Some(accepted));
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

/// The custodian set is stored with the task and does not change with ring membership.
#[test]
fn a_member_without_the_record_never_adopts() {
    let mut net = Net::of(4, 5);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let custodians = net.custodians(0, task);
    net.crash(0);
    assert!(net.run_until(60_000, |n| !n.holders(task).is_empty()));
    let adopter = net.holders(task)[0];
    assert!(custodians[1..].contains(&adopter));
    assert_eq!(net.nodes[adopter].working[&task].custodians.len(), 3, "the custodian set is unchanged");
    net.run_for(60_000);
    assert_eq!(net.holders(task), vec![adopter], "one adopts, the other follows");
}

/// The origin crashes before any other disk has the binding.
#[test]
fn binding_on_one_disk_never_commits_and_its_fence_is_not_reused() {
    let mut net = Net::of(5, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let rest: Vec<usize> = (1..4).collect();
    net.partition(&[0], &rest);
    net.bind(0, task, 100);
    net.run_for(1_000);
    let lost = net.nodes[0].working[&task].fence;
    assert!(!net.counts(0, task), "a binding on one disk must not start a run");
    net.crash(0);
    net.heal();
    assert!(net.run_until(60_000, |n| !n.holders(task).is_empty()));
    let adopter = net.holders(task)[0];
    assert_eq!(net.nodes[adopter].working[&task].binding, None);
    net.bind(adopter, task, 101);
    net.run_for(500);
    assert!(net.counts(adopter, task));
    assert!(net.nodes[adopter].working[&task].fence > lost, "a later attempt has a higher fence");
    net.restart(0);
    net.run_for(5_000);
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

/// The adopter finds and commits a binding that only one surviving custodian has.
#[test]
fn an_adopter_binds_again_to_the_run_of_a_half_written_binding() {
    let mut net = Net::of(6, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let custodians = net.custodians(0, task);
    net.partition(&[0], &[custodians[2]]);
    net.bind(0, task, 100);
    net.run_for(200);
    net.destroy(0);
    net.heal();
    assert!(net.run_until(60_000, |n| !n.holders(task).is_empty()));
    let adopter = net.holders(task)[0];
    let provider = net.nodes[adopter].working[&task].binding.as_ref().map(|b| b.provider);
    assert_eq!(provider, Some(MemberId(100)));
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn one_provider_per_fence_and_ends_only_under_the_bound_one() {
    let mut record = CustodyRecord::submitted(task_id(1), vec![MemberId(1)], MemberId(1));
    let first = record.next_fence();
    record.bind(binding(first, 100)).expect("the fence is free");
    record.bind(binding(first, 100)).expect("binding is idempotent");
    let taken = record.bind(binding(first, 101));
    assert_eq!(taken, Err(BindError::Taken { fence: first, holder: MemberId(100) }));
    let second = record.next_fence();
    record.bind(binding(second, 101)).expect("the next fence is free");
    assert!(matches!(record.bind(binding(first, 100)), Err(BindError::Fenced { .. })));
    // The old run finishes after the new one was bound.
    assert_eq!(record.end(outcome(first)), Err(EndError::Fenced { asked: first, bound: Some(second) }));
    record.end(outcome(second)).expect("the bound run's result is accepted");
    record.end(outcome(second)).expect("ending is idempotent");
    assert_eq!(record.end(EndMark { digest: ContentDigest::of(b"x"), ..outcome(second) }), Err(EndError::Ended));
}

/// Any later holder finds a committed end, so the task is not placed again.
#[test]
fn result_commits_on_two_disks_and_an_adopter_finds_it() {
    let mut net = Net::of(7, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    net.bind(0, task, 100);
    net.run_for(200);
    net.end(0, task);
    assert!(net.run_until(500, |n| n.accepted.contains_key(&task)));
    let accepted = net.accepted[&task];
    net.destroy(0);
    assert!(net.run_until(60_000, |n| !n.holders(task).is_empty()));
    let adopter = net.holders(task)[0];
    assert_eq!(net.nodes[adopter].working[&task].end.as_ref().map(|e| e.digest), Some(accepted));
    net.run_for(100);
    net.work(adopter, task, 1);
    net.run_for(2_000);
    assert!(net.nodes[adopter].disk.custody[&task].closed);
    // A custodian that asks later is sent the end, and the closed task is not revived.
    net.run_for(200_000);
    assert_eq!(net.holders(task), Vec::<usize>::new());
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn a_custodian_that_missed_the_end_learns_it_instead_of_adopting() {
    let mut net = Net::of(8, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let away = net.custodians(0, task)[2];
    net.crash(away);
    net.bind(0, task, 100);
    net.run_for(200);
    net.end(0, task);
    net.run_for(200);
    net.work(0, task, 1);
    net.run_for(300_000);
    assert_eq!(
        net.nodes[0].machine.as_ref().and_then(|m| m.record(task)),
        None,
        "the closed task is dropped from memory after a timeout"
    );
    net.restart(away);
    assert!(net.run_until(60_000, |n| n.nodes[away].disk.custody[&task].closed));
    assert_eq!(net.holders(task), Vec::<usize>::new());
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

/// A custodian that reports a live holder as silent is partitioned or lying. Either way, the third custodian refuses.
#[test]
fn holder_keeps_its_task_when_partitioned_from_one_custodian() {
    let mut net = Net::of(34, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let custodians = net.custodians(0, task);
    for partitioned in [custodians[1], custodians[2]] {
        net.partition(&[0], &[partitioned]);
        net.run_for(120_000);
        assert_eq!(net.holders(task), vec![0], "{partitioned} adopted the task of a live origin");
        net.bind(0, task, 100);
        net.run_for(200);
        assert!(net.counts(0, task), "two custodians are enough for a step");
        net.heal();
        let current = |n: &Net| n.nodes[partitioned].disk.custody[&task].revision == n.nodes[0].working[&task].revision;
        assert!(net.run_until(60_000, current), "{partitioned} does not catch up");
    }
    assert_eq!(
        net.nodes[0].working[&task].written,
        Epoch { counter: 1, member: MemberId(1) },
        "the holder never changed"
    );
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn an_origin_that_restarts_claims_its_tasks_under_a_higher_epoch() {
    let mut net = Net::of(9, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    net.bind(0, task, 100);
    net.run_for(200);
    net.crash(0);
    net.restart(0);
    assert!(net.run_until(1_000, |n| n.holds(0, task)), "reclaiming takes a round trip, not a timeout");
    let record = &net.nodes[0].working[&task];
    assert_eq!(record.written, Epoch { counter: 2, member: MemberId(1) });
    assert_eq!(record.binding.as_ref().map(|b| b.provider), Some(MemberId(100)));
}

#[test]
fn an_adopted_task_goes_back_to_its_origin_in_order() {
    let mut net = Net::of(10, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    net.bind(0, task, 100);
    net.run_for(200);
    net.crash(0);
    assert!(net.run_until(60_000, |n| !n.holders(task).is_empty()));
    let adopter = net.holders(task)[0];
    net.restart(0);
    net.run_for(5_000);
    assert_eq!(net.holders(task), vec![adopter], "the origin does not claim from a live holder");
    assert!(net.run_until(60_000, |n| n.holds(0, task)), "the adopter returns the task");
    assert_eq!(net.holders(task), vec![0]);
    let record = &net.nodes[0].working[&task];
    assert!(record.written.counter > net.nodes[adopter].disk.custody[&task].fence.epoch.counter);
    assert_eq!(record.binding.as_ref().map(|b| b.provider), Some(MemberId(100)));
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn a_lost_custodian_is_replaced_by_the_old_set_and_then_the_new() {
    let mut net = Net::of(11, 5);
    let task = net.submit(0, 1, &["CN"]);
    net.run_for(200);
    let lost = net.custodians(0, task)[1];
    net.destroy(lost);
    let long = net.config.replace_after_ms;
    net.run_for(long + 20_000);
    let record = net.nodes[0].working[&task].clone();
    assert!(!record.custodians.contains(&Net::member(lost)), "{:?}", record.custodians);
    assert_eq!((record.custodians.len(), record.former), (3, None));
    assert!(!record.custodians.contains(&MemberId(4)), "the replacement also satisfies the residency");
    assert!(net.counts(0, task));
    // The new set also survives the loss of the origin.
    net.destroy(0);
    assert!(net.run_until(60_000, |n| !n.holders(task).is_empty()));
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn joint_quorum_needs_a_majority_of_both_sets() {
    let ids: Vec<MemberId> = (1..=4).map(MemberId).collect();
    let mut quorum = crate::custody::Quorum::joint(&[ids[0], ids[2], ids[3]], &[ids[0], ids[1], ids[2]]);
    assert!(!quorum.synced_by(ids[3]));
    assert!(!quorum.synced_by(ids[2]), "two of the new and one of the old");
    assert!(!quorum.synced_by(MemberId(9)), "a non-custodian's disk does not count");
    assert!(quorum.synced_by(ids[0]));
}

#[test]
fn write_under_another_members_epoch_is_refused() {
    let record = CustodyRecord::submitted(task_id(1), (1..=3).map(MemberId).collect(), MemberId(1));
    let write = crate::custody::Write { boot: 1, record, task: None, events: Vec::new() };
    let frames = crate::custody::seal_frames(&[Message::Write(Box::new(write))]);
    assert!(crate::custody::open_frame(MemberId(1), &frames[0]).is_ok());
    assert!(
        crate::custody::open_frame(MemberId(2), &frames[0]).is_err(),
        "only the holder of an epoch writes under it"
    );
    assert!(crate::custody::open_frame(MemberId(1), &frames[0][..frames[0].len() - 1]).is_err());
}

#[test]
fn a_removed_task_does_not_come_back_from_a_late_copy() {
    let mut net = Net::of(30, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let custodians = net.custodians(0, task);
    let late = custodians[2];
    net.crash(late);
    net.bind(0, task, 100);
    net.run_for(500);
    net.end(0, task);
    net.run_for(500);
    net.work(0, task, 1);
    net.run_for(400_000);
    let accepted = net.accepted[&task];
    // The other two have since removed the task, while the third still has an open copy on disk.
    for node in [0, custodians[1]] {
        net.crash(node);
        net.nodes[node].disk.remove(task);
        net.restart(node);
    }
    net.restart(late);
    net.run_for(300_000);
    assert!(net.holders(task).is_empty(), "the task was revived at {:?}", net.holders(task));
    let kept = &net.nodes[late].disk.custody[&task];
    assert!(kept.closed, "the lagging custodian learns of the end");
    assert_eq!(kept.end.as_ref().map(|end| end.digest), Some(accepted));
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn cancellation_during_a_claim_is_not_lost() {
    let mut net = Net::of(31, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    net.bind(0, task, 100);
    net.run_for(200);
    net.crash(0);
    net.restart(0);
    assert!(!net.holds(0, task), "the claim is still in progress");
    net.feed(0, Input::Cancel { task, by: super::rights::somebody() });
    assert!(net.run_until(2_000, |n| n.nodes[0].working.get(&task).is_some_and(|r| r.cancel.is_some())));
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn replaced_custodian_deletes_its_copy_and_promises_to_no_older_set() {
    let mut net = Net::of(32, 5);
    let task = net.submit(0, 1, &["CN"]);
    net.run_for(200);
    let custodians = net.custodians(0, task);
    let (lost, other) = (custodians[1], custodians[2]);
    let old = net.nodes[lost].disk.custody[&task].clone();
    let rest: Vec<usize> = (0..5).filter(|node| *node != lost).collect();
    net.partition(&[lost], &rest);
    net.run_for(net.config.replace_after_ms + 20_000);
    assert!(!net.nodes[0].working[&task].custodians.contains(&Net::member(lost)));
    net.heal();
    assert!(
        net.run_until(120_000, |n| !n.nodes[lost].disk.tasks.contains_key(&task)),
        "the replaced custodian kept its copy"
    );
    assert!(net.holds(0, task) && net.holders(task) == vec![0]);
    // A custodian that missed the change comes back with the old set and asks for a promise.
    let epoch = Epoch { counter: 1_000, member: Net::member(other) };
    let document = task_record(task, &["CN"]);
    let claim = crate::custody::Claim { boot: 7, epoch, record: old, task: Some(document) };
    let (from, message) = (Net::member(other), Message::Claim(Box::new(claim)));
    let (now, found) = (net.now(), net.nodes[lost].cache.find(task));
    let machine = net.nodes[lost].machine.as_mut().expect("it runs");
    machine.handle(now, Input::Message { from, message });
    assert!(matches!(machine.poll_action(), Some(Action::Load { .. })));
    machine.handle(now, Input::Loaded { task, found });
    let answer = machine.poll_action();
    assert!(matches!(&answer, Some(Action::Send { message: Message::Told { .. }, .. })), "{answer:?}");
    assert!(net.violations.is_empty(), "{:?}", net.violations);
}

#[test]
fn only_a_custodian_that_knows_the_end_settles_a_run() {
    let mut net = Net::of(33, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let other = net.custodians(0, task)[1];
    net.bind(0, task, 100);
    net.run_for(200);
    let fence = net.nodes[0].working[&task].fence;
    let provider = MemberId(4);
    let ask = |net: &mut Net| {
        let (now, message) = (net.now(), Message::Unsettled { task, fence });
        let found = net.nodes[other].cache.find(task);
        let machine = net.nodes[other].machine.as_mut().expect("it runs");
        machine.handle(now, Input::Message { from: provider, message });
        let mut settled = None;
        while let Some(action) = machine.poll_action() {
            match action {
                Action::Load { task } => machine.handle(now, Input::Loaded { task, found: found.clone() }),
                Action::Settle { to, attempt, .. } => settled = Some((to, attempt.fence)),
                _ => {}
            }
        }
        settled
    };
    assert_eq!(ask(&mut net), None, "the task is open");
    net.end(0, task);
    net.run_for(500);
    net.work(0, task, 1);
    net.run_for(2_000);
    assert_eq!(ask(&mut net), Some((provider, fence)), "the task is closed and no longer in memory");
}
