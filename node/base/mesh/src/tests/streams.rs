//! Tests of requests, frames, bulk streams, limits and reconnection.

use super::*;
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use std::time::Instant;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_answered_over_quic_and_over_tcp() {
    for listen in [QUIC, TCP] {
        let nodes = ring(2, listen).await;
        assert_eq!(ask(&nodes[0], 2, StreamClass::Registry, b"who").await, Ok(Bytes::from("m1")));
        assert_eq!(ask(&nodes[1], 1, StreamClass::RaftControl, b"who").await, Ok(Bytes::from("m2")));
        let failed = ask(&nodes[0], 2, StreamClass::Registry, b"fail").await;
        assert_eq!(failed, Err(MeshError::Remote { member: MemberId(2), message: "as asked".into() }));
        let many = (0..1_000u32).map(|n| {
            let frame = Bytes::copy_from_slice(&n.to_be_bytes());
            nodes[0].mesh.request(MemberId(2), StreamClass::Negotiation, frame, TIMEOUT)
        });
        for (n, response) in within(futures::future::join_all(many)).await.into_iter().enumerate() {
            assert_eq!(response.expect("answered"), (n as u32).to_be_bytes()[..], "each response matches its request");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_keep_their_order_and_their_trace() {
    let mut nodes = ring(2, QUIC).await;
    ask(&nodes[0], 2, StreamClass::RunEvents, b"warm").await.expect("answered");
    for n in 0..2_000u32 {
        let frame = Bytes::copy_from_slice(&n.to_be_bytes());
        nodes[0].mesh.send(MemberId(2), StreamClass::RunEvents, frame).expect("the queue has space");
    }
    for n in 0..2_000u32 {
        let (from, class, frame) = within(nodes[1].frames.recv()).await.expect("delivered");
        assert_eq!((from, class, &frame[..]), (MemberId(1), StreamClass::RunEvents, &n.to_be_bytes()[..]));
    }
    let trace = TraceId([5; 16]);
    let seen = trace.scope(ask(&nodes[0], 2, StreamClass::RunEvents, b"trace")).await;
    assert_eq!(seen, Ok(Bytes::from(trace.to_string())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_sends_to_itself_without_the_network() {
    let mut node = start(1, QUIC).await;
    node.mesh.send(MemberId(1), StreamClass::Negotiation, Bytes::from_static(b"note")).expect("the queue has space");
    let (from, _, frame) = within(node.frames.recv()).await.expect("delivered");
    assert_eq!((from, &frame[..]), (MemberId(1), &b"note"[..]));
    assert_eq!(ask(&node, 1, StreamClass::Registry, b"who").await, Ok(Bytes::from("m1")));
    assert_eq!(node.mesh.rtt(MemberId(1)), Some(Duration::ZERO));
    let mut bulk = node.mesh.open_bulk(MemberId(1), Bytes::from_static(b"h:")).await.expect("served");
    bulk.write_all(b"abc").await.expect("read");
    bulk.shutdown().await.expect("read");
    let mut back = Vec::new();
    within(bulk.read_to_end(&mut back)).await.expect("written");
    assert_eq!(back, b"h:abc");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bulk_moves_megabytes_and_is_bounded_per_peer() {
    for listen in [QUIC, TCP] {
        let nodes = ring(2, listen).await;
        let content: Vec<u8> = (0..6u32 << 20).map(|n| (n % 251) as u8).collect();
        let mut bulk = nodes[0].mesh.open_bulk(MemberId(2), Bytes::from_static(b"head")).await.expect("served");
        bulk.write_all(&content).await.expect("read");
        bulk.shutdown().await.expect("read");
        let mut back = Vec::new();
        within(bulk.read_to_end(&mut back)).await.expect("written");
        assert!(back.starts_with(b"head") && back[4..] == content, "all of it came back");
        let mut held = Vec::new();
        let refused = loop {
            match nodes[0].mesh.open_bulk(MemberId(2), Bytes::from_static(b"hold")).await {
                Ok(stream) => held.push(stream),
                Err(error) => break error,
            }
        };
        assert_eq!(refused, MeshError::Busy { member: MemberId(2), class: StreamClass::Bulk });
        assert_eq!(held.len(), StreamClass::Bulk.limits().serving_max);
        // Open bulk streams do not delay a request.
        ask(&nodes[0], 2, StreamClass::RaftControl, b"beat").await.expect("answered");
        nodes[1].release.notify_waiters();
    }
}

/// With a heartbeat every 160 ms, a voter starts an election after 480 ms of silence; both times grow with the round
/// trip. A heartbeat may therefore be late by the difference, which is the target of the recorded timings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_are_answered_during_active_and_stalled_bulk_transfers() {
    const MIB: usize = 1 << 20;
    for listen in [QUIC, TCP] {
        let nodes = ring(2, listen).await;
        let beat = async || {
            let began = Instant::now();
            ask(&nodes[0], 2, StreamClass::RaftControl, b"beat").await.expect("answered");
            began.elapsed()
        };
        let mut idle = Vec::new();
        for _ in 0..100 {
            idle.push(beat().await);
        }
        idle.sort_unstable();
        let late = Duration::from_millis(480 - 160).max(4 * idle[98]);

        let mut unread = Vec::new();
        for _ in 0..2 {
            let mut bulk = nodes[0].mesh.open_bulk(MemberId(2), Bytes::from_static(b"hold")).await.expect("served");
            unread.push(tokio::spawn(async move { bulk.write_all(&vec![1; 32 * MIB]).await }));
        }
        let mut moving = Vec::new();
        for n in 0..5 {
            let (from, to) = if n % 2 == 0 { (0, 2) } else { (1, 1) };
            let mut bulk = nodes[from].mesh.open_bulk(MemberId(to), Bytes::from_static(b"h:")).await.expect("served");
            moving.push(tokio::spawn(async move {
                bulk.write_all(&vec![n as u8; 4 * MIB]).await.expect("read");
                bulk.shutdown().await.expect("read");
                let mut back = Vec::new();
                bulk.read_to_end(&mut back).await.expect("written");
                back.len()
            }));
        }
        let mut beats = Vec::new();
        while moving.iter().any(|artifact| !artifact.is_finished()) {
            beats.push(beat().await);
        }
        for artifact in moving {
            assert_eq!(within(artifact).await.expect("no panic"), 4 * MIB + 2);
        }

        // The unread transfers never continue, so a heartbeat that queued behind them would hang.
        for _ in 0..10 {
            beats.push(beat().await);
        }
        assert!(unread.iter().all(|stream| !stream.is_finished()), "unread transfers are stalled by backpressure");

        // One heartbeat may be later than the others, but not late enough to elect another leader.
        beats.sort_unstable_by(|one, other| other.cmp(one));
        timing::record(&format!("mesh: slowest heartbeat during bulk transfers on {listen}"), beats[0], 3 * late);
        timing::record(&format!("mesh: second slowest heartbeat during bulk transfers on {listen}"), beats[1], late);
        nodes[1].release.notify_waiters();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_queues_and_oversized_frames_fail_immediately() {
    let mut nodes = ring(2, QUIC).await;
    let class = StreamClass::Logs;
    let limits = class.limits();

    // A response shows that both sides have kept the connection.
    ask(&nodes[0], 2, class, b"warm").await.expect("answered");

    let large = Bytes::from(vec![0; limits.frame_bytes_max + 1]);
    let refused = nodes[0].mesh.send(MemberId(2), class, large);
    assert!(matches!(refused, Err(MeshError::TooLarge { .. })), "{refused:?}");
    let to_unknown = nodes[0].mesh.send(MemberId(9), class, Bytes::new());
    assert_eq!(to_unknown, Err(MeshError::Unknown { member: MemberId(9) }));

    // The peer serves as many as it may; the next one is Busy.
    let mut hanging = Vec::new();
    for _ in 0..limits.serving_max {
        let mesh = nodes[0].mesh.clone();
        hanging.push(tokio::spawn(async move {
            mesh.request(MemberId(2), class, Bytes::from_static(b"hang"), TIMEOUT).await
        }));
    }
    for _ in 0..limits.serving_max {
        within(nodes[1].frames.recv()).await.expect("they hang");
    }
    let one_more = within(nodes[0].mesh.request(MemberId(2), class, Bytes::new(), TIMEOUT)).await;
    assert_eq!(one_more, Err(MeshError::Busy { member: MemberId(2), class }));
    nodes[1].release.notify_waiters();
    for hung in hanging {
        within(hung).await.expect("no panic").expect("answered after all");
    }

    // The local queue fills up if the writer cannot keep up.
    let frame = Bytes::from(vec![0; limits.frame_bytes_max]);
    let full = (0..100_000).find_map(|_| nodes[0].mesh.send(MemberId(2), class, frame.clone()).err());
    assert_eq!(full, Some(MeshError::Busy { member: MemberId(2), class }));
    assert!(nodes[0].mesh.stats().classes[class.index()].busy >= 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_ends_with_its_deadline() {
    let mut nodes = ring(2, QUIC).await;
    ask(&nodes[0], 2, StreamClass::Registry, b"warm").await.expect("answered");
    let short = Duration::from_millis(30);
    let late = nodes[0].mesh.request(MemberId(2), StreamClass::Registry, Bytes::from_static(b"hang"), short).await;
    assert!(matches!(late, Err(MeshError::Deadline { deadline_ms: 30, .. })), "{late:?}");
    within(nodes[1].frames.recv()).await.expect("it was served");
    ask(&nodes[0], 2, StreamClass::Registry, b"next").await.expect("the stream still works");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarts_is_found_again() {
    for listen in [QUIC, TCP] {
        let mut nodes = ring(2, listen).await;
        ask(&nodes[0], 2, StreamClass::Registry, b"before").await.expect("answered");
        let mut events = nodes[0].mesh.events();
        let second = nodes.pop().expect("two of them");
        let everyone = vec![entry(1, &nodes[0]), entry(2, &second)];
        let at = second.mesh.listening();
        within(second.mesh.stop()).await;
        assert_eq!(within(events.recv()).await, Ok(PeerEvent::Disconnected(MemberId(2))));
        let refused = nodes[0].mesh.send(MemberId(2), StreamClass::Registry, Bytes::new());
        assert_eq!(refused, Err(MeshError::Unreachable { member: MemberId(2) }));
        let again = start_at(2, &[at[0].as_str()], Federation { id: [1; 32], epoch: 1 }).await;
        again.mesh.set_roster(everyone);
        assert_eq!(within(events.recv()).await, Ok(PeerEvent::Connected(MemberId(2))));
        assert_eq!(ask(&nodes[0], 2, StreamClass::Registry, b"who").await, Ok(Bytes::from("m1")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn round_trips_are_measured() {
    let nodes = ring(3, QUIC).await;
    for node in &nodes {
        timing::until!(node.mesh.peers().iter().all(|peer| peer.rtt_ms.is_some()), "round trips to all");
        for peer in node.mesh.peers() {
            assert!(peer.connected && peer.rtt_ms >= Some(0.0) && peer.rtt_p99_ms >= Some(0.0), "{peer:?}");
            assert!(peer.address.is_some() && peer.last_seen_ms.is_some(), "{peer:?}");

            let rtt = Duration::from_secs_f64(peer.rtt_ms.expect("measured") / 1000.0);
            timing::record("mesh: a measured round trip on loopback", rtt, Duration::from_secs(1));
        }
    }
    timing::until!(nodes[0].mesh.peers().iter().all(|peer| peer.agent.is_some()), "the peer's release");
}

/// Opens a raw stream of a class, bypassing the lane.
async fn raw(node: &Node, to: &Node, class: StreamClass) -> Result<libp2p::Stream, MeshError> {
    let link = node.mesh.core.link(to.mesh.me()).expect("in the roster");
    within(lane::open_stream(&node.mesh.core, link.member, link.peer, class, &[])).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_and_truncated_frames_close_the_stream_and_cost_score() {
    let nodes = ring(2, QUIC).await;
    let oversized = u32::MAX.to_be_bytes().to_vec();
    let mut truncated = 100u32.to_be_bytes().to_vec();
    truncated.extend_from_slice(b"not a hundred bytes");
    let mut unknown = 29u32.to_be_bytes().to_vec();
    unknown.extend_from_slice(&[99; 29]);
    for (count, bytes) in [oversized, truncated, unknown].into_iter().enumerate() {
        let counted = || nodes[1].mesh.stats().bad_frames > count as u64;
        let mut rest = Vec::new();
        // A new stream replaces the previous one of its class, so the node's own lane may replace this one before it is
        // read. Retry in that case.
        within(async {
            while !counted() {
                if let Ok(mut stream) = raw(&nodes[0], &nodes[1], StreamClass::Logs).await
                    && stream.write_all(&bytes).await.is_ok()
                {
                    let _ = futures::AsyncWriteExt::close(&mut stream).await;
                    let _ = stream.read_to_end(&mut rest).await;
                }
                tokio::time::timeout(Duration::from_millis(200), async {
                    let mut tick = tokio::time::interval(Duration::from_millis(5));
                    while !counted() {
                        tick.tick().await;
                    }
                })
                .await
                .ok();
            }
        })
        .await;
        assert!(rest.is_empty(), "the stream is closed without a response");
        timing::until!(nodes[1].mesh.peers()[0].score < -9.0 * (count as f64 + 1.0), "the score falls");
    }
    let mut events = nodes[1].mesh.events();
    assert!(nodes[1].mesh.is_connected(MemberId(1)), "three bad frames do not disconnect the peer");
    let link = nodes[0].mesh.core.link(MemberId(2)).expect("in the roster");
    for _ in 0..100 {
        if events.try_recv() == Ok(PeerEvent::Disconnected(MemberId(1))) {
            return;
        }
        let opening = lane::open_stream(&nodes[0].mesh.core, link.member, link.peer, StreamClass::Logs, &[]);
        if let Ok(mut stream) = within(opening).await {
            let _ = stream.write_all(&u32::MAX.to_be_bytes()).await;
            let _ = within(stream.read_to_end(&mut Vec::new())).await;
        }
    }
    panic!("a hundred bad frames must disconnect the peer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_that_cannot_be_used_are_named() {
    let settings = |listen: &str| MeshSettings { listen: vec![listen.to_owned()], ..MeshSettings::default() };
    let start = |listen: &str| {
        let config = MeshConfig {
            me: MemberId(1),
            federation: Federation { id: [1; 32], epoch: 1 },
            settings: settings(listen),
        };
        Mesh::start(&[1; 32], config, Handlers::default())
    };
    let wrong = start("127.0.0.1:1").await.err().expect("refused").to_string();
    assert!(wrong.contains("mesh.listen") && wrong.contains("127.0.0.1:1"), "{wrong}");
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("/ip4/127.0.0.1/tcp/{}", taken.local_addr().expect("bound").port());
    let taken = start(&address).await.err().expect("refused").to_string();
    assert!(taken.contains(&address), "{taken}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: make bench-mesh"]
async fn requests_per_second() {
    for listen in [QUIC, TCP] {
        let nodes = ring(2, listen).await;
        ask(&nodes[0], 2, StreamClass::Negotiation, b"warm").await.expect("answered");
        let (count, width) = (200_000u64, 256);
        let began = Instant::now();
        let mut tasks = Vec::new();
        for _ in 0..width {
            let mesh = nodes[0].mesh.clone();
            tasks.push(tokio::spawn(async move {
                for _ in 0..count / width {
                    let frame = Bytes::from_static(&[1; 300]);
                    mesh.request(MemberId(2), StreamClass::Negotiation, frame, TIMEOUT).await.expect("answered");
                }
            }));
        }
        for task in tasks {
            task.await.expect("no panic");
        }
        let rate = count as f64 / began.elapsed().as_secs_f64();
        let began = Instant::now();
        for _ in 0..2_000 {
            nodes[0]
                .mesh
                .request(MemberId(2), StreamClass::Negotiation, Bytes::new(), TIMEOUT)
                .await
                .expect("answered");
        }
        println!("{listen}: {rate:.0} requests/s at width {width}; one at a time {:?}", began.elapsed() / 2_000);
    }
}

/// Members 1 to `count`, connected to member 2, which alone has an address.
///
/// In a [`ring`], both ends dial if a handshake is slow. One connection then replaces the other, and a stream that is
/// opened at that moment falls back to the mesh's connection.
async fn star(count: u64, listen: &str) -> Vec<Node> {
    let hub = MemberId(2);
    let mut nodes = Vec::new();
    for member in 1..=count {
        nodes.push(start(member, listen).await);
    }

    let mut everyone = roster(&nodes);
    for entry in everyone.iter_mut().filter(|entry| entry.member != hub) {
        entry.addresses.clear();
    }
    for node in &nodes {
        node.mesh.set_roster(everyone.clone());
    }

    for node in &nodes {
        within(node.mesh.connected(hub)).await.expect("in the roster");
        within(nodes[1].mesh.connected(node.mesh.me())).await.expect("in the roster");
    }
    nodes
}

#[tokio::test]
async fn parallel_streams_are_direct_if_the_member_has_a_tcp_address() {
    for (listen, is_wanted) in [(TCP, true), (TCP, false), (QUIC, true)] {
        let nodes = star(2, listen).await;
        let opening = nodes[0].mesh.open_parallel(MemberId(2), Bytes::from_static(b"h:"), is_wanted);
        let mut bulk = within(opening).await.expect("served");
        assert_eq!(bulk.is_direct(), is_wanted && listen == TCP, "{listen}");
        bulk.write_all(b"abc").await.expect("read");
        bulk.shutdown().await.expect("read");
        let mut back = Vec::new();
        within(bulk.read_to_end(&mut back)).await.expect("written");
        assert_eq!(back, b"h:abc");
    }
}

#[tokio::test]
async fn a_direct_connection_needs_the_token_of_its_member() {
    let nodes = star(3, TCP).await;
    let header = Bytes::from_static(b"h:");
    assert!(within(nodes[0].mesh.open_parallel(MemberId(2), header.clone(), true)).await.expect("served").is_direct());
    let link = |from: usize| nodes[from].mesh.core.link(MemberId(2)).expect("a member");
    // Member 3 presents what member 1 was granted, is refused, and asks for its own.
    let granted = std::mem::take(&mut *link(0).access().lock().await);
    *link(2).access().lock().await = granted;
    let refused = nodes[1].mesh.stats().refused;
    assert!(within(nodes[2].mesh.open_parallel(MemberId(2), header, true)).await.expect("served").is_direct());
    assert_eq!(nodes[1].mesh.stats().refused, refused + 1);
}
