//! A replica that is behind catches up under a leader that its own state does not know yet.

use super::*;

/// Admits members 3 and 4, makes 3 the leader, and leaves member 2 a link to the founder only.
async fn hand_over_to_a_later_member(ring: &Ring) {
    for member in [3, 4] {
        ring.admit(member).await;
        ring.start(member, None).await;
        ring.block(2, member);
        ring.block(member, 2);
    }
    ring.voters(3).await;
    let end = Instant::now() + TIMEOUT;
    while ring.leader(&[3]).is_none() {
        assert!(Instant::now() < end, "member 3 never leads");
        if let Some(leader) = ring.leader(&[1, 4]) {
            let _ = ring.handle(leader).inner_raft().trigger().transfer_leader(3).await;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let leads =
        |ring: &Ring| ring.handle(1).newest_beacon().and_then(|(beacon, _)| Beacon::open(&beacon, &ring.federation));
    ring.until("its beacon", |ring| leads(ring).is_some_and(|(beacon, _)| beacon.leader != 1)).await;
}

/// Starts `member` as if it had already timed out waiting for a leader.
async fn start_without_leader_contact(ring: &Ring, member: u64) {
    ring.start(member, None).await;
    *ring.handle(member).inner.leader_contact.lock().unwrap() =
        Instant::now().checked_sub(Duration::from_secs(11)).unwrap();
}

async fn becomes_current(ring: &Ring, member: u64) {
    let index = ring.handle(1).applied_index();
    ring.until("it catches up and verifies a beacon", |ring| {
        let freshness = ring.handle(member).freshness();
        freshness.applied_index >= index && freshness.age_ms.is_some()
    })
    .await;
    assert_eq!(ring.handle(member).status().diverged_at, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_gets_past_entries_that_predate_the_leader() {
    let ring = Ring::of(1).await;
    ring.lengthen_log().await;
    ring.admit(2).await;
    hand_over_to_a_later_member(&ring).await;
    ring.block(1, 2);
    ring.start(2, None).await;
    becomes_current(&ring, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_replica_catches_up_under_a_leader_that_was_admitted_meanwhile() {
    for compacted in [false, true] {
        let ring = Ring::of(2).await;
        becomes_current(&ring, 2).await;
        ring.stop(2).await;
        hand_over_to_a_later_member(&ring).await;
        ring.block(1, 2);
        if compacted {
            ring.compact(1).await;
        }
        start_without_leader_contact(&ring, 2).await;
        becomes_current(&ring, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_reaches_only_the_leader_catches_up() {
    let ring = Ring::of(2).await;
    ring.until("a learner", |ring| ring.handle(1).status().learners.len() == 1).await;
    ring.admit(3).await;
    ring.compact(1).await;
    ring.lengthen_log().await;
    ring.block(1, 3);
    ring.block(3, 2);
    start_without_leader_contact(&ring, 3).await;
    becomes_current(&ring, 3).await;
}
