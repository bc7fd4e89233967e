//! Pings with a peer that uses libp2p's own behaviour, and with ones that never respond.

use super::*;
use libp2p::ping;
use libp2p::swarm::NetworkBehaviour;

const PEER: MemberId = MemberId(2);

/// Admits member 2 at `node`, and dials the node as that member with only `behaviour`.
fn dial<B: NetworkBehaviour>(node: &Node, behaviour: B) -> libp2p::Swarm<B> {
    dial_at(node, behaviour, node.mesh.listening()[0].parse().unwrap())
}

fn dial_at<B: NetworkBehaviour>(node: &Node, behaviour: B, address: libp2p::Multiaddr) -> libp2p::Swarm<B> {
    node.mesh.set_roster(vec![entry(1, node), RosterEntry { addresses: Vec::new(), ..entry(2, node) }]);
    let mut swarm =
        transport::swarm_of(behaviour::keypair(&seed(2)).unwrap(), TIMEOUT, transport::Sockets::new(None), |_| {
            behaviour
        })
        .unwrap();
    swarm.dial(address).unwrap();
    swarm
}

#[tokio::test]
async fn both_sides_measure_if_the_peer_uses_the_behaviour_of_libp2p() {
    for listen in [QUIC, TCP] {
        let node = start(1, listen).await;
        let mut peer = dial(&node, ping::Behaviour::new(ping::Config::new().with_interval(Duration::from_millis(20))));
        let mut responses = 0;
        while responses < 3 || node.mesh.rtt(PEER).is_none() {
            match within(peer.select_next_some()).await {
                SwarmEvent::Behaviour(event) => responses += event.result.map(|_| 1).unwrap(),
                SwarmEvent::ConnectionClosed { cause, .. } => panic!("closed over {listen}: {cause:?}"),
                _ => {}
            }
        }
    }
}

#[tokio::test]
async fn a_connection_lives_while_any_byte_arrives_and_is_closed_once_none_does() {
    use futures::AsyncWriteExt as _;

    let settings = MeshSettings { idle_timeout: Duration::from_millis(100), ..settings(&[TCP]) };
    let node = try_start_with(1, settings, Federation { id: [1; 32], epoch: 1 }).await.unwrap();
    let mut events = node.mesh.events();
    let streams = libp2p_stream::Behaviour::new();
    let mut control = streams.new_control();
    let mut pings = control.accept(ping::PROTOCOL_NAME).unwrap();

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = addresses::tcp([127, 0, 0, 1].into(), listener.local_addr().unwrap().port());
    let mut peer = dial_at(&node, streams, address);
    let target = addresses::target(&node.mesh.listening()[0].parse().unwrap()).unwrap();
    let mut sockets = (listener.accept().await.unwrap().0, tokio::net::TcpStream::connect(target).await.unwrap());

    // The peer reads none of the node's pings, for three times as long as a silent connection would last.
    let busy = async {
        assert_eq!(events.recv().await, Ok(PeerEvent::Connected(PEER)));
        let me = behaviour::keypair(&seed(1)).unwrap().public().to_peer_id();
        let mut stream = control.open_stream(me, ping::PROTOCOL_NAME).await.unwrap();

        let mut unread = Vec::new();
        while unread.len() < 6 {
            stream.write_all(&[0]).await.unwrap();
            stream.flush().await.unwrap();
            tokio::select! {
                Some(ping) = pings.next() => unread.push(ping),
                () = tokio::time::sleep(Duration::from_millis(10)) => {}
            }
        }
        (stream, unread)
    };
    let drive = async {
        loop {
            peer.select_next_some().await;
        }
    };
    let _open = tokio::select! {
        open = within(busy) => open,
        never = drive => never,
        ended = tokio::io::copy_bidirectional(&mut sockets.0, &mut sockets.1) => panic!("closed: {ended:?}"),
    };
    assert!(events.try_recv().is_err() && node.mesh.rtt(PEER).is_none());

    // The sockets stay open, but nothing is forwarded any more, as on a link that is cut.
    assert_eq!(within(events.recv()).await, Ok(PeerEvent::Disconnected(PEER)));
}
