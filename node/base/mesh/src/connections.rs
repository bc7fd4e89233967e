//! Tracks the one active connection to each member, and chooses between duplicates.
//!
//! A killed node does not close its connections, so its peers keep the old one until it times out, while the restarted
//! node dials them again. Protocols with per-peer state, above all gossip, must then see a disconnect and a reconnect,
//! and must not send on the dead connection. Therefore only one connection per peer is active at a time.
//!
//! A direct connection wins over a relayed one, unless the relayed one shows that the peer has lost the direct one.

use libp2p::PeerId;
use libp2p::core::ConnectedPoint;
use libp2p::swarm::ConnectionId;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Two opposite connections within this time are a simultaneous dial. Both ends must keep the same one, though they may
/// see them in different order. After this time, a new connection means that the peer lost the old one.
const SIMULTANEOUS: Duration = Duration::from_millis(1_500);
/// A peer dials through a relay only while it has no connection, and no dial takes this long. So if its relayed
/// connection meets an older direct one, the direct one is dead, as after a one-way cut that only the peer has noticed.
const RELAYED_DIAL_MAX: Duration = Duration::from_secs(12);

/// A peer's active connection.
pub(super) struct ActiveConnection {
    pub id: ConnectionId,
    pub endpoint: ConnectedPoint,
    since: Instant,
}

/// The decision on a new connection.
pub(super) enum ConnectionDecision {
    /// The new connection is active and replaces the given one, if any.
    Counts(Option<ActiveConnection>),
    /// The existing connection stays active.
    Surplus,
}

/// The active connections of all peers.
pub(super) struct Connections {
    me: PeerId,
    active: HashMap<PeerId, ActiveConnection>,
}

impl Connections {
    pub fn new(me: PeerId) -> Self {
        Self { me, active: HashMap::new() }
    }

    /// Whether `peer` has an active connection.
    pub fn is_connected(&self, peer: &PeerId) -> bool {
        self.active.contains_key(peer)
    }

    /// Whether `peer` has an active connection that is not relayed.
    pub fn is_direct(&self, peer: &PeerId) -> bool {
        self.active.get(peer).is_some_and(|active| !active.endpoint.is_relayed())
    }

    /// Whether `connection` is the active connection to `peer`.
    pub fn counts(&self, peer: &PeerId, connection: ConnectionId) -> bool {
        self.of(peer) == Some(connection)
    }

    /// Whether `connection` is the active connection to any peer.
    pub fn is_active(&self, connection: ConnectionId) -> bool {
        self.active.values().any(|active| active.id == connection)
    }

    /// The active connection to `peer`.
    pub fn of(&self, peer: &PeerId) -> Option<ConnectionId> {
        self.active.get(peer).map(|active| active.id)
    }

    /// Decides on a new connection.
    pub fn settle(&mut self, peer: PeerId, id: ConnectionId, endpoint: ConnectedPoint) -> ConnectionDecision {
        let dialled = endpoint.is_dialer();
        if let Some(old) = self.active.get(&peer) {
            let simultaneous = old.endpoint.is_dialer() != dialled && old.since.elapsed() < SIMULTANEOUS;
            let keep_old = match old.endpoint.is_relayed() == endpoint.is_relayed() {
                // Of a simultaneous pair, keep the connection dialled by the smaller peer id.
                true => simultaneous && dialled != (self.me < peer),
                false => endpoint.is_relayed() && (dialled || old.since.elapsed() < RELAYED_DIAL_MAX),
            };
            if keep_old {
                return ConnectionDecision::Surplus;
            }
        }
        ConnectionDecision::Counts(self.active.insert(peer, ActiveConnection { id, endpoint, since: Instant::now() }))
    }

    /// Removes a closed connection and returns whether it was the active one.
    pub fn remove(&mut self, peer: &PeerId, id: ConnectionId) -> bool {
        let counted = self.counts(peer, id);
        if counted {
            self.active.remove(peer);
        }
        counted
    }

    /// Removes a connection that failed to establish.
    pub fn withdraw(&mut self, id: ConnectionId) {
        self.active.retain(|_, active| active.id != id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::Multiaddr;
    use libp2p::core::Endpoint;
    use libp2p::core::transport::PortUse;

    fn endpoint(dialled: bool) -> ConnectedPoint {
        let address = Multiaddr::empty();
        if dialled {
            ConnectedPoint::Dialer { address, role_override: Endpoint::Dialer, port_use: PortUse::New }
        } else {
            ConnectedPoint::Listener { local_addr: address.clone(), send_back_addr: address }
        }
    }

    #[test]
    fn both_ends_of_a_simultaneous_dial_keep_the_same_connection() {
        let (a, b) = (PeerId::random(), PeerId::random());
        let (from_a, from_b) = (ConnectionId::new_unchecked(1), ConnectionId::new_unchecked(2));
        for a_sees_own_first in [true, false] {
            for b_sees_own_first in [true, false] {
                let survivor = |me, peer, own, other, own_first| {
                    let mut connections = Connections::new(me);
                    let order = if own_first { [(own, true), (other, false)] } else { [(other, false), (own, true)] };
                    for (id, dialled) in order {
                        connections.settle(peer, id, endpoint(dialled));
                    }
                    connections.of(&peer)
                };
                let at_a = survivor(a, b, from_a, from_b, a_sees_own_first);
                let at_b = survivor(b, a, from_b, from_a, b_sees_own_first);
                assert!(at_a.is_some());
                assert_eq!(at_a, at_b);
            }
        }
    }

    #[test]
    fn a_relayed_connection_replaces_only_a_direct_one_that_its_dialler_has_lost() {
        let peer = PeerId::random();
        let circuit = Multiaddr::empty().with(libp2p::multiaddr::Protocol::P2pCircuit);
        let inbound = ConnectedPoint::Listener { local_addr: circuit.clone(), send_back_addr: circuit.clone() };
        let outbound =
            ConnectedPoint::Dialer { address: circuit, role_override: Endpoint::Dialer, port_use: PortUse::New };

        let replaces = |relayed: &ConnectedPoint, age: Duration| {
            let mut connections = Connections::new(PeerId::random());
            connections.settle(peer, ConnectionId::new_unchecked(1), endpoint(true));
            connections.active.get_mut(&peer).unwrap().since -= age;
            connections.settle(peer, ConnectionId::new_unchecked(2), relayed.clone());
            !connections.is_direct(&peer)
        };
        assert!(replaces(&inbound, RELAYED_DIAL_MAX));
        assert!(!replaces(&inbound, Duration::ZERO), "the two dials raced");
        assert!(!replaces(&outbound, RELAYED_DIAL_MAX));
    }

    #[test]
    fn a_peer_that_dials_again_replaces_its_connection() {
        let peer = PeerId::random();
        let mut connections = Connections::new(PeerId::random());
        let (old, new) = (ConnectionId::new_unchecked(1), ConnectionId::new_unchecked(2));
        assert!(matches!(connections.settle(peer, old, endpoint(false)), ConnectionDecision::Counts(None)));
        let ConnectionDecision::Counts(Some(before)) = connections.settle(peer, new, endpoint(false)) else {
            panic!("the new connection must become active");
        };
        assert_eq!(before.id, old);
        assert!(!connections.remove(&peer, old), "the new connection stays active");
        assert!(connections.counts(&peer, new));
        assert!(connections.remove(&peer, new));
        assert!(!connections.is_connected(&peer));
    }
}
