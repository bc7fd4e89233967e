//! Bounds what one placement costs, by count. Raise a bound only for a step that cannot share an existing write or frame.

use super::frames::verify;
use super::*;
use consensus_core::custody;
use consensus_core::negotiation::open_frame;
use std::time::Duration;

/// Four each at the origin, the provider and the faster custodian, and one at the other.
const SYNCS_MAX: u64 = 13;
/// Ask, accepted, bound, started, ended and its acknowledgement; five writes to custodians and their responses.
const MESSAGES_MAX: u64 = 16;
/// The start and the end of a short run share a frame.
const FRAMES_MAX: u64 = 15;
const PLACEMENTS: u64 = 9;

/// The frames and messages that were sent since the last call, without heartbeats.
fn take_sent(hub: &Hub) -> [u64; 2] {
    let sent = std::mem::take(&mut *hub.sent.lock().unwrap());
    let messages = sent.iter().map(|(from, to, class, frame)| {
        if *class == StreamClass::Custody {
            let (messages, _) = custody::open_frame(*from, frame).unwrap();
            messages.iter().filter(|message| !matches!(message, custody::Message::Beat { .. })).count()
        } else {
            let opened = open_frame(*to, frame, verify).unwrap();
            opened.messages.len() + usize::from(opened.notice.is_some())
        }
    });
    messages.fold([0, 0], |[frames, all], count| [frames + u64::from(count > 0), all + count as u64])
}

#[tokio::test]
async fn a_placement_takes_a_bounded_number_of_syncs_frames_and_messages() {
    let (dir, hub, known) = (tempfile::tempdir().unwrap(), Hub::default(), four_members());
    let mut regions = [(1, 0), (2, 4), (3, 0), (4, 0)]
        .map(|(number, servers)| start_knowing(&hub, MemberId(number), dir.path(), servers, true, known.clone()));
    for at in 0..regions.len() {
        let digest = regions[at].digests.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        for region in &regions {
            region.handle.feed(Input::Rtt { member: digest.member, rtt_ms: Some(1) }).await.unwrap();
        }
        if at > 0 {
            regions[0].handle.feed(Input::Digest(Arc::new(digest))).await.unwrap();
        }
    }
    let syncs = || regions.iter().map(|region| region.handle.read_model().records().records().syncs()).sum::<u64>();
    let mut costs = Vec::new();
    for number in 1..=PLACEMENTS {
        let (before, task) = (syncs(), submission(number).task);
        regions[0].handle.submit(submission(number)).await.unwrap();
        for custodian in [0, 2, 3] {
            let ended = until(&regions[custodian], task, |task| task.custody.closed);
            let ended = tokio::time::timeout(Duration::from_secs(60), ended).await.unwrap();
            assert_eq!(ended.custody.binding.as_ref().map(|binding| binding.provider), Some(MemberId(2)));
        }
        // Lets the last responses leave.
        tokio::time::sleep(Duration::from_millis(20)).await;
        let [frames, messages] = take_sent(&hub);
        costs.push([syncs() - before, frames, messages]);
    }
    println!("syncs, frames and messages: {costs:?}");
    // A busy machine splits some batches, so the lower quartile counts.
    for (at, most) in [SYNCS_MAX, FRAMES_MAX, MESSAGES_MAX].into_iter().enumerate() {
        let mut counts: Vec<u64> = costs.iter().map(|cost| cost[at]).collect();
        counts.sort_unstable();
        assert!((1..=most).contains(&counts[counts.len() / 4]), "syncs, frames and messages: {costs:?}");
    }
    for region in regions {
        region.stop().await;
    }
}
