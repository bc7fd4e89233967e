//! Snapshot transfer to a late replica, and rejection of invalid snapshots.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_snapshot_is_rejected_at_its_announcement() {
    use crate::wire::{PeerRequest, PeerResponse, WireProgress, WireVote, decode_frame, encode_frame};
    let ring = Ring::of(1).await;
    ring.voters(1).await;
    for sizes in [vec![2 << 40], vec![u64::MAX, 2], vec![1 << 40, 1]] {
        let files = sizes.into_iter().enumerate().map(|(n, size)| (format!("{n}.sst"), size)).collect();
        let vote = WireVote::from(types::Vote::new_committed(1, 1));
        let progress = WireProgress::new(None, &types::StoredMembership::default());
        let request = PeerRequest::SnapshotBegin { to: 1, vote, progress, files };
        let response = ring.handle(1).serve(MemberId(1), RaftClass::Snapshot, encode_frame(&request).into()).await;
        let response: PeerResponse = decode_frame(&response.unwrap()).unwrap();
        assert!(matches!(&response, PeerResponse::Failed(why) if why.contains("announced")), "it is refused");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_snapshot_does_not_stop_raft() {
    use crate::types::{LogId, StoredMembership, Vote};
    use crate::wire::{PeerRequest, PeerResponse, WireProgress, WireVote, decode_frame, encode_frame};
    use openraft::async_runtime::WatchReceiver as _;
    let ring = Ring::of(1).await;
    ring.voters(1).await;
    let ask = async |request: PeerRequest| {
        let frame = encode_frame(&request).into();
        let response = ring.handle(1).serve(MemberId(1), RaftClass::Snapshot, frame).await.unwrap();
        decode_frame::<PeerResponse>(&response).unwrap()
    };
    let progress = WireProgress::new(Some(LogId::new_term_index(1, 1_000)), &StoredMembership::default());
    let (vote, files) = (WireVote::from(Vote::new_committed(1, 1)), vec![("CURRENT".to_owned(), 4)]);
    assert!(matches!(ask(PeerRequest::SnapshotBegin { to: 1, vote, progress, files }).await, PeerResponse::Taken));
    let piece = PeerRequest::SnapshotChunk { file: 0, offset: 0, bytes: Bytes::from_static(b"none") };
    assert!(matches!(ask(piece).await, PeerResponse::Taken));
    assert!(matches!(ask(PeerRequest::SnapshotEnd).await, PeerResponse::Failed(_)));
    assert!(ring.handle(1).inner_raft().metrics().borrow_watched().running_state.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_comes_late_gets_a_snapshot() {
    let ring = Ring::of(1).await;
    let mut keys = Vec::new();
    for zone in 0..50 {
        let (envelope, key) = ring.registration(zone);
        ring.handle(1).propose(envelope, TIMEOUT).await.unwrap();
        keys.push(key);
    }
    // Purge the log up to a snapshot, so that the new replica cannot catch up from entries.
    let raft = &ring.handle(1).inner_raft();
    raft.trigger().snapshot().await.unwrap();
    ring.until("a snapshot", |ring| ring.handle(1).status().snapshot_index >= 50).await;
    raft.trigger().purge_log(50).await.unwrap();
    let admitted = ring.handle(1).propose(ring.admission(2), TIMEOUT).await.unwrap();
    assert!(matches!(admitted.response, Response::Admitted { .. }));
    ring.start(2, None).await;
    ring.until("the snapshot at the other", |ring| {
        ring.handle(2).reader().summary().is_some_and(|summary| summary.applied >= admitted.index)
    })
    .await;
    assert!(keys.iter().all(|key| ring.handle(2).reader().identifier(key).is_some()));
}
