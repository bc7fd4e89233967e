//! The connection gate: accepts or denies each connection, and keeps non-members away from member protocols.
//!
//! [`Gate`] denies expelled keys and limits non-member connections. On those it installs a handler that accepts member
//! protocols only to count and drop them. The decision holds for the life of a connection, so the swarm task closes
//! connections whose peer has since been admitted or expelled.

use crate::class::Channel;
use crate::roster::Roster;
use arc_swap::ArcSwap;
use futures::future::{Ready, ready};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{DeniedUpgrade, InboundUpgrade, UpgradeInfo};
use libp2p::swarm::handler::{ConnectionEvent, FullyNegotiatedInbound};
use libp2p::swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour, Stream,
    StreamProtocol, SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Maximum concurrent connections from non-members, such as joining nodes.
const NON_MEMBERS_MAX: usize = 64;
/// The gossip protocol's name.
pub(super) const GOSSIP_PROTOCOL: &str = "/causeway/gossip/1.0.0";

/// Why a connection was denied.
#[derive(Debug, thiserror::Error)]
pub(super) enum Denied {
    #[error("this node is starting and has no roster yet")]
    Starting,
    #[error("the peer was expelled")]
    Expelled,
    #[error("too many non-members are connected")]
    TooManyNonMembers,
}

/// A refusal, reported to the swarm task.
#[derive(Debug)]
pub(super) enum GateEvent {
    /// A non-member tried a member protocol.
    Refused { peer: PeerId, protocol: StreamProtocol },
    /// A connection was denied.
    Denied { peer: PeerId, reason: &'static str },
}

/// Accepts or denies connections according to the roster.
pub(super) struct Gate {
    roster: Arc<ArcSwap<Roster>>,
    non_members: HashMap<ConnectionId, PeerId>,
    events: VecDeque<GateEvent>,
}

impl Gate {
    pub fn new(roster: Arc<ArcSwap<Roster>>) -> Self {
        Self { roster, non_members: HashMap::new(), events: VecDeque::new() }
    }

    /// Whether the peer was a non-member when the connection was established.
    pub fn is_non_member(&self, connection: ConnectionId) -> bool {
        self.non_members.contains_key(&connection)
    }

    /// The connections that `peer` established as a non-member.
    pub fn non_member_connections(&self, peer: &PeerId) -> Vec<ConnectionId> {
        self.non_members.iter().filter(|(_, of)| *of == peer).map(|(connection, _)| *connection).collect()
    }

    fn decide(&mut self, connection: ConnectionId, peer: PeerId) -> Result<GateHandler, ConnectionDenied> {
        let roster = self.roster.load();
        if !roster.is_known() {
            return Err(ConnectionDenied::new(Denied::Starting));
        }
        if roster.is_denied(&peer) {
            self.events.push_back(GateEvent::Denied { peer, reason: "expelled" });
            return Err(ConnectionDenied::new(Denied::Expelled));
        }
        if roster.member_of(&peer).is_some() {
            return Ok(GateHandler { refused: Vec::new(), seen: VecDeque::new(), member: true });
        }
        if self.non_members.len() >= NON_MEMBERS_MAX {
            self.events.push_back(GateEvent::Denied { peer, reason: "too many non-members" });
            return Err(ConnectionDenied::new(Denied::TooManyNonMembers));
        }
        self.non_members.insert(connection, peer);
        let mut refused: Vec<_> = Channel::all().map(Channel::protocol).collect();
        refused.push(StreamProtocol::new(GOSSIP_PROTOCOL));
        Ok(GateHandler { refused, seen: VecDeque::new(), member: false })
    }
}

impl NetworkBehaviour for Gate {
    type ConnectionHandler = GateHandler;
    type ToSwarm = GateEvent;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.decide(connection, peer)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.decide(connection, peer)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionClosed(closed) => drop(self.non_members.remove(&closed.connection_id)),
            FromSwarm::ListenFailure(failure) => drop(self.non_members.remove(&failure.connection_id)),
            FromSwarm::DialFailure(failure) => drop(self.non_members.remove(&failure.connection_id)),
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, _: ConnectionId, protocol: THandlerOutEvent<Self>) {
        self.events.push_back(GateEvent::Refused { peer, protocol });
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        match self.events.pop_front() {
            Some(event) => Poll::Ready(ToSwarm::GenerateEvent(event)),
            None => Poll::Pending,
        }
    }
}

/// Keeps a member's connection alive. On a non-member's connection, counts and drops member protocol streams.
pub(super) struct GateHandler {
    refused: Vec<StreamProtocol>,
    seen: VecDeque<StreamProtocol>,
    member: bool,
}

/// An upgrade that accepts a stream only to drop it.
pub(super) struct Refuse(Vec<StreamProtocol>);

impl UpgradeInfo for Refuse {
    type Info = StreamProtocol;
    type InfoIter = std::vec::IntoIter<StreamProtocol>;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.clone().into_iter()
    }
}

impl InboundUpgrade<Stream> for Refuse {
    type Output = StreamProtocol;
    type Error = Infallible;
    type Future = Ready<Result<StreamProtocol, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, protocol: StreamProtocol) -> Self::Future {
        drop(stream);
        ready(Ok(protocol))
    }
}

impl ConnectionHandler for GateHandler {
    type FromBehaviour = Infallible;
    type ToBehaviour = StreamProtocol;
    type InboundProtocol = Refuse;
    type OutboundProtocol = DeniedUpgrade;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Refuse> {
        SubstreamProtocol::new(Refuse(self.refused.clone()), ())
    }

    fn connection_keep_alive(&self) -> bool {
        self.member
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ConnectionHandlerEvent<DeniedUpgrade, (), StreamProtocol>> {
        match self.seen.pop_front() {
            Some(protocol) => Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(protocol)),
            None => Poll::Pending,
        }
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<'_, Refuse, DeniedUpgrade>) {
        if let ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound { protocol, .. }) = event {
            self.seen.push_back(protocol);
        }
    }
}
