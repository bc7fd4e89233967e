//! The task that owns the libp2p swarm. It dials, closes connections, publishes gossip and reports validation results.
//!
//! Frames do not pass through it: lane tasks write them directly to streams. Inbound gossip goes to the gossip task.

use crate::behaviour::{BehaviourEvent, MembersEvent, Swarm};
use crate::core::{Command, Core};
use crate::dialer::Dialer;
use crate::gate::GateEvent;
use crate::gossip::InboundGossip;
use crate::paths::ControlPath;
use crate::peers::PeerEvent;
use crate::relays::Relays;
use crate::stats::add;
use crate::{addresses, gossip, greeting, relays, transport};
use bytes::Bytes;
use futures::StreamExt as _;
use libp2p::core::ConnectedPoint;
use libp2p::gossipsub::{self, MessageAcceptance, PublishError};
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{Multiaddr, PeerId, identify, relay};
use node_api::paths::{PathDirection, PathTransport};
use std::collections::HashMap;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A peer whose penalties reach this is disconnected.
const PENALTY_MAX: f64 = 100.0;
/// Penalties halve in this time.
const PENALTY_HALF_LIFE: Duration = Duration::from_secs(60);

pub(super) struct SwarmTask {
    pub core: Arc<Core>,
    pub swarm: Swarm,
    pub commands: mpsc::UnboundedReceiver<Command>,
    pub publishes: mpsc::Receiver<(&'static str, Bytes)>,
    pub judging: mpsc::Sender<InboundGossip>,
    pub dialer: Dialer,
    /// The direct dials in flight, one for each peer. It has no id while its names are resolved.
    pub dialling: HashMap<PeerId, Option<ConnectionId>>,
    /// `None` if this node uses no relays.
    pub relays: Option<Relays>,
    pub penalties: HashMap<PeerId, (f64, Instant)>,
}

impl SwarmTask {
    /// Runs until the mesh stops; then all connections are closed.
    pub async fn run(mut self) {
        let mut relay_timer = node_telemetry::background::interval(relays::INTERVAL);
        loop {
            let next_dial = self.dialer.next_at();
            tokio::select! {
                biased;
                () = self.core.stop.cancelled() => break,
                _ = relay_timer.tick(), if self.relays.is_some() => self.maintain_relays(),
                Some(command) = self.commands.recv() => self.on_command(command),
                event = self.swarm.select_next_some() => self.on_event(event),
                Some((topic, payload)) = self.publishes.recv() => self.publish(topic, payload),
                () = sleep_until(next_dial) => self.dial_due(),
            }
        }
        self.close_all().await;
    }

    fn maintain_relays(&mut self) {
        if let Some(relays) = &mut self.relays {
            relays.maintain(&self.core, &mut self.swarm);
        }
    }

    /// Closes all connections cleanly, so that peers need not wait for a timeout.
    async fn close_all(mut self) {
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        for peer in peers {
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        let closed = async {
            while self.swarm.connected_peers().next().is_some() {
                self.swarm.select_next_some().await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_millis(300), closed).await;
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Reconcile => self.reconcile(),
            Command::Verdict { id, source, acceptance } => self.report(&id, &source, acceptance),
            Command::Subscribe(topic) => {
                if let Err(error) = gossip::subscribe(&mut self.swarm.behaviour_mut().members.inner.gossip, topic) {
                    tracing::error!(topic, error, "failed to join a gossip topic");
                }
            }
            Command::Penalise { peer, by } => self.penalise(peer, by),
            Command::Rescore(peer) => {
                let penalty = self.penalties.get(&peer).map_or(0.0, |(sum, since)| decayed(*sum, since.elapsed()));
                self.score(&peer, penalty);
            }
            Command::Unresponsive(peer) => {
                if let Some(connection) = self.swarm.behaviour().members.connections().of(&peer) {
                    tracing::debug!(%peer, "the connection delivers nothing; closing it");
                    self.swarm.close_connection(connection);
                }
            }
            Command::Dial { peer, addresses, replaces } => self.dial(peer, addresses, replaces),
            Command::Switch { peer, to_quic } => {
                let Some(link) = self.core.link_of_peer(&peer) else { return };
                let mut addresses = self.core.addresses_of(link.member);
                addresses.retain(|address| addresses::is_quic(address) == to_quic);
                self.start_dial(peer, addresses, true);
            }
        }
    }

    /// Brings connections in line with the roster.
    fn reconcile(&mut self) {
        let core = Arc::clone(&self.core);
        let roster = core.roster.load();
        let connected: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        for peer in connected {
            let connections = self.swarm.behaviour().gate.non_member_connections(&peer);
            match roster.member_of(&peer) {
                // A non-member connection supports only the join protocol. Replace it once the new member has its
                // response.
                Some(member) if !connections.is_empty() && !core.joining.contains(&peer) => {
                    tracing::info!(%member, %peer, "peer admitted; closing its join-only connection");
                    for connection in connections {
                        self.swarm.close_connection(connection);
                    }
                }
                None if self.is_connected(&peer) || roster.is_denied(&peer) => {
                    tracing::info!(%peer, "disconnecting peer that is no longer a member");
                    let _ = self.swarm.disconnect_peer_id(peer);
                }
                _ => {}
            }
        }
        let links = core.links.load();
        self.dialer.retain(|peer| links.values().any(|link| link.peer == *peer));
        for link in links.values() {
            if self.is_connected(&link.peer) {
                link.connected.send_if_modified(|connected| !std::mem::replace(connected, true));
            } else if link.is_kept() {
                // The smaller member id dials first and the other waits briefly, to avoid duplicate connections.
                self.dialer.add(Instant::now(), link.peer, link.member > core.me);
            }
        }
    }

    /// Whether `peer` has an active member connection.
    fn is_connected(&self, peer: &PeerId) -> bool {
        self.swarm.behaviour().members.connections().is_connected(peer)
    }

    fn report(&mut self, id: &gossipsub::MessageId, source: &PeerId, acceptance: MessageAcceptance) {
        self.swarm.behaviour_mut().members.inner.gossip.report_message_validation_result(id, source, acceptance);
    }

    fn penalise(&mut self, peer: PeerId, by: f64) {
        let now = Instant::now();
        self.penalties.retain(|_, (sum, since)| decayed(*sum, now - *since) >= 1.0);
        let (sum, since) = self.penalties.entry(peer).or_insert((0.0, now));
        *sum = decayed(*sum, now - *since) + by;
        *since = now;
        let sum = *sum;
        self.score(&peer, sum);
        if sum >= PENALTY_MAX {
            tracing::warn!(%peer, penalty = sum, "disconnecting misbehaving peer");
            let _ = self.swarm.disconnect_peer_id(peer);
        }
    }

    /// Passes a peer's current penalty to gossipsub and records its total score.
    fn score(&mut self, peer: &PeerId, penalty: f64) {
        let gossip = &mut self.swarm.behaviour_mut().members.inner.gossip;
        // Gossipsub has no score for a peer until they have exchanged subscriptions.
        let known = gossip.set_application_score(peer, -penalty);
        let score = gossip.peer_score(peer).filter(|_| known).unwrap_or(-penalty);
        if let Some(link) = self.core.link_of_peer(peer) {
            link.with_state(|state| state.score = score);
        }
    }

    fn publish(&mut self, topic: &str, payload: Bytes) {
        add(&self.core.stats.gossip_out, 1);
        let gossip = &mut self.swarm.behaviour_mut().members.inner.gossip;
        match gossip.publish(gossipsub::IdentTopic::new(topic), Vec::from(payload)) {
            Ok(_) => {}
            // No subscribers yet; the publisher's anti-entropy delivers it later.
            Err(PublishError::NoPeersSubscribedToTopic) => {
                tracing::debug!(topic, "no gossip subscribers")
            }
            Err(error) => tracing::warn!(topic, %error, "failed to publish gossip"),
        }
    }

    fn dial_due(&mut self) {
        for peer in self.dialer.take_due(Instant::now()) {
            let Some(link) = self.core.link_of_peer(&peer) else { continue };
            self.start_dial(peer, self.core.addresses_of(link.member), false);
        }
    }

    /// Resolves names and dials, unless a dial is in flight. With `replaces`, also if there is a direct connection.
    fn start_dial(&mut self, peer: PeerId, addresses: Vec<Multiaddr>, replaces: bool) {
        if self.dialling.contains_key(&peer) {
            return;
        }
        if addresses.is_empty() {
            tracing::debug!(%peer, "no address to dial");
        } else if addresses.iter().any(addresses::has_name) {
            self.dialling.insert(peer, None);
            let core = Arc::clone(&self.core);
            self.core.spawn(async move {
                let addresses = core.sockets.resolve(addresses).await;
                let _ = core.commands.send(Command::Dial { peer, addresses, replaces });
            });
        } else {
            self.dial(peer, addresses, replaces);
        }
    }

    fn dial(&mut self, peer: PeerId, addresses: Vec<Multiaddr>, replaces: bool) {
        use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
        self.dialling.remove(&peer);
        if self.swarm.behaviour().members.connections().is_direct(&peer) && !replaces {
            return;
        }
        if addresses.is_empty() {
            return self.note_dial_failure(&peer, transport::UNRESOLVED.to_owned());
        }

        let condition = if self.is_connected(&peer) { PeerCondition::Always } else { PeerCondition::Disconnected };
        let options = DialOpts::peer_id(peer).addresses(addresses).condition(condition).build();
        let connection = options.connection_id();
        match self.swarm.dial(options) {
            Ok(()) => drop(self.dialling.insert(peer, Some(connection))),
            Err(error) => tracing::debug!(%peer, %error, "failed to start dial"),
        }
    }

    /// Returns whether `connection` was the direct dial in flight.
    fn dial_ended(&mut self, peer: &PeerId, connection: ConnectionId) -> bool {
        if let Some(relays) = &mut self.relays {
            relays.dial_ended(peer, connection);
        }
        let is_direct = self.dialling.get(peer) == Some(&Some(connection));
        is_direct && self.dialling.remove(peer).is_some()
    }

    /// Keeps the cause for `member test`, and logs the first of a series.
    fn note_dial_failure(&self, peer: &PeerId, cause: String) {
        let Some(link) = self.core.link_of_peer(peer) else { return };
        if self.swarm.behaviour().members.connections().is_direct(peer) {
            return;
        }
        if link.with_paths(|paths| paths.dial_failure.replace(cause.clone())).is_none() {
            tracing::info!(member = %link.member, cause, "cannot dial peer; will keep trying");
        }
    }

    fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Members(event)) => self.on_member_event(event),
            SwarmEvent::Behaviour(BehaviourEvent::Gate(event)) => self.on_gate_event(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.on_connection(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed { peer_id, cause, .. } => {
                let cause = cause.map(|cause| cause.to_string());
                self.on_closed(peer_id, cause.as_deref().unwrap_or("closed locally"));
            }
            SwarmEvent::OutgoingConnectionError { peer_id: Some(peer), connection_id, error } => {
                if self.dial_ended(&peer, connection_id) {
                    self.note_dial_failure(&peer, transport::describe(&error));
                }
                add(&self.core.stats.dials_failed, 1);
                tracing::debug!(%peer, %error, "dial failed");
                let roster = self.core.roster.load();
                if let libp2p::swarm::DialError::WrongPeerId { obtained, .. } = error
                    && roster.member_of(&obtained) == roster.member_of(&peer)
                {
                    self.core.follow_key(obtained);
                }
            }
            SwarmEvent::IncomingConnectionError { error, .. } => tracing::debug!(%error, "inbound connection failed"),
            SwarmEvent::NewListenAddr { address, .. } if !relays::is_circuit(&address) => {
                self.core.listening.lock().unwrap_or_else(PoisonError::into_inner).push(address);
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.core.listening.lock().unwrap_or_else(PoisonError::into_inner).retain(|known| *known != address);
            }
            // A reservation is a listener too. One that was refused has no address.
            SwarmEvent::ListenerClosed { listener_id, addresses, .. } if addresses.iter().all(relays::is_circuit) => {
                if let Some(relays) = &mut self.relays {
                    relays.listener_closed(listener_id);
                }
            }
            SwarmEvent::ListenerClosed { addresses, reason, .. } => {
                tracing::error!(?addresses, ?reason, "listener closed; peers can no longer connect to these addresses");
            }
            _ => {}
        }
    }

    fn on_connection(&mut self, peer: PeerId, connection: ConnectionId, endpoint: &ConnectedPoint) {
        self.dial_ended(&peer, connection);
        let (behaviour, address) = (self.swarm.behaviour(), endpoint.get_remote_address());
        if behaviour.gate.is_non_member(connection) {
            // Members dial back under keys of their own.
            if !self.core.reachability.is_checking() {
                tracing::info!(%peer, %address, "non-member connected; it may only use the join protocol");
            }
            return;
        }
        if !behaviour.members.connections().counts(&peer, connection) {
            tracing::debug!(%peer, "closing duplicate connection");
            return;
        }
        if endpoint.is_relayed() {
            // Keep trying for a direct connection.
            self.dialer.add(Instant::now(), peer, false);
        } else {
            self.dialer.done(Instant::now(), &peer);
        }
        self.core.follow_key(peer);
        let relay = self.relays.as_mut().and_then(|relays| relays.connected(peer, endpoint));
        let relay = relay.and_then(|relay| self.core.roster.load().member_of(&relay));
        let Some(link) = self.core.link_of_peer(&peer) else {
            // Expelled while the handshake ran.
            let _ = self.swarm.disconnect_peer_id(peer);
            return;
        };

        let transport = match address {
            _ if endpoint.is_relayed() => PathTransport::Relay,
            _ if addresses::is_quic(address) => PathTransport::Quic,
            _ if endpoint.is_dialer() && self.core.sockets.is_proxied(address) => PathTransport::Proxy,
            _ => PathTransport::Tcp,
        };
        let direction = if endpoint.is_dialer() { PathDirection::Outbound } else { PathDirection::Inbound };

        greeting::forget(&self.core, link.member);
        let replaces = link.connect(ControlPath { transport, direction, address: address.clone(), relay });
        match relay {
            None => tracing::info!(member = %link.member, %address, ?transport, replaces, "peer connected"),
            Some(relay) => tracing::info!(member = %link.member, %relay, replaces, "peer connected through a relay"),
        }
        let _ = self.core.events.send(PeerEvent::Connected(link.member));
        self.core.reachability.new_connection.notify_one();

        // After an outage, the members behind this one have leases to renew too.
        self.maintain_relays();
    }

    fn on_closed(&mut self, peer: PeerId, cause: &str) {
        if self.is_connected(&peer) {
            return;
        }
        if let Some(relays) = &mut self.relays {
            relays.disconnected(&peer);
        }
        self.penalties.retain(|_, (sum, since)| decayed(*sum, since.elapsed()) >= 1.0);
        let Some(link) = self.core.link_of_peer(&peer).filter(|link| link.peer == peer) else { return };
        if link.connected.send_if_modified(|connected| std::mem::replace(connected, false)) {
            tracing::info!(member = %link.member, %peer, cause, "peer disconnected");
            let _ = self.core.events.send(PeerEvent::Disconnected(link.member));
        }
        if link.is_kept() {
            self.dialer.add(Instant::now(), peer, link.member > self.core.me);
        }
    }

    fn on_gate_event(&mut self, event: GateEvent) {
        add(&self.core.stats.refused, 1);
        match event {
            GateEvent::Refused { peer, protocol } => {
                tracing::warn!(%peer, %protocol, "refused member protocol from a non-member");
            }
            GateEvent::Denied { peer, reason } => tracing::warn!(%peer, reason, "connection refused"),
        }
    }

    fn on_member_event(&mut self, event: MembersEvent) {
        match event {
            MembersEvent::Identify(identify::Event::Received { peer_id, info, .. }) => {
                if let Some(link) = self.core.link_of_peer(&peer_id) {
                    let agent: String = info.agent_version.chars().take(64).collect();
                    link.with_state(|state| state.agent = Some(agent));
                }
            }
            MembersEvent::Gossip(gossipsub::Event::Message { propagation_source, message_id, message }) => {
                crate::testing::note_received(&message.data);
                let judged = InboundGossip {
                    id: message_id,
                    source: propagation_source,
                    author: message.source,
                    topic: message.topic,
                    payload: message.data,
                };
                // Gossip is best-effort, so drop it if the queue is full.
                if let Err(error) = self.judging.try_send(judged) {
                    add(&self.core.stats.gossip_ignored, 1);
                    let judged = error.into_inner();
                    self.report(&judged.id, &judged.source, MessageAcceptance::Ignore);
                }
            }
            MembersEvent::Gossip(gossipsub::Event::GossipsubNotSupported { peer_id }) => {
                tracing::debug!(peer = %peer_id, "member does not support the gossip protocol; it is joining or its release is too old");
            }
            MembersEvent::RelayClient(relay::client::Event::ReservationReqAccepted { relay_peer_id, .. }) => {
                if let Some(relays) = &mut self.relays {
                    relays.reservation_granted(&relay_peer_id);
                }
                self.maintain_relays();
            }
            MembersEvent::RelayServer(relay::Event::CircuitReqAccepted { src_peer_id, dst_peer_id }) => {
                let member = |peer| self.core.roster.load().member_of(peer).map(tracing::field::display);
                tracing::info!(from = member(&src_peer_id), to = member(&dst_peer_id), "relaying a connection");
            }
            MembersEvent::Identify(_)
            | MembersEvent::Gossip(_)
            | MembersEvent::Ping(())
            | MembersEvent::Streams(())
            | MembersEvent::UrgentStreams(())
            | MembersEvent::RelayClient(_)
            | MembersEvent::RelayServer(_) => {}
        }
    }
}

/// A penalty after exponential decay over `elapsed`.
fn decayed(sum: f64, elapsed: Duration) -> f64 {
    sum * 0.5_f64.powf(elapsed.as_secs_f64() / PENALTY_HALF_LIFE.as_secs_f64())
}

pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
