//! Followers add no work for the leader, keep up, catch up after an outage, and reject forged data.

use crate::tests::{Ring, TIMEOUT, key};
use crate::types::{Entry, LogId, Peer};
use crate::wire::{PeerResponse, entry_bytes};
use crate::{RaftClass, Role};
use consensus_base::time::Timestamp;
use consensus_registry::freshness::beacon::Beacon;
use consensus_store::Checkpoint;
use cpi::ids::MemberId;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

fn of_role(ring: &Ring, members: u64, role: Role) -> BTreeSet<u64> {
    (1..=members).filter(|member| ring.handle(*member).freshness().role == role).collect()
}

/// A federation with stable roles: three voters, four learners, and the rest followers.
async fn settled(members: u64) -> (Ring, u64, BTreeSet<u64>) {
    let ring = Ring::of(members).await;
    ring.voters(3).await;
    ring.until("four learners", |ring| of_role(ring, members, Role::Learner).len() == 4).await;
    let followers = of_role(&ring, members, Role::Follower);
    assert_eq!(followers.len() as u64, members - 7);
    let leader = *of_role(&ring, members, Role::Leader).first().expect("somebody leads");
    ring.until("beacons", |ring| followers.iter().all(|member| ring.handle(*member).freshness().as_of.is_some())).await;
    (ring, leader, followers)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leaders_work_per_write_does_not_grow_with_the_followers() {
    let (ring, leader, followers) = settled(12).await;
    ring.switch.asked.lock().unwrap().clear();
    let mut last = 0;
    for zone in 1..=20 {
        let (envelope, _) = ring.registration(zone);
        // Every other write goes through a follower, which forwards it to the leader.
        let through = if zone % 2 == 0 { leader } else { *followers.first().unwrap() };
        last = ring.handle(through).propose(envelope, TIMEOUT).await.unwrap().index;
    }
    ring.until("all have it", |ring| (1..=12).all(|m| ring.handle(m).freshness().applied_index >= last)).await;
    let hash = |member| ring.handle(member).reader().summary().unwrap().hash;
    ring.until("one state", |_| (1..=12).all(|member| hash(member) == hash(leader))).await;
    let asked = ring.switch.asked.lock().unwrap().clone();
    let of_leader = |class: RaftClass, to: &dyn Fn(u64) -> bool| -> u64 {
        asked.iter().filter(|((by, whom, of), _)| by.0 == leader && *of == class && to(whom.0)).map(|(_, n)| n).sum()
    };
    let is_replica = |member: u64| !followers.contains(&member);
    println!("appends by the leader for 20 writes: {} to 6 replicas", of_leader(RaftClass::Log, &is_replica));
    assert!(of_leader(RaftClass::Log, &is_replica) > 0);
    for class in [RaftClass::Log, RaftClass::Control, RaftClass::Snapshot, RaftClass::Forward] {
        assert_eq!(of_leader(class, &|member| !is_replica(member)), 0, "the leader sent {class:?} frames to followers");
    }
    // Followers do not pull from the leader, except for a refused request before they know who leads.
    let pulls: u64 = asked
        .iter()
        .filter(|((by, whom, of), _)| followers.contains(&by.0) && whom.0 == leader && *of == RaftClass::Snapshot)
        .map(|(_, n)| n)
        .sum();
    assert_eq!(pulls, 0);
    for member in &followers {
        let fresh = ring.handle(*member).freshness();
        assert!(fresh.age_ms.is_some_and(|age| age < 10_000), "{fresh:?}");
        assert_eq!(fresh.leader, Some(MemberId(leader)));
        assert_eq!(ring.handle(*member).status().diverged_at, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_follower_reports_staleness_and_catches_up_by_snapshot() {
    let (ring, leader, followers) = settled(9).await;
    let away = *followers.first().unwrap();
    ring.switch.cut.lock().unwrap().insert(MemberId(away));
    let mut newest = 0;
    for zone in 1..=30 {
        let (envelope, _) = ring.registration(zone);
        newest = ring.handle(leader).propose(envelope, TIMEOUT).await.unwrap().index;
    }
    for member in (1..=9).filter(|member| *member != away) {
        ring.until("there", |ring| ring.handle(member).freshness().applied_index >= newest).await;
        let raft = ring.handle(member).inner_raft();
        raft.trigger().snapshot().await.unwrap();
        ring.until("snapshots", |_| raft.metrics().borrow_watched().snapshot.is_some_and(|id| id.index() >= newest))
            .await;
        raft.trigger().purge_log(newest).await.unwrap();
        ring.until("purged", |_| raft.metrics().borrow_watched().purged.is_some_and(|id| id.index() >= newest)).await;
    }
    let lonely = ring.handle(away);
    ring.until("it knows that it is stale", |_| lonely.freshness().age_ms.is_some_and(|age| age > 1_500)).await;
    assert!(lonely.freshness().applied_index < newest);
    ring.switch.cut.lock().unwrap().clear();
    ring.until("caught up", |_| lonely.freshness().applied_index >= newest).await;
    assert!(lonely.status().snapshot_index >= newest, "by a snapshot, not by entries");
    let (envelope, stable) = ring.registration(99);
    ring.handle(leader).propose(envelope, TIMEOUT).await.unwrap();
    ring.until("goes on", |_| lonely.reader().identifier(&stable).is_some()).await;
    let hash = |member| ring.handle(member).reader().summary().unwrap().hash;
    ring.until("one state", |_| hash(away) == hash(leader)).await;
    assert_eq!(lonely.status().diverged_at, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_ahead_of_its_source_is_sent_elsewhere() {
    let ring = Ring::of(1).await;
    ring.until("a beacon", |ring| ring.handle(1).newest_beacon().is_some()).await;
    let applied = ring.handle(1).freshness().applied_index;
    let ask = async |index: u64| {
        let after = Some(LogId::new_term_index(1, index));
        ring.handle(1).pulled(MemberId(2), after, Duration::ZERO, usize::MAX).await.unwrap()
    };
    assert!(matches!(ask(applied).await, PeerResponse::Pulled { entries, .. } if entries.is_empty()));
    assert!(matches!(ask(applied + 10).await, PeerResponse::Full));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_being_downloaded_outlives_the_next_one() {
    let ring = Ring::of(1).await;
    let handle = ring.handle(1);
    ring.until("a beacon", |_| handle.newest_beacon().is_some()).await;
    let (first, _) = handle.snapshot().await.unwrap();
    let PeerResponse::Offered { name, .. } = handle.offered(MemberId(2)).await.unwrap() else {
        panic!("no snapshot was offered")
    };
    assert!(first.ends_with(&name));
    let (envelope, _) = ring.registration(1);
    handle.propose(envelope, TIMEOUT).await.unwrap();
    let (second, _) = handle.snapshot().await.unwrap();
    assert_ne!(first, second);
    assert!(matches!(handle.piece(MemberId(2), &name, 0, 0, usize::MAX), Ok(PeerResponse::Piece(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_snapshot_reader_does_not_block_log_compaction_forever() {
    let ring = Ring::of(1).await;
    let handle = ring.handle(1);
    let (path, _) = handle.snapshot().await.unwrap();
    handle.inner.state.keep_for_reader(&Checkpoint { path });
    handle.inner.again.log().begin_count(u64::MAX / 2);
    ring.until("a snapshot by Raft", |_| handle.status().snapshot_index > 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_accepts_beacons_only_from_voters() {
    let (ring, _, followers) = settled(8).await;
    let follower = ring.handle(*followers.first().unwrap());
    let learner = *of_role(&ring, 8, Role::Learner).first().unwrap();
    let voter = *of_role(&ring, 8, Role::Voter).first().unwrap();
    let before = follower.inner_raft().metrics().borrow_watched().vote;
    let forged =
        Beacon { term: 1_000, leader: learner, index: 1, hash: [0; 32], at: Timestamp(u64::MAX / 2), round_trip_ms: 0 };
    for signer in [learner, 200] {
        let envelope = forged.seal(follower.federation(), &key(signer)).into();
        let taken = follower.take_for_test(MemberId(voter), &[], &envelope).await;
        assert!(!taken, "a beacon signed by {signer} must be rejected");
    }
    // Signed by a learner in a voter's name.
    let envelope = Beacon { leader: voter, ..forged }.seal(follower.federation(), &key(learner)).into();
    assert!(!follower.take_for_test(MemberId(voter), &[], &envelope).await);
    let after = follower.inner_raft().metrics().borrow_watched().vote;
    assert!(after.leader_id().term < 1_000 && before.leader_id().term < 1_000, "the forged term was not adopted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_rejects_membership_changes_from_other_followers() {
    let (ring, _, followers) = settled(9).await;
    let follower = ring.handle(*followers.first().unwrap());
    let other = *followers.last().unwrap();
    let last = follower.inner_raft().metrics().borrow_watched().last_applied.unwrap();
    let nodes = BTreeMap::from([(other, Peer { member: other })]);
    let forged = Membership::new(vec![[other].into()], nodes).unwrap();
    let log_id = LogId::new_term_index(last.committed_leader_id().term, last.index() + 1);
    let entry = entry_bytes(Entry { log_id, payload: EntryPayload::Membership(forged) });
    let (beacon, _) = follower.newest_beacon().unwrap();
    assert!(!follower.take_for_test(MemberId(other), &[entry.into()], &beacon).await);
    assert_eq!(follower.status().voters.len(), 3);
}

/// All voters are replaced while two followers are offline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_returning_followers_find_the_new_voters() {
    let (ring, leader, followers) = settled(9).await;
    let voters_of = |ring: &Ring, member: u64| -> BTreeSet<u64> {
        ring.handle(member).status().voters.into_iter().map(|(_, voter)| voter.0).collect()
    };
    let (before, learners) = (voters_of(&ring, leader), of_role(&ring, 9, Role::Learner));
    ring.switch.cut.lock().unwrap().extend(followers.iter().copied().map(MemberId));
    let after: BTreeSet<u64> = learners.into_iter().take(3).collect();
    // A leader that removes itself may not learn the result.
    let _ = ring.handle(leader).inner_raft().change_membership(after.clone(), true).await;
    ring.until("new voters", |ring| after.iter().all(|member| voters_of(ring, *member) == after)).await;
    for member in &before {
        ring.stop(*member).await;
    }
    let among: Vec<u64> = after.into_iter().collect();
    ring.until("a new leader", |ring| ring.leader(&among).is_some()).await;
    let (envelope, stable) = ring.registration(1);
    ring.handle(among[0]).propose(envelope, TIMEOUT).await.unwrap();
    for member in &followers {
        // Simulate a suspension, during which `Instant` stops.
        *ring.handle(*member).inner.leader_contact.lock().unwrap() = Instant::now();
    }
    ring.switch.cut.lock().unwrap().clear();
    let has_it = |ring: &Ring, member: &u64| ring.handle(*member).reader().identifier(&stable).is_some();
    ring.until("both caught up", |ring| followers.iter().all(|member| has_it(ring, member))).await;
}

/// The leader sends nothing to a removed voter, so it must find out by pulling.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_removed_while_offline_becomes_a_follower() {
    let (ring, leader, _) = settled(9).await;
    let leading = ring.handle(leader);
    let away = *of_role(&ring, 9, Role::Voter).first().expect("there are two other voters");
    let successor = *of_role(&ring, 9, Role::Learner).first().expect("there are four learners");
    ring.switch.cut.lock().unwrap().insert(MemberId(away));
    let ids = |ids: Vec<(u64, MemberId)>| -> BTreeSet<u64> { ids.into_iter().map(|(id, _)| id).collect() };
    let mut voters = ids(leading.status().voters);
    voters.remove(&away);
    voters.insert(successor);
    let _ = leading.inner_raft().change_membership(voters.clone(), true).await;
    ring.until("another voter", |_| ids(leading.status().voters) == voters).await;
    let removed = async {
        // The leader's own membership change may be in flight.
        while leading.inner_raft().change_membership(ChangeMembers::RemoveNodes([away].into()), true).await.is_err() {}
    };
    tokio::time::timeout(TIMEOUT, removed).await.unwrap();
    let taken = |learners: BTreeSet<u64>| learners.len() == 4 && !learners.contains(&away);
    ring.until("all voter and learner slots are filled", |_| taken(ids(leading.status().learners))).await;
    let (envelope, stable) = ring.registration(1);
    leading.propose(envelope, TIMEOUT).await.unwrap();
    let back = ring.handle(away);
    assert_eq!(back.freshness().role, Role::Voter, "its local membership is outdated");
    *back.inner.leader_contact.lock().unwrap() = Instant::now().checked_sub(Duration::from_secs(11)).unwrap();
    ring.switch.cut.lock().unwrap().clear();
    ring.until("it caught up", |_| back.reader().identifier(&stable).is_some()).await;
    ring.until("it follows", |_| back.freshness().role == Role::Follower).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_leader_is_not_fresh_until_a_quorum_confirms_it() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    let fresh =
        |ring: &Ring| ring.leader(&[1, 2, 3]).filter(|leader| ring.handle(*leader).freshness().age_ms == Some(0));
    ring.until("a leader with a quorum", |ring| fresh(ring).is_some()).await;
    let leader = ring.leader(&[1, 2, 3]).unwrap();
    let handle = ring.handle(leader);
    ring.switch.cut.lock().unwrap().insert(MemberId(leader));
    handle.inner.wakes.lock().unwrap().sleep_for_test(Duration::from_secs(3600));
    assert_ne!(handle.freshness().age_ms, Some(0), "another leader may have been elected meanwhile");
    ring.switch.cut.lock().unwrap().clear();
    ring.until("a quorum again", |ring| fresh(ring).is_some()).await;
}
