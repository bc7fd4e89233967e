//! Typed calls, the greeting and declared gossip topics.

use super::*;
use crate::class::Channel;
use consensus_base::release::Release;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

const PEER: MemberId = MemberId(2);
const REPEAT: Endpoint<Repeat, String> = Endpoint::new("test.repeat").bytes_max(100, 200).timeout(TIMEOUT);

#[derive(Serialize, Deserialize)]
struct Repeat {
    #[serde(with = "base64")]
    text: Vec<u8>,
    times: usize,
}

async fn repeat(request: Repeat) -> Result<String, String> {
    String::from_utf8(request.text.repeat(request.times)).map_err(|_| "not text".to_owned())
}

/// Starts member 2, which dials `first`, and waits for the handshake.
pub(super) async fn connect(first: &Node) -> MeshHandle {
    let config = MeshConfig { me: PEER, federation: first.mesh.core.federation, settings: settings(&[TCP]) };
    let mesh = Mesh::start(&seed(2), config, first.mesh.core.handlers.clone()).await.unwrap();
    let roster = vec![entry(1, first), RosterEntry { addresses: Vec::new(), ..entry(2, first) }];
    first.mesh.set_roster(roster.clone());
    mesh.set_roster(roster);
    within(first.mesh.watch_greeted().wait_for(|known| known.contains_key(&PEER))).await.unwrap();
    mesh
}

#[tokio::test]
async fn calls_are_bounded_and_a_starting_node_says_so() {
    let first = start(1, TCP).await;
    let second = connect(&first).await;
    let call = async |text: &[u8], times| first.mesh.call(REPEAT, PEER, &Repeat { text: text.to_vec(), times }).await;
    assert!(call(b"a", 1).await.unwrap_err().to_string().ends_with("the node is starting"));
    second.finish_start();
    assert!(call(b"a", 1).await.unwrap_err().to_string().ends_with("does not serve the test.repeat request"));
    second.serve(REPEAT, (), |(), _, request| repeat(request));
    assert_eq!(call(b"ab", 2).await.unwrap(), "abab");
    assert!(matches!(call(b"\xff", 1).await, Err(CallError::Refused { message, .. }) if message == "not text"));
    assert!(matches!(call(&[0; 100], 1).await, Err(CallError::Codec { .. })));
    assert!(call(b"a", 200).await.unwrap_err().to_string().contains("exceed the limit of 200"));

    let hang = Endpoint::<(), ()>::new("test.hang").timeout(Duration::from_millis(20));
    second.serve(hang, (), |(), _, ()| std::future::pending());
    assert!(matches!(first.mesh.call(hang, PEER, &()).await, Err(CallError::Timeout { .. })));
    assert_eq!(first.mesh.stats().classes[StreamClass::Registry.index()].frames_out, 0);
}

#[tokio::test]
async fn unknown_fields_are_skipped_and_damaged_calls_refused() {
    let mesh = start(1, TCP).await.mesh;
    mesh.serve(REPEAT, (), |(), _, request| repeat(request));
    let send = async |frame: &[u8]| mesh.core.dispatch(PEER, Channel::Calls, Bytes::copy_from_slice(frame)).await;
    let frame = b"\x0btest.repeat\x01{\"times\":2,\"later\":[],\"text\":\"YQ==\"}";
    assert_eq!(send(frame).await.unwrap(), "\x01\x01\"aa\"");
    let mut rng = rand::rngs::StdRng::seed_from_u64(1);
    for _ in 0..2_000 {
        let mut damaged = frame.to_vec();
        damaged[rng.random_range(0..frame.len())] = rng.random();
        damaged.truncate(rng.random_range(0..frame.len()));
        assert!(!send(&damaged).await.is_ok_and(|response| response.len() > 1), "{damaged:?}");
    }
}

#[tokio::test]
async fn a_greeting_lasts_as_long_as_its_connection() {
    let first = start(1, TCP).await;
    for _ in 0..2 {
        timing::until!(!first.mesh.is_greeted(PEER), "the release is unknown");
        let second = connect(&first).await;
        assert_eq!(first.mesh.watch_greeted().borrow().get(&PEER), Some(&Release::CURRENT));
        second.stop().await;
    }
}

#[tokio::test]
async fn a_broadcast_is_served_in_order_and_gets_no_response() {
    const NUMBER: Endpoint<u8, ()> = Endpoint::new("test.number");
    let (first, (sender, mut received)) = (start(1, TCP).await, mpsc::unbounded_channel());
    let second = connect(&first).await;
    second.serve(NUMBER, sender, |sender, from, number| async move {
        sender.send((from, number)).map_err(|it| it.to_string())
    });
    first.mesh.broadcast(Endpoint::<u8, ()>::new("test.unknown"), &0).unwrap();
    (1..=3).for_each(|number| first.mesh.broadcast(NUMBER, &number).unwrap());
    first.mesh.call(NUMBER, PEER, &4).await.unwrap();
    for number in 1..=4 {
        assert_eq!(received.try_recv(), Ok((MemberId(1), number)));
    }
    assert_eq!(second.core.stats.class(Channel::Calls).frames_out.load(std::sync::atomic::Ordering::Relaxed), 1);
}

#[tokio::test]
async fn soft_state_is_sent_again_after_a_change_and_a_restart() {
    const STATE: Endpoint<u8, ()> = Endpoint::new("test.state");
    let (first, (state, current)) = (start(1, TCP).await, tokio::sync::watch::channel(0));
    let mesh = first.mesh.clone();
    tokio::spawn(async move { mesh.keep_updated(STATE, Duration::from_millis(5), || Some(*current.borrow())).await });
    for round in 0..2 {
        let (second, (sender, mut received)) = (connect(&first).await, mpsc::unbounded_channel());
        second.serve(STATE, sender, |sender, _, value| async move { sender.send(value).map_err(|it| it.to_string()) });
        while within(received.recv()).await.unwrap() != round {}
        state.send_replace(round + 1);
        while within(received.recv()).await.unwrap() != round + 1 {}
        second.stop().await;
    }
}

#[tokio::test]
async fn a_topic_can_be_joined_after_connecting() {
    const NEWS: GossipTopic = GossipTopic::new("/test/news", 4, (100, 100));
    let mut first = start(1, TCP).await;
    let second = connect(&first).await;
    let recorder = handlers::BuiltInTopic(Topic::Votes, first.mesh.core.handlers.gossip.clone());
    first.mesh.subscribe(NEWS, Arc::new(recorder));
    assert!(second.gossip(NEWS, "large".into()).is_err());
    timing::until!(second.gossip(NEWS, "new".into()).is_ok() && !first.gossip.is_empty(), "it arrives");
    assert_eq!(first.gossip.recv().await, Some((PEER, Topic::Votes, "new".into())));
}
