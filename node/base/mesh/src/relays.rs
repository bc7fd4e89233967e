//! Circuit relay v2: a member forwards the connection between two members that cannot dial each other.
//!
//! A node reserves a slot at every directly connected member that relays. If a peer stays unreachable, the node tries
//! those relays in turn, nearest first. The relayed connection is encrypted and authenticated end to end. Direct dials
//! continue meanwhile, and a direct connection replaces the relayed one (see `connections`). The relay protocols are
//! among the members-only protocols, so a node relays only between members.

use crate::behaviour::Swarm;
use crate::core::Core;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, PeerId, relay};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Interval of [`Relays::maintain`].
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// How long direct dials get before a relay is tried. The member with the larger id waits twice as long, so that only
/// one of the two dials.
const DIRECT_FIRST: Duration = Duration::from_secs(2);
/// Relays that are tried in a row before the backoff applies.
const RELAYS_PER_ROUND: usize = 4;
/// Delay before asking a member again that did not grant a reservation.
const RESERVE_RETRY: Duration = Duration::from_secs(10);
/// Maximum connections that a node relays at once, in total and for one member. Thirty members behind firewalls are
/// 435 pairs, and may have only one relay.
const CIRCUITS_MAX: usize = 1024;
const CIRCUITS_PER_MEMBER_MAX: usize = 64;
/// Reservations and circuits end with their connections, not by a timer. Expiry is sent as wall-clock time, so a short
/// one would also depend on synchronised clocks.
const LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The relay server. A circuit carries all traffic between two members, including artifacts of any size, so it has no
/// byte limit. Flow control bounds its memory.
pub(super) fn server(me: PeerId) -> relay::Behaviour {
    let config = relay::Config {
        // A member has one connection, and that has one reservation.
        max_reservations: usize::MAX,
        max_reservations_per_peer: 1,
        reservation_duration: LIFETIME,
        reservation_rate_limiters: Vec::new(),
        max_circuits: CIRCUITS_MAX,
        max_circuits_per_peer: CIRCUITS_PER_MEMBER_MAX,
        max_circuit_duration: LIFETIME,
        max_circuit_bytes: 0,
        circuit_src_rate_limiters: Vec::new(),
    };
    let mut server = relay::Behaviour::new(me, config);
    server.set_status(Some(relay::Status::Enable));
    server
}

/// Stands in where libp2p requires a relay's address. It cannot be dialled: a relay is used only over the member
/// connection that already exists.
pub(super) fn placeholder_address() -> Multiaddr {
    Protocol::Memory(0).into()
}

fn circuit_through(relay: PeerId) -> Multiaddr {
    placeholder_address().with(Protocol::P2p(relay)).with(Protocol::P2pCircuit)
}

pub(super) fn is_circuit(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// A directly connected member, which may relay.
struct Neighbour {
    /// The remote address of the connection. It is all that identifies the relay of an inbound circuit.
    address: Multiaddr,
    reservation: Reservation,
}

#[derive(Clone, Copy, PartialEq)]
enum Reservation {
    Due(Instant),
    Requested(ListenerId),
    Granted(ListenerId),
}

/// The search for a relay to one unreachable member.
struct Search {
    due: Instant,
    attempts: usize,
    backoff: Duration,
    dialling: Option<ConnectionId>,
}

/// The client side: reservations at relays, and dials through them.
pub(super) struct Relays {
    neighbours: HashMap<PeerId, Neighbour>,
    searches: HashMap<PeerId, Search>,
    backoff_max: Duration,
}

impl Relays {
    pub fn new(backoff_max: Duration) -> Self {
        Self { neighbours: HashMap::new(), searches: HashMap::new(), backoff_max }
    }

    /// Records a member's new active connection, and returns its relay if it has one.
    pub fn connected(&mut self, peer: PeerId, endpoint: &ConnectedPoint) -> Option<PeerId> {
        self.searches.remove(&peer);
        if !endpoint.is_relayed() {
            let address = endpoint.get_remote_address().clone();
            self.neighbours.insert(peer, Neighbour { address, reservation: Reservation::Due(Instant::now()) });
            return None;
        }

        // The connection may replace a direct one.
        self.neighbours.remove(&peer);
        let (ConnectedPoint::Dialer { address, .. } | ConnectedPoint::Listener { local_addr: address, .. }) = endpoint;
        let relay: Multiaddr = address.iter().take_while(|part| *part != Protocol::P2pCircuit).collect();
        match relay.iter().last() {
            Some(Protocol::P2p(relay)) => Some(relay),
            _ => self.neighbours.iter().find(|(_, neighbour)| neighbour.address == relay).map(|(peer, _)| *peer),
        }
    }

    pub fn disconnected(&mut self, peer: &PeerId) {
        self.neighbours.remove(peer);
    }

    pub fn reservation_granted(&mut self, relay: &PeerId) {
        if let Some(neighbour) = self.neighbours.get_mut(relay)
            && let Reservation::Requested(listener) = neighbour.reservation
        {
            neighbour.reservation = Reservation::Granted(listener);
        }
    }

    /// Records that a reservation was refused or has ended.
    pub fn listener_closed(&mut self, listener: ListenerId) {
        for neighbour in self.neighbours.values_mut() {
            if [Reservation::Requested(listener), Reservation::Granted(listener)].contains(&neighbour.reservation) {
                neighbour.reservation = Reservation::Due(Instant::now() + RESERVE_RETRY);
            }
        }
    }

    pub fn dial_ended(&mut self, peer: &PeerId, connection: ConnectionId) {
        if let Some(search) = self.searches.get_mut(peer) {
            search.dialling.take_if(|dialling| *dialling == connection);
        }
    }

    /// Requests the reservations that are due, and tries the next relay for each unreachable member.
    pub fn maintain(&mut self, core: &Core, swarm: &mut Swarm) {
        let now = Instant::now();
        for (peer, neighbour) in &mut self.neighbours {
            if matches!(neighbour.reservation, Reservation::Due(at) if at <= now) {
                let listener = swarm.listen_on(circuit_through(*peer));
                neighbour.reservation = listener.map_or(Reservation::Due(now + RESERVE_RETRY), Reservation::Requested);
            }
        }
        let links = core.links.load();
        let mut before = std::mem::take(&mut self.searches);
        for link in links.values().filter(|link| link.is_kept() && !*link.connected.borrow()) {
            let delay = if link.member > core.me { DIRECT_FIRST } else { 2 * DIRECT_FIRST };
            let new = Search { due: now + delay, attempts: 0, backoff: INTERVAL, dialling: None };
            let mut search = before.remove(&link.peer).unwrap_or(new);
            if search.due <= now && search.dialling.is_none() {
                self.try_next(&mut search, link.peer, core, swarm);
            }
            self.searches.insert(link.peer, search);
        }
    }

    fn try_next(&self, search: &mut Search, peer: PeerId, core: &Core, swarm: &mut Swarm) {
        let granted = self.neighbours.iter().filter(|(_, relay)| matches!(relay.reservation, Reservation::Granted(_)));
        let rtt = |relay| core.link_of_peer(relay)?.with_state(|state| state.round_trips.smoothed());
        let mut relays: Vec<_> = granted.map(|(relay, _)| (rtt(relay).unwrap_or(Duration::MAX), *relay)).collect();
        if relays.is_empty() {
            return;
        }
        relays.sort_unstable();
        let (_, relay) = relays[search.attempts % relays.len()];
        search.attempts += 1;
        if search.attempts.is_multiple_of(RELAYS_PER_ROUND) {
            search.due = Instant::now() + search.backoff;
            search.backoff = (search.backoff * 2).min(self.backoff_max);
        }
        // A direct dial may be in flight, and takes seconds to fail if a firewall drops its packets.
        let options = DialOpts::peer_id(peer).condition(PeerCondition::Disconnected);
        let options = options.addresses(vec![circuit_through(relay)]).build();
        let connection = options.connection_id();
        search.dialling = swarm.dial(options).is_ok().then_some(connection);
    }
}
