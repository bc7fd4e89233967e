//! Relay tests. Members 1 and 2 have no address for each other; all others are reachable.

use super::*;

/// Starts a member for each element of `(relay, use_relays)`.
pub(super) async fn apart(listen: &str, members: &[(bool, bool)]) -> Vec<Node> {
    let mut nodes = Vec::new();
    for (&(relay, use_relays), member) in members.iter().zip(1..) {
        let settings = MeshSettings { relay, use_relays, ..settings(&[listen]) };
        nodes.push(try_start_with(member, settings, Federation { id: [1; 32], epoch: 1 }).await.expect("starts"));
    }
    let everyone = roster(&nodes);
    for (at, node) in nodes.iter().enumerate() {
        let mut roster = everyone.clone();
        if at < 2 {
            roster[1 - at].addresses.clear();
        }
        node.mesh.set_roster(roster);
    }
    nodes
}

/// The relay of the connection from `node` to `member`; `None` without a connection.
fn route(node: &Node, member: u64) -> Option<Option<MemberId>> {
    let peer = node.mesh.peers().into_iter().find(|peer| peer.member == MemberId(member) && peer.connected)?;
    Some(peer.relay)
}

pub(super) async fn routed(nodes: &[Node], relay: Option<MemberId>) {
    timing::until!(
        route(&nodes[0], 2) == Some(relay) && route(&nodes[1], 1) == Some(relay),
        "both ends report the route"
    );
    assert_eq!(ask(&nodes[0], 2, StreamClass::RaftControl, b"who").await, Ok(Bytes::from("m1")));
    assert_eq!(ask(&nodes[1], 1, StreamClass::Negotiation, b"who").await, Ok(Bytes::from("m2")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_relay_takes_over_and_a_direct_connection_replaces_both() {
    // Member 3 does not relay.
    let nodes = apart(TCP, &[(true, true), (true, true), (false, false), (true, true), (true, true)]).await;
    let (four, five) = (Some(MemberId(4)), Some(MemberId(5)));
    timing::until!([Some(four), Some(five)].contains(&route(&nodes[0], 2)), "relayed");
    let (first, second) = if route(&nodes[0], 2) == Some(four) { (3, five) } else { (4, four) };
    nodes[first].mesh.stop().await;
    routed(&nodes, second).await;
    assert_eq!(nodes[0].mesh.listening().len(), 1, "a reservation is not announced as an address");

    nodes[1].mesh.set_roster(roster(&nodes));
    routed(&nodes, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_serves_only_its_members() {
    let nodes = apart(QUIC, &[(true, true); 3]).await;
    routed(&nodes, Some(MemberId(3))).await;
    nodes[2].mesh.set_roster(roster(&nodes[1..]));
    timing::until!(route(&nodes[1], 1).is_none(), "the circuit ends");
    // Members 1 and 2 still regard everyone as a member. Member 1 has no address to dial, so its failures are relayed
    // dials, and so are those of member 2.
    let failed = nodes[1].mesh.stats().dials_failed;
    timing::until!(nodes[1].mesh.stats().dials_failed >= failed + 3, "further attempts fail");
    assert_eq!((route(&nodes[0], 2), route(&nodes[1], 1)), (None, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_uses_no_relays_is_not_reached_through_one() {
    let nodes = apart(QUIC, &[(true, true), (true, false), (true, true)]).await;
    timing::until!(nodes[0].mesh.stats().dials_failed >= 4, "relayed dials fail");
    assert_eq!((route(&nodes[0], 2), route(&nodes[1], 1)), (None, None));
}
