//! Pings with a peer that uses libp2p's own behaviour, as releases before 0.3.0 do, and with one that never responds.

use super::*;
use libp2p::ping;
use libp2p::swarm::NetworkBehaviour;

const PEER: MemberId = MemberId(2);

/// Admits member 2 at `node`, and dials the node as that member with only `behaviour`.
fn dial<B: NetworkBehaviour>(node: &Node, behaviour: B) -> libp2p::Swarm<B> {
    node.mesh.set_roster(vec![entry(1, node), RosterEntry { addresses: Vec::new(), ..entry(2, node) }]);
    let mut swarm = behaviour::swarm_of(behaviour::keypair(&seed(2)).unwrap(), TIMEOUT, None, |_| behaviour).unwrap();
    swarm.dial(node.mesh.listening()[0].parse::<libp2p::Multiaddr>().unwrap()).unwrap();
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
async fn a_tcp_connection_is_closed_if_its_pings_get_no_response() {
    let settings = MeshSettings { idle_timeout: Duration::from_millis(100), ..settings(&[TCP]) };
    let node = try_start_with(1, settings, Federation { id: [1; 32], epoch: 1 }).await.unwrap();
    let streams = libp2p_stream::Behaviour::new();
    let mut incoming = streams.new_control().accept(ping::PROTOCOL_NAME).unwrap();
    let (mut peer, mut unread) = (dial(&node, streams), Vec::new());
    // The open streams keep the connection from being closed as idle.
    within(async {
        loop {
            tokio::select! {
                biased;
                Some(stream) = incoming.next() => unread.push(stream),
                event = peer.select_next_some() => if matches!(event, SwarmEvent::ConnectionClosed { .. }) { break },
            }
        }
    })
    .await;
    assert_eq!((unread.len(), node.mesh.rtt(PEER)), (2, None));
}
