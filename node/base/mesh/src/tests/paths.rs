//! Tests of the ways to a member, of what happens to streams when one changes, and of their diagnosis.

use super::relays::{apart, routed};
use super::*;
use node_api::paths::{PathDirection, PathTransport};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const FEDERATION: Federation = Federation { id: [1; 32], epoch: 1 };
const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);

/// Member 1 can only dial out: member 2 has no address for it.
async fn one_dials_out(listen: &[&str]) -> [Node; 2] {
    let nodes = [start_at(1, listen, FEDERATION).await, start_at(2, listen, FEDERATION).await];
    let roster = vec![RosterEntry { addresses: Vec::new(), ..entry(1, &nodes[0]) }, entry(2, &nodes[1])];
    nodes[1].mesh.set_roster(roster.clone());
    nodes[0].mesh.set_roster(roster);

    ask(&nodes[0], 2, StreamClass::Logs, b"who").await.unwrap();
    ask(&nodes[1], 1, StreamClass::Logs, b"who").await.unwrap();
    nodes
}

async fn echoes(mut stream: BulkStream) {
    let data: Vec<u8> = (0..1_000_000_u32).map(|number| number as u8).collect();
    stream.write_all(&data).await.unwrap();
    stream.shutdown().await.unwrap();

    let mut back = Vec::new();
    within(stream.read_to_end(&mut back)).await.unwrap();
    assert!(back == [b"h:", &data[..]].concat());
}

async fn open_transfer(node: &Node, to: MemberId, direct: bool) -> BulkStream {
    within(node.mesh.open_transfer(to, Bytes::from_static(b"h:"), direct)).await.unwrap()
}

fn serve_echo(node: &Node) {
    node.mesh.serve_tunnels(|_, tunnel| {
        Box::pin(async move {
            let (mut reader, mut writer) = tokio::io::split(tunnel);
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
        })
    });
}

async fn exchange(tunnel: &mut Tunnel) -> std::io::Result<u8> {
    tunnel.write_u8(7).await?;
    tunnel.flush().await?;
    within(tunnel.read_u8()).await
}

fn control(node: &Node) -> Option<PathTransport> {
    node.mesh.paths().peers.remove(0).control.map(|path| path.transport)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_be_dialled_calls_back() {
    let [one, two] = one_dials_out(&[QUIC, TCP]).await;

    for (node, to, direction) in [(&two, ONE, PathDirection::Inbound), (&one, TWO, PathDirection::Outbound)] {
        let stream = open_transfer(node, to, true).await;
        assert!(stream.is_direct());
        echoes(stream).await;

        let bulk = node.mesh.paths().peers.remove(0).bulk.unwrap();
        assert_eq!((bulk.transport, bulk.direction), (PathTransport::Tcp, direction));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relayed_transfer_stays_out_of_the_control_connection() {
    for (listen, is_wanted) in [(TCP, true), (TCP, false), (QUIC, true)] {
        let nodes = apart(listen, &[(true, true); 3]).await;
        routed(&nodes, Some(MemberId(3))).await;
        let link = nodes[0].mesh.core.link(TWO).unwrap();
        let received = || link.received_bytes.load(std::sync::atomic::Ordering::Relaxed);

        let before = received();
        let stream = open_transfer(&nodes[0], TWO, is_wanted).await;
        assert_eq!(stream.is_direct(), is_wanted && listen == TCP, "{listen}");
        echoes(stream).await;
        assert!(received() - before < 500_000, "{listen}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tunnel_ends_with_an_error_when_the_direct_path_returns_and_the_next_one_works() {
    let nodes = apart(TCP, &[(true, true); 3]).await;
    serve_echo(&nodes[1]);
    routed(&nodes, Some(MemberId(3))).await;
    let mut tunnel = within(nodes[0].mesh.open_tunnel(TWO)).await.unwrap();
    assert_eq!(exchange(&mut tunnel).await.unwrap(), 7);

    nodes[1].mesh.set_roster(roster(&nodes));
    assert!(within(tunnel.read_u8()).await.is_err());

    routed(&nodes, None).await;
    let mut next = within(nodes[0].mesh.open_tunnel(TWO)).await.unwrap();
    assert_eq!(exchange(&mut next).await.unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switch_of_transport_ends_shared_tunnels_and_keeps_direct_ones() {
    let [one, two] = one_dials_out(&[QUIC, TCP]).await;
    serve_echo(&two);
    let peer = one.mesh.core.link(TWO).unwrap().peer;
    let mut direct = within(one.mesh.open_direct_tunnel(TWO)).await.unwrap();

    for _ in 0..2 {
        let mut shared = within(one.mesh.open_tunnel(TWO)).await.unwrap();
        assert_eq!(exchange(&mut shared).await.unwrap(), 7);

        let to_quic = control(&one) != Some(PathTransport::Quic);
        one.mesh.core.commands.send(core::Command::Switch { peer, to_quic }).ok().unwrap();
        assert!(within(shared.read_u8()).await.is_err());

        let wanted = Some(if to_quic { PathTransport::Quic } else { PathTransport::Tcp });
        timing::until!(control(&one) == wanted && control(&two) == wanted, "both ends have switched");
        assert_eq!(exchange(&mut direct).await.unwrap(), 7);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_measures_each_path_and_names_the_one_that_fails() {
    let [one, _two] = one_dials_out(&[QUIC, TCP]).await;
    let tested = within(one.mesh.test_paths(TWO)).await.unwrap();

    let [quic, outbound, inbound] = &tested.paths[..] else { panic!("{tested:?}") };
    assert!(quic.failure.is_none() && quic.loss.is_some() && quic.rtt_ms.is_some(), "{quic:?}");
    assert!(outbound.carries_bulk && outbound.congestion_control.is_some() && outbound.loss.is_some(), "{outbound:?}");
    assert!(outbound.send_bytes_per_second > Some(0) && outbound.receive_bytes_per_second > Some(0), "{outbound:?}");
    assert_eq!(inbound.failure.as_deref(), Some("no TCP address is announced"));
    assert_eq!(tested.paths.iter().filter(|path| path.carries_control).count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_dial_back_at_the_address_that_they_see() {
    let [one, _two] = one_dials_out(&[QUIC, TCP]).await;
    let mut events = one.mesh.events();

    let view = within(one.mesh.check_reachability()).await;
    let mut listening = one.mesh.listening();
    listening.sort();
    assert_eq!((view.checked_by, view.observed_addresses), (vec!["region-2".into()], vec!["127.0.0.1".into()]));
    assert_eq!((view.reachable_addresses, view.udp, view.tcp), (listening, true, true));
    assert!(events.try_recv().is_err(), "the control connection is left alone");
}

#[tokio::test]
async fn a_failed_join_names_each_address_and_its_cause() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let other = start(3, TCP).await;
    other.mesh.set_roster(vec![entry(3, &other)]);

    let addresses = [format!("/ip4/127.0.0.1/tcp/{closed}"), other.mesh.listening().remove(0)];
    let error = crate::ask(&seed(1), &transport_key(2), &addresses[..1], Bytes::new(), TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains(&format!("127.0.0.1:{closed} over TCP: connection refused")), "{error}");
    let error = crate::ask(&seed(1), &transport_key(2), &addresses[1..], Bytes::new(), TIMEOUT).await.unwrap_err();
    assert!(error.to_string().contains("another node responds there"), "{error}");
}
