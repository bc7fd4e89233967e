//! Gossip tests: delivery, validation before forwarding, and forged authors.

use super::*;

async fn publish(node: &Node, payload: &'static [u8]) {
    node.mesh.publish(Topic::Registrations, Bytes::from_static(payload)).expect("queued");
}

/// Publishes until node `at` receives the payload, because subscriptions propagate some time after connecting.
async fn publish_until_received(nodes: &mut [Node], from: usize, at: usize, payload: &'static [u8]) {
    let mut tick = tokio::time::interval(Duration::from_millis(50));
    within(async {
        loop {
            tokio::select! {
                _ = tick.tick() => publish(&nodes[from], payload).await,
                received = nodes[at].gossip.recv() => {
                    if received.expect("the node runs").2 == payload {
                        return;
                    }
                }
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_reaches_all_five_nodes() {
    let mut nodes = ring(5, QUIC).await;
    for at in 1..5 {
        publish_until_received(&mut nodes, 0, at, b"first").await;
    }
    publish(&nodes[0], b"second").await;
    for node in &mut nodes[1..] {
        let (author, topic, payload) = within(async {
            loop {
                let received = node.gossip.recv().await.expect("the node runs");
                if received.2 != "first" {
                    return received;
                }
            }
        })
        .await;
        assert_eq!((author, topic, &payload[..]), (MemberId(1), Topic::Registrations, &b"second"[..]));
    }
}

/// 1 - 2 - 3 in a line: 3 knows 1 as a member, but only 2 is connected with both.
async fn line() -> Vec<Node> {
    let mut nodes = Vec::new();
    for member in 1..=3 {
        nodes.push(start(member, QUIC).await);
    }
    let everyone = roster(&nodes);
    let unreachable = |member: u64| {
        let mut roster = everyone.clone();
        roster[member as usize - 1].addresses = Vec::new();
        roster
    };
    nodes[0].mesh.set_roster(unreachable(3));
    nodes[1].mesh.set_roster(everyone.clone());
    nodes[2].mesh.set_roster(unreachable(1));
    for (at, to) in [(0, 2), (1, 1), (1, 3), (2, 2)] {
        within(nodes[at].mesh.connected(MemberId(to))).await.expect("in the roster");
    }
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_is_validated_before_it_is_forwarded() {
    let mut nodes = line().await;
    publish_until_received(&mut nodes, 0, 1, b"warm").await;
    publish_until_received(&mut nodes, 0, 2, b"passes").await;
    assert!(!nodes[2].mesh.is_connected(MemberId(1)), "the message was forwarded by member 2");
    // Messages that 2 ignores or rejects never reach 3, but later ones do.
    publish(&nodes[0], b"?depends on state").await;
    publish(&nodes[0], b"!wrong").await;
    publish(&nodes[0], b"marker").await;
    within(async {
        loop {
            let (author, _, payload) = nodes[2].gossip.recv().await.expect("the node runs");
            assert_eq!(author, MemberId(1));
            assert!(
                !payload.starts_with(b"?") && !payload.starts_with(b"!"),
                "an ignored or rejected message was forwarded"
            );
            if payload == "marker" {
                return;
            }
        }
    })
    .await;
    let judged = nodes[1].mesh.stats();
    assert_eq!((judged.gossip_ignored, judged.gossip_rejected), (1, 1));
    let score = || nodes[1].mesh.peers().iter().find(|peer| peer.member == MemberId(1)).map(|peer| peer.score);
    timing::until!(score() < Some(-5.0), "the sender's score drops");
    assert_eq!(nodes[2].mesh.stats().gossip_rejected, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_author_cannot_flood() {
    let mut nodes = ring(2, QUIC).await;
    publish_until_received(&mut nodes, 0, 1, b"warm").await;
    let (_, burst) = GossipTopic::from(Topic::Registrations).author_budget;
    for n in 0..2 * burst {
        let payload = Bytes::copy_from_slice(&n.to_be_bytes());
        nodes[0].mesh.publish(Topic::Registrations, payload).expect("queued");
    }
    timing::until!(nodes[1].mesh.stats().gossip_over_budget > 0, "the surplus is dropped");
    let large = Bytes::from(vec![0; Topic::Registrations.bytes_max() + 1]);
    let refused = nodes[0].mesh.publish(Topic::Registrations, large);
    assert!(matches!(refused, Err(MeshError::Publish { .. })), "{refused:?}");
}

/// Starts a member in its own runtime, so that it can be stopped like `kill -9`, without closing connections.
fn start_apart(member: u64, listen: &str) -> (tokio::runtime::Runtime, Node) {
    let apart = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let listen = listen.to_owned();
    let started = apart.spawn(async move { start(member, &listen).await });
    let node = futures::executor::block_on(started).expect("no panic");
    (apart, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_works_both_ways_after_a_member_is_killed_and_restarted() {
    for listen in [QUIC, TCP] {
        let (mut apart, second) = start_apart(2, listen);
        let mut nodes = vec![start(1, listen).await, second];
        let everyone = roster(&nodes);
        for node in &nodes {
            node.mesh.set_roster(everyone.clone());
        }
        for _ in 0..3 {
            publish_until_received(&mut nodes, 0, 1, b"to the second").await;
            publish_until_received(&mut nodes, 1, 0, b"to the first").await;
            let mut events = nodes[0].mesh.events();
            apart.shutdown_background();
            drop(nodes.pop());
            // Use a new port, because the abandoned runtime does not release the old one.
            let (again, second) = start_apart(2, listen);
            second.mesh.set_roster(everyone.clone());
            apart = again;
            nodes.push(second);
            let peer_event = within(async {
                loop {
                    if let Ok(PeerEvent::Connected(member)) = events.recv().await {
                        return member;
                    }
                }
            });
            assert_eq!(peer_event.await, MemberId(2), "subscribers learn that messages may have been lost");
            ask(&nodes[0], 2, StreamClass::Registry, b"who").await.expect("answered");
            ask(&nodes[1], 1, StreamClass::Registry, b"who").await.expect("answered");
        }
        apart.shutdown_background();
    }
}

/// A member that encodes gossip itself, so that it can forge messages.
#[expect(unreachable_code, reason = "libp2p's derive handles the events of behaviours that have none")]
mod liar {
    use super::*;
    use futures::{AsyncWriteExt as _, StreamExt as _};
    use libp2p::swarm::NetworkBehaviour;
    use libp2p::{PeerId, identity, ping};

    #[derive(NetworkBehaviour)]
    struct RawBehaviour {
        streams: libp2p_stream::Behaviour,
        ping: ping::Behaviour,
    }

    pub struct Liar {
        pub key: identity::Keypair,
        stream: libp2p::Stream,
        swarm: tokio::task::JoinHandle<()>,
    }

    impl Drop for Liar {
        fn drop(&mut self) {
            self.swarm.abort();
        }
    }

    pub fn key(member: u64) -> identity::Keypair {
        identity::Keypair::ed25519_from_bytes(seed(member)).expect("32 bytes")
    }

    impl Liar {
        pub async fn connect(member: u64, to: &Node) -> Self {
            let key = key(member);
            let raw_behaviour =
                RawBehaviour { streams: libp2p_stream::Behaviour::new(), ping: ping::Behaviour::default() };
            let mut swarm = transport::swarm_of(key.clone(), TIMEOUT, transport::Sockets::new(None), |_| raw_behaviour)
                .expect("transports");
            let mut control = swarm.behaviour().streams.new_control();
            let peer = self::key(to.mesh.me().0).public().to_peer_id();
            let address: libp2p::Multiaddr = to.mesh.listening()[0].parse().expect("an address");
            let dial = libp2p::swarm::dial_opts::DialOpts::peer_id(peer).addresses(vec![address]).build();
            swarm.dial(dial).expect("begun");
            // A peer that accepts no gossip stream is treated as not supporting gossip, and its messages are dropped.
            let protocol = libp2p::StreamProtocol::new(crate::gate::GOSSIP_PROTOCOL);
            let mut incoming = control.accept(protocol.clone()).expect("registered once");
            let swarm = tokio::spawn(async move {
                let mut unread = Vec::new();
                loop {
                    tokio::select! {
                        _ = swarm.select_next_some() => {}
                        Some(stream) = incoming.next() => unread.push(stream),
                    }
                }
            });
            let stream = within(control.open_stream(peer, protocol)).await.expect("a member's stream");
            Self { key, stream, swarm }
        }

        /// Sends a message of gossipsub. See its `rpc.proto`: from 1, data 2, seqno 3, topic 4, signature 5, key 6.
        pub async fn send_raw(&mut self, from: PeerId, data: &[u8], sequence: u64, signed: Option<&[u8]>) {
            let message = |data: &[u8]| {
                let mut out = Vec::new();
                field(&mut out, 1, &from.to_bytes());
                field(&mut out, 2, data);
                field(&mut out, 3, &sequence.to_be_bytes());
                field(&mut out, 4, Topic::Registrations.name().as_bytes());
                out
            };
            let mut encoded = message(data);
            if let Some(signed) = signed {
                let bytes = [b"libp2p-pubsub:".as_slice(), &message(signed)].concat();
                field(&mut encoded, 5, &self.key.sign(&bytes).expect("ed25519"));
                field(&mut encoded, 6, &self.key.public().encode_protobuf());
            }
            let mut rpc = Vec::new();
            field(&mut rpc, 2, &encoded);
            let mut frame = Vec::new();
            varint(&mut frame, rpc.len());
            frame.extend(rpc);
            self.stream.write_all(&frame).await.expect("sent");
            self.stream.flush().await.expect("sent");
        }
    }

    fn field(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
        out.push(number << 3 | 2);
        varint(out, bytes.len());
        out.extend(bytes);
    }

    fn varint(out: &mut Vec<u8>, mut value: usize) {
        while value >= 0x80 {
            out.push((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        out.push(value as u8);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_gossip_is_not_forwarded_and_lowers_the_senders_score() {
    let mut nodes = vec![start(2, QUIC).await, start(3, QUIC).await];
    let mut everyone = roster(&nodes);
    let liar = RosterEntry { member: MemberId(1), region: region(1), addresses: Vec::new(), ..everyone[0].clone() };
    everyone.push(RosterEntry { transport_keys: vec![transport_key(1)], ..liar });
    for node in &nodes {
        node.mesh.set_roster(everyone.clone());
    }
    publish_until_received(&mut nodes, 0, 1, b"warm").await;
    let mut liar = liar::Liar::connect(1, &nodes[0]).await;
    let score = |nodes: &[Node]| nodes[0].mesh.peers().iter().find(|p| p.member == MemberId(1)).map(|p| p.score);
    let (own, other) = (liar.key.public().to_peer_id(), liar::key(3).public().to_peer_id());

    // An honest message passes, which shows that the forgeries below are not rejected for their encoding.
    liar.send_raw(own, b"honest", 1, Some(b"honest")).await;
    let passed = async {
        loop {
            let (author, _, payload) = nodes[1].gossip.recv().await.expect("the node runs");
            if payload == "honest" {
                return author;
            }
        }
    };
    assert_eq!(within(passed).await, MemberId(1));
    let before = score(&nodes).expect("a member");

    liar.send_raw(other, b"lie: another's name, own signature", 2, Some(b"lie: another's name, own signature")).await;
    liar.send_raw(other, b"lie: another's name, no signature", 3, None).await;
    liar.send_raw(own, b"lie: changed on the way", 4, Some(b"as it was signed")).await;
    timing::until!(score(&nodes) < Some(before - 5.0), "its score falls");
    assert!(nodes[1].mesh.is_connected(MemberId(2)));
    publish(&nodes[0], b"marker").await;
    for node in &mut nodes[1..] {
        within(async {
            loop {
                let (_, _, payload) = node.gossip.recv().await.expect("the node runs");
                assert!(!payload.starts_with(b"lie"), "{payload:?} was forwarded");
                if payload == "marker" {
                    return;
                }
            }
        })
        .await;
    }
    while let Ok((_, _, payload)) = nodes[0].gossip.try_recv() {
        assert!(!payload.starts_with(b"lie"), "{payload:?} was delivered");
    }
}

/// Ten nodes, so that each has peers outside its gossip mesh, to which it announces the ids of recent messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_pair_still_exchanges_gossip_after_120_messages_a_second() {
    let mut nodes = ring(10, TCP).await;
    let publish = |nodes: &[Node], payload: &'static [u8]| {
        for node in nodes {
            // An overloaded machine may fill the queue.
            let _ = node.mesh.publish(Topic::Registrations, Bytes::from_static(payload));
        }
    };
    let mut tick = tokio::time::interval(Duration::from_secs(1) / 12);
    for _ in 0..12 * 9 {
        tick.tick().await;
        publish(&nodes, b"load");
    }
    // Receivers do not forward this payload, so it arrives only from its author directly.
    let mut pairs = BTreeSet::new();
    let mut tick = tokio::time::interval(Duration::from_millis(250));
    let all = tokio::time::timeout(TIMEOUT, async {
        while pairs.len() < 10 * 9 {
            publish(&nodes, b"?direct");
            tick.tick().await;
            for node in &mut nodes {
                while let Ok((author, _, payload)) = node.gossip.try_recv() {
                    pairs.extend((payload == "?direct").then_some((author, node.mesh.me())));
                }
            }
        }
    });
    assert!(all.await.is_ok(), "gossip works in only {} of 90 directions", pairs.len());
}
