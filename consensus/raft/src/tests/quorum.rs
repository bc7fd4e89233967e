//! Writes and reads with a quorum, without one, and while a leader is gone.

use super::*;
use crate::timers::{Timers, Turn};
use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use std::path::Path;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_at_any_member_is_committed_and_read_at_all() {
    let ring = Ring::of(4).await;
    ring.voters(3).await;
    for member in 1..=4 {
        let (envelope, key) = ring.registration(member as u32);
        assert!(registered(&ring.handle(member).propose(envelope, TIMEOUT).await.unwrap()));
        assert!(ring.handle(member).reader().identifier(&key).is_some(), "a member reads its own write");
        for other in 1..=4 {
            ring.handle(other).linearizable(TIMEOUT).await.unwrap();
            assert!(ring.handle(other).reader().identifier(&key).is_some());
        }
    }
    ring.until("beacons", |ring| (1..=4).all(|member| ring.handle(member).freshness().as_of.is_some())).await;
    let hash = |member| ring.handle(member).reader().summary().unwrap().hash;
    assert!((2..=4).all(|member| hash(member) == hash(1)));
    assert_eq!(ring.handle(4).status().diverged_at, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_when_the_leader_is_gone_and_nothing_acknowledged_is_lost() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    let (before, kept) = ring.registration(1);
    ring.handle(2).propose(before, TIMEOUT).await.unwrap();
    let leader = ring.leader(&[1, 2, 3]).unwrap();
    ring.switch.cut.lock().unwrap().insert(MemberId(leader));
    let other = if leader == 2 { 3 } else { 2 };
    let (after, _) = ring.registration(2);
    let began = Instant::now();
    assert!(registered(&ring.handle(other).propose(after.clone(), TIMEOUT).await.unwrap()));
    timing::record("raft: a write after the leader is cut off", began.elapsed(), Duration::from_secs(10));
    assert!(ring.handle(other).reader().identifier(&kept).is_some());
    // While partitioned, the old leader reports no quorum. After healing it catches up, and a replay returns the first
    // outcome.
    let (lonely, _) = ring.registration(3);
    assert!(matches!(
        ring.handle(leader).propose(lonely.clone(), Duration::from_secs(1)).await,
        Err(ProposeError::NoQuorum)
    ));
    assert!(ring.handle(leader).linearizable(Duration::from_millis(300)).await.is_err());
    ring.switch.cut.lock().unwrap().clear();
    assert!(registered(&ring.handle(leader).propose(lonely, TIMEOUT).await.unwrap()));
    assert!(registered(&ring.handle(leader).propose(after, TIMEOUT).await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_does_not_wait_for_a_silently_crashed_leader() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    let (envelope, key) = ring.registration(1);
    ring.handle(1).propose(envelope, TIMEOUT).await.unwrap();
    ring.until("a leader", |ring| ring.leader(&[1, 2, 3]).is_some()).await;
    let leader = ring.leader(&[1, 2, 3]).unwrap();
    let other = if leader == 2 { 3 } else { 2 };
    ring.switch.silent.lock().unwrap().insert(MemberId(leader));
    ring.handle(other).linearizable(TIMEOUT).await.unwrap();
    assert!(ring.handle(other).reader().identifier(&key).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unanswered_read_ends_at_its_deadline() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    ring.until("a leader", |ring| ring.leader(&[1, 2, 3]).is_some()).await;
    let leader = ring.leader(&[1, 2, 3]).unwrap();
    let reader = if leader == 2 { 3 } else { 2 };
    ring.switch.silent.lock().unwrap().extend((1..=3).filter(|member| *member != reader).map(MemberId));
    let began = Instant::now();
    let read = tokio::time::timeout(TIMEOUT, ring.handle(reader).linearizable(Duration::from_millis(500))).await;
    assert!(read.expect("the read ends").is_err());
    timing::record("raft: an unanswered read with a deadline of 500 ms", began.elapsed(), Duration::from_millis(900));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_follow_far_voters_and_writes_resume_when_their_leader_is_gone() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    ring.switch.round_trip_ms.store(200, Ordering::Relaxed);
    let floor = TimerFloor { heartbeat_ms: 160, election_ms: 480 };
    let fit = |ring: &Ring, member| {
        let far = Timers::of(200, floor, Turn::of(member, 1..=3));
        ring.handle(member).status().timers_ms == (far.heartbeat_ms, far.election_ms_min, far.election_ms_max)
    };
    ring.until("timers", |ring| (1..=3).all(|member| fit(ring, member))).await;
    let (envelope, key) = ring.registration(1);
    ring.handle(1).propose(envelope, TIMEOUT).await.unwrap();
    ring.until("a leader", |ring| ring.leader(&[1, 2, 3]).is_some()).await;
    let leader = ring.leader(&[1, 2, 3]).unwrap();
    ring.stop(leader).await;
    let other = if leader == 2 { 3 } else { 2 };
    let (after, _) = ring.registration(2);
    let began = Instant::now();
    assert!(registered(&ring.handle(other).propose(after, TIMEOUT).await.unwrap()));
    // An election takes under 4 s with these timers. The target allows for a second one.
    timing::record("raft: a write after the leader of far voters stops", began.elapsed(), Duration::from_secs(10));
    assert!(ring.handle(other).reader().identifier(&key).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_signature_is_rejected_before_it_is_proposed() {
    let ring = Ring::of(1).await;
    let (mut envelope, _) = ring.registration(1);
    let last = envelope.len() - 1;
    envelope[last] ^= 1;
    assert!(matches!(ring.handle(1).propose(envelope, TIMEOUT).await, Err(ProposeError::Rejected(_))));
    let snapshot = ring.handle(1).snapshot().await.unwrap();
    assert!(Path::new(&snapshot.0).exists() && snapshot.1 > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_can_send_but_not_receive_is_replaced() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    let (leader, _) = settled(&ring, &[1, 2, 3]).await;
    ring.switch.deaf.lock().unwrap().insert(MemberId(leader));
    let others: Vec<u64> = (1..=3).filter(|member| *member != leader).collect();
    // The write is first forwarded to the leader that cannot receive.
    assert!(registered(&ring.handle(others[0]).propose(ring.registration(2).0, TIMEOUT).await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_voters_that_was_left_half_done_is_finished() {
    let (ring, all) = (Ring::of(4).await, [1, 2, 3, 4]);
    ring.until("voters and learners are chosen", |ring| {
        let status = ring.handle(1).status();
        (status.voters.len(), status.learners.len()) == (3, 1)
    })
    .await;
    let (leader, before) = settled(&ring, &all).await;
    // Remove the lowest id, because a leader that merely saw a surplus voter would drop the highest.
    let goes = before.into_iter().find(|voter| *voter != leader).unwrap();
    let after: BTreeSet<u64> = all.into_iter().filter(|member| *member != goes).collect();
    // The caller drives the second step of joint consensus, so drop it after the first.
    assert!(ring.handle(leader).inner.raft().change_membership(after.clone(), true).now_or_never().is_none());
    ring.until("the new set alone", |ring| after.iter().all(|member| voter_sets(ring, *member) == [after.clone()]))
        .await;
}

/// One set, or two while the voters change.
fn voter_sets(ring: &Ring, member: u64) -> Vec<BTreeSet<u64>> {
    let metrics = ring.handle(member).inner.raft().metrics().borrow_watched().clone();
    metrics.membership_config.membership().get_joint_config().clone()
}

/// The leader and the voters, once the last membership change is committed.
async fn settled(ring: &Ring, all: &[u64]) -> (u64, BTreeSet<u64>) {
    ring.until("one set", |ring| all.iter().all(|member| voter_sets(ring, *member).len() == 1)).await;
    ring.handle(1).propose(ring.registration(1).0, TIMEOUT).await.unwrap();
    ring.until("a leader", |ring| ring.leader(all).is_some()).await;
    let leader = ring.leader(all).unwrap();
    (leader, voter_sets(ring, leader).remove(0))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ring_version_is_supported_only_if_every_counted_member_reports_it() {
    use consensus_registry::command::RING_VERSION_MAX;

    let ring = Ring::of(3).await;
    ring.voters(3).await;
    assert!(ring.handle(1).members_support(RING_VERSION_MAX).await);
    assert!(!ring.handle(1).members_support(RING_VERSION_MAX + 1).await);

    ring.switch.cut.lock().unwrap().insert(MemberId(3));
    assert!(!ring.handle(1).members_support(RING_VERSION_MAX).await);
}
