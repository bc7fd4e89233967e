//! State shared by the handle, the stream tasks and the swarm task.

use crate::class::Channel;
use crate::direct::Callbacks;
use crate::endpoint::server::Registration;
use crate::gossip::Subscription;
use crate::lane::OPEN_TIMEOUT;
use crate::link::Link;
use crate::paths::reachability::Reachability;
use crate::ping::Pinger;
use crate::roster::Roster;
use crate::stats::{Stats, add};
use crate::transport::Sockets;
use crate::{Handlers, MeshError, MeshStats, PeerEvent, RosterEntry, addresses, greeting};
use arc_swap::ArcSwap;
use bytes::Bytes;
use consensus_base::envelope::Federation;
use consensus_base::release::Release;
use consensus_registry::membership::{Candidate, PEERS_MAX, choose_peers};
use cpi::ids::MemberId;
use libp2p::gossipsub::{MessageAcceptance, MessageId};
use libp2p::{Multiaddr, PeerId};
use libp2p_stream::Control;
use node_telemetry::trace::TraceId;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Penalty per bad frame. A peer is disconnected when its total reaches 100.
pub(super) const BAD_FRAME_PENALTY: f64 = 10.0;

/// A command for the swarm task.
pub(super) enum Command {
    /// The roster or the set of kept links changed: dial and close connections to match.
    Reconcile,
    /// The validation result for a gossip message.
    Verdict { id: MessageId, source: PeerId, acceptance: MessageAcceptance },
    /// Join a gossip topic.
    Subscribe(&'static str),
    /// A peer misbehaved on a stream.
    Penalise { peer: PeerId, by: f64 },
    /// Update a peer's score, since its penalties decay.
    Rescore(PeerId),
    /// A peer's connection delivers nothing: close it.
    Unresponsive(PeerId),
    /// Names in a peer's addresses were resolved.
    Dial { peer: PeerId, addresses: Vec<Multiaddr>, replaces: bool },
    /// Replace a peer's connection with one over QUIC, or over TCP.
    Switch { peer: PeerId, to_quic: bool },
}

type Mute = Box<dyn Fn(MemberId, crate::StreamClass) -> bool + Send + Sync>;

pub(super) struct Core {
    pub me: MemberId,
    pub federation: Federation,
    pub roster: Arc<ArcSwap<Roster>>,
    pub dial_map: BTreeMap<cpi::ids::RegionName, Multiaddr>,
    /// Whether this node forwards for other members, and whether it uses them to.
    pub relays: bool,
    pub uses_relays: bool,
    pub sockets: Arc<Sockets>,
    /// The TLS server of direct connections.
    pub acceptor: OnceLock<tokio_rustls::TlsAcceptor>,
    pub callbacks: Callbacks,
    pub reachability: Reachability,
    /// The queues of this node's frames to itself, by class.
    pub local: OnceLock<Vec<mpsc::Sender<(TraceId, Bytes)>>>,
    /// Serves the tunnels that arrive as direct connections.
    pub tunnels: std::sync::OnceLock<std::sync::Weak<crate::tunnel::Serve>>,
    pub links: ArcSwap<BTreeMap<MemberId, Arc<Link>>>,
    /// Expelled keys, stored apart from the roster so that the roster can be updated alone.
    pub denied: Mutex<Vec<[u8; 32]>>,
    /// Peers with an open join stream.
    pub joining: crate::join::Joining,
    pub handlers: Handlers,
    pub endpoints: ArcSwap<Vec<Arc<Registration>>>,
    /// Whether the node has registered all its endpoints.
    pub is_started: AtomicBool,
    pub mute: std::sync::OnceLock<Mute>,
    /// Set only in tests.
    pub simulated_links: std::sync::OnceLock<Arc<dyn crate::testing::SimulatedLinks>>,
    pub subscriptions: ArcSwap<Vec<Arc<Subscription>>>,
    /// The release that each connected member announced on its current connection.
    pub greeted: watch::Sender<BTreeMap<MemberId, Release>>,
    pub retired_frames: broadcast::Sender<(MemberId, Bytes)>,
    pub control: Control,
    pub urgent_control: Control,
    pub pinger: Pinger,
    pub commands: mpsc::UnboundedSender<Command>,
    pub publishes: mpsc::Sender<(&'static str, Bytes)>,
    pub events: broadcast::Sender<PeerEvent>,
    pub queue_frames_max: usize,
    pub stats: Stats,
    pub listening: Mutex<Vec<Multiaddr>>,
    pub stop: CancellationToken,
    pub tasks: TaskTracker,
}

impl Core {
    pub fn link(&self, member: MemberId) -> Result<Arc<Link>, MeshError> {
        self.links.load().get(&member).cloned().ok_or(MeshError::Unknown { member })
    }

    /// The mesh and the caller's link, for a handler of the mesh's own endpoints.
    pub fn caller(core: &Weak<Self>, from: MemberId) -> Result<(Arc<Self>, Arc<Link>), String> {
        let core = core.upgrade().ok_or("the node is stopping")?;
        let link = core.link(from).map_err(|error| error.to_string())?;
        Ok((core, link))
    }

    /// Runs work for one connection or request, until it ends or the mesh stops.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(work));
    }

    /// What opens the streams of `channel`.
    pub fn control_for(&self, channel: Channel) -> Control {
        use crate::StreamClass::{RaftControl, RunEvents};
        match channel {
            Channel::Calls | Channel::Class(RaftControl | RunEvents) => self.urgent_control.clone(),
            Channel::Class(_) => self.control.clone(),
        }
    }

    /// The region of `member`, or its id if it has left the roster.
    pub fn region_name(&self, member: MemberId) -> String {
        self.roster.load().members.get(&member).map_or_else(|| member.to_string(), |entry| entry.region.to_string())
    }

    /// The addresses that the registry has for `member`.
    pub fn announced_by(&self, member: MemberId) -> Vec<Multiaddr> {
        let roster = self.roster.load();
        roster.members.get(&member).map(|entry| addresses::parse_known(&entry.addresses)).unwrap_or_default()
    }

    /// The entry of `dial_map` for `member`.
    fn mapped(&self, member: MemberId) -> Option<Multiaddr> {
        self.dial_map.get(&self.roster.load().members.get(&member)?.region).cloned()
    }

    pub fn is_mapped(&self, member: MemberId) -> bool {
        self.mapped(member).is_some()
    }

    /// The addresses at which to dial `member`.
    pub fn addresses_of(&self, member: MemberId) -> Vec<Multiaddr> {
        self.mapped(member).map_or_else(|| self.announced_by(member), |address| vec![address])
    }

    pub fn is_muted(&self, member: MemberId, class: crate::StreamClass) -> bool {
        self.mute.get().is_some_and(|is_muted| is_muted(member, class))
    }

    /// Marks a link as in use, so that its connection is maintained.
    pub fn keep(&self, link: &Link) {
        // Fast path: this runs for every frame.
        if link.is_kept() {
            return;
        }
        let is_new = link.with_state(|state| {
            let is_new = !link.keep();
            if is_new {
                state.first_dialled = Some(Instant::now());
            }
            is_new
        });
        if is_new {
            let _ = self.commands.send(Command::Reconcile);
        }
    }

    /// Returns the link to `member` and keeps it connected. In a large federation the member may not be a chosen peer;
    /// it is then dialled on demand, and callers wait up to `timeout` for the connection.
    pub async fn reach(&self, member: MemberId, timeout: Duration) -> Result<Arc<Link>, MeshError> {
        let link = self.link(member)?;
        self.keep(&link);
        if *link.connected.borrow() {
            return Ok(link);
        }
        let dialled = link.with_state(|state| state.first_dialled);
        let left = dialled.map_or(Duration::ZERO, |at| OPEN_TIMEOUT.saturating_sub(at.elapsed()));
        if !left.is_zero() {
            let mut connected = link.connected.subscribe();
            let stands = async { connected.wait_for(|connected| *connected).await.is_ok() };
            let _ = tokio::time::timeout(timeout.min(left), stands).await;
        }
        Ok(link)
    }

    /// The link to `peer`, if it is an admitted member.
    pub fn link_of_peer(&self, peer: &PeerId) -> Option<Arc<Link>> {
        let member = self.roster.load().member_of(peer)?;
        self.links.load().get(&member).cloned()
    }

    /// Installs a new roster. The gate and streams use it immediately; connections follow when the swarm task
    /// reconciles.
    pub fn set_roster(self: &Arc<Self>, entries: Vec<RosterEntry>, denied: Option<Vec<[u8; 32]>>) {
        let mut denied_now = self.denied.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(denied) = denied {
            *denied_now = denied;
        }
        let roster = Roster::new(entries, &denied_now);
        let old = self.links.load_full();
        let mut links = BTreeMap::new();
        for entry in roster.members.values().filter(|entry| entry.member != self.me) {
            let Some(peer) = entry.peer() else { continue };
            let link = match old.get(&entry.member) {
                Some(link) if link.peer == peer => Arc::clone(link),
                // During a key rotation, stay with the key that the member is connected with.
                Some(link) if *link.connected.borrow() && roster.member_of(&link.peer) == Some(entry.member) => {
                    Arc::clone(link)
                }
                _ => Link::start(self, entry.member, peer),
            };
            links.insert(entry.member, link);
        }
        for (member, link) in old.iter() {
            if !links.get(member).is_some_and(|kept| Arc::ptr_eq(kept, link)) {
                link.cancel.cancel();
                greeting::forget(self, *member);
            }
        }
        choose(&links);
        self.roster.store(Arc::new(roster));
        self.links.store(Arc::new(links));
        drop(denied_now);
        let _ = self.commands.send(Command::Reconcile);
    }

    /// Moves a member's link to `peer` if that is another of its valid keys. A member that rotates its keys switches at
    /// a time that the roster does not show.
    pub fn follow_key(self: &Arc<Self>, peer: PeerId) {
        // This lock serialises changes to the links.
        let _changing = self.denied.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(old) = self.link_of_peer(&peer).filter(|link| link.peer != peer) else { return };
        let link = Link::start(self, old.member, peer);
        link.keep();
        let mut links = BTreeMap::clone(&self.links.load());
        links.insert(old.member, link);
        self.links.store(Arc::new(links));
        old.cancel.cancel();
        greeting::forget(self, old.member);
        let _ = self.commands.send(Command::Reconcile);
    }

    /// Records a protocol violation and penalises the peer.
    pub fn bad_frame(&self, peer: PeerId, member: MemberId, channel: Channel, what: &dyn std::fmt::Display) {
        add(&self.stats.bad_frames, 1);
        tracing::warn!(%peer, %member, class = channel.name(), error = %what, "closed stream after a bad frame");
        let _ = self.commands.send(Command::Penalise { peer, by: BAD_FRAME_PENALTY });
    }

    pub fn stats(&self) -> MeshStats {
        self.stats.copy()
    }
}

/// Chooses the peers to stay connected to. Earlier choices are kept, so a new member causes no connection churn.
fn choose(links: &BTreeMap<MemberId, Arc<Link>>) {
    let links: Vec<&Arc<Link>> = links.values().collect();
    if links.len() >= PEERS_MAX && links.iter().filter(|link| link.is_kept()).count() >= PEERS_MAX / 4 {
        return;
    }
    let candidate = |link: &&Arc<Link>| {
        let measured = link.with_state(|state| state.round_trips.smoothed());
        // Rank unmeasured peers last, in random order, so that nodes do not all choose the same ones.
        let distance = measured.map_or_else(|| 1_000.0 * (1.0 + rand::random::<f32>()), |rtt| rtt.as_secs_f32());
        Candidate { distance, needed: link.is_kept() }
    };
    let others: Vec<Candidate> = links.iter().map(candidate).collect();
    for at in choose_peers(&others, PEERS_MAX, &mut rand::rng()) {
        links[at].keep();
    }
}
