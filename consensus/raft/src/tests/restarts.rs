//! Restarts of Raft and of replicas, with their data or under a new Raft id.

use super::*;
use crate::timers::{Timers, Turn};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_raft_restart_is_retried() {
    let ring = Ring::of(1).await;
    ring.voters(1).await;
    let handle = ring.handle(1);
    handle.inner.again.fails.store(true, Ordering::Release);
    let floor = TimerFloor { heartbeat_ms: 160, election_ms: 480 };
    let timers = Timers::of(100, floor, Turn::of(1, [1]));
    let restarting = handle.clone();
    let restart = tokio::spawn(async move { restarting.retime(timers, None).await });
    ring.until("reported as stopped", |ring| ring.handle(1).status().stopped.is_some()).await;
    let (envelope, key) = ring.registration(1);
    let refused = handle.propose(envelope.clone(), Duration::from_millis(200)).await;
    assert!(matches!(refused, Err(ProposeError::NoQuorum)), "{refused:?}");
    handle.inner.again.fails.store(false, Ordering::Release);
    restart.await.unwrap();
    assert_eq!(handle.status().stopped, None);
    assert!(registered(&handle.propose(envelope, TIMEOUT).await.unwrap()));
    assert!(handle.reader().identifier(&key).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_is_restarted_after_an_unexpected_stop() {
    let ring = Ring::of(1).await;
    ring.voters(1).await;
    let handle = ring.handle(1);
    // Simulates Raft stopping on a failed disk write.
    handle.inner_raft().shutdown().await.unwrap();
    let (envelope, key) = ring.registration(1);
    assert!(registered(&handle.propose(envelope, TIMEOUT).await.unwrap()));
    assert!(handle.reader().identifier(&key).is_some());
}

/// The runtime has one thread, so the writes form one batch and a panic of any task is on this thread.
#[tokio::test]
async fn a_batch_that_is_in_flight_when_raft_stops_fails_without_a_panic() {
    let (panics, thread, default_hook) =
        (Arc::new(AtomicU64::new(0)), std::thread::current().id(), std::panic::take_hook());
    let counted = Arc::clone(&panics);
    std::panic::set_hook(Box::new(move |info| {
        counted.fetch_add(u64::from(std::thread::current().id() == thread), Ordering::Relaxed);
        default_hook(info);
    }));
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    ring.until("a leader", |ring| ring.leader(&[1, 2, 3]).is_some()).await;
    let leader = ring.leader(&[1, 2, 3]).unwrap();
    // Heartbeats still arrive, but entries do not.
    let others = (1..=3).filter(|member| *member != leader);
    ring.switch.slow.lock().unwrap().extend(others.map(|member| (MemberId(member), (1, Instant::now()))));
    let handle = ring.handle(leader);
    let last = handle.status().last_log_index;
    let writes = futures::future::join_all((1..=8).map(|zone| handle.propose(ring.registration(zone).0, TIMEOUT)));
    let stop = async {
        ring.until("the writes are appended", |_| handle.status().last_log_index >= last + 8).await;
        ring.stop(leader).await;
    };
    let (results, ()) = tokio::join!(writes, stop);
    assert!(results.iter().all(|result| matches!(result, Err(ProposeError::Stopped))), "{results:?}");
    assert_eq!(panics.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_transferred_to_a_voter_that_has_just_failed() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    for faulty in [&ring.switch.cut, &ring.switch.silent] {
        ring.until("a leader", |ring| ring.leader(&[1, 2, 3]).is_some()).await;
        let leader = ring.leader(&[1, 2, 3]).unwrap();
        let others: Vec<u64> = (1..=3).filter(|member| *member != leader).collect();
        // Both are caught up, and the failed one would win a tie.
        let (failed, healthy) = (others[0], others[1]);
        faulty.lock().unwrap().insert(MemberId(failed));
        ring.until("the healthy voter is chosen", |ring| {
            let choice = |from, to| ring.handle(from).successor() == Some(to);
            // A busy machine may have moved the leadership meanwhile.
            choice(leader, healthy) || choice(healthy, leader)
        })
        .await;
        faulty.lock().unwrap().clear();
        ring.handle(failed).linearizable(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_state_machines_write_one_state() {
    let ring = Ring::of(1).await;
    ring.voters(1).await;
    let handle = ring.handle(1);
    let second = handle.inner.again.start(handle.inner.timers());
    assert!(
        tokio::time::timeout(Duration::from_millis(300), second).await.is_err(),
        "the second state machine waits until the first is dropped"
    );
    handle.retime(handle.inner.timers(), None).await;
    let (envelope, key) = ring.registration(1);
    assert!(registered(&handle.propose(envelope, TIMEOUT).await.unwrap()));
    assert!(handle.reader().identifier(&key).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_crashed_before_its_genesis_founds_at_its_next_start() {
    let federation = Federation { id: genesis().federation_id(), epoch: 0 };
    let (dir, sequence) = (tempfile::tempdir().unwrap(), AtomicU64::new(1));
    let ring = Ring { dir, switch: Arc::default(), federation, sequence };
    ring.start(1, None).await;
    let nodes = BTreeMap::from([(1_u64, types::Peer { member: 1 })]);
    ring.handle(1).inner_raft().initialize(nodes).await.unwrap();
    ring.stop(1).await;
    ring.start(1, Some(genesis())).await;
    assert!(ring.handle(1).reader().summary().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_replica_has_everything() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    let (envelope, key) = ring.registration(1);
    ring.handle(1).propose(envelope, TIMEOUT).await.unwrap();
    for member in 1..=3 {
        ring.stop(member).await;
    }
    for member in [1, 2] {
        ring.start(member, None).await;
    }
    ring.handle(2).linearizable(TIMEOUT).await.unwrap();
    assert!(ring.handle(2).reader().identifier(&key).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_log_does_not_vote_and_rejoins_under_a_new_id() {
    let ring = Ring::of(3).await;
    ring.voters(3).await;
    let (envelope, key) = ring.registration(1);
    ring.handle(1).propose(envelope, TIMEOUT).await.unwrap();
    ring.stop(3).await;

    // The stopped replica may still be writing its state, and then still hold its files.
    timing::until!(std::fs::remove_dir_all(ring.path(3)), "the folder is removed");
    let start = async || match RegistryHandle::start(ring.options(3, 3, None), ring.line(3)).await {
        Err(error @ StartError::Store(_)) => Err(error),
        outcome => Ok(outcome),
    };
    let lost = timing::until!(start().await, "the store opens");
    assert!(matches!(lost, Err(StartError::LogLost { raft_id: 3, .. })), "{:?}", lost.err());
    let command = Command::RenewRaftId { lost: 3 };
    let renewal = ring.sign(&super::key(3), &command);
    let others = [MemberId(3), MemberId(2), MemberId(1)];
    let raft_id = RegistryHandle::renew(&*ring.line(3), &others, &renewal, TIMEOUT).await.unwrap();
    assert_eq!(raft_id, 4);
    // After a lost response, a retry returns the same id instead of allocating another.
    let again = ring.sign(&super::key(3), &command);
    assert_eq!(RegistryHandle::renew(&*ring.line(3), &others, &again, TIMEOUT).await.unwrap(), 4);
    ring.start_as(3, 4, None).await;
    let voter_ids = |ring: &Ring| ring.handle(1).status().voters.iter().map(|(id, _)| *id).collect::<Vec<_>>();
    ring.until("the new id votes instead of the lost one", |ring| voter_ids(ring) == [1, 2, 4]).await;
    ring.handle(3).linearizable(TIMEOUT).await.unwrap();
    assert!(ring.handle(3).reader().identifier(&key).is_some());
    // Requests addressed to the lost id are rejected.
    let vote = openraft::raft::VoteRequest::new(types::Vote::new(1_000, 1), None);
    let request = wire::encode_frame(&wire::vote_rpc(3, &vote, false));
    let response = ring.handle(3).serve(MemberId(1), RaftClass::Control, request.into()).await.unwrap();
    let response = wire::decode_frame(&response).unwrap();
    assert!(matches!(response, wire::PeerResponse::Failed(message) if message.contains("Raft id 3 is retired")));
    // Requests from a non-voter, or under another member's Raft id, are rejected.
    for (from, id, what) in [(MemberId(2), 1, "not to the sender"), (MemberId(3), 99, "does not vote")] {
        let vote = openraft::raft::VoteRequest::new(types::Vote::new(1_000, id), None);
        let request = wire::encode_frame(&wire::vote_rpc(1, &vote, false));
        let response = ring.handle(1).serve(from, RaftClass::Control, request.into()).await.unwrap();
        let response = wire::decode_frame(&response).unwrap();
        assert!(matches!(&response, wire::PeerResponse::Failed(message) if message.contains(what)), "{from} as {id}");
    }
    // a restart under the new id is an ordinary one
    ring.stop(3).await;
    ring.start_as(3, 4, None).await;
    ring.handle(3).linearizable(TIMEOUT).await.unwrap();
}
