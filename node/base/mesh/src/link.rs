//! The link to one member: its state, outgoing lanes and inbound streams.

use crate::class::Channel;
use crate::core::Core;
use crate::direct::Access;
use crate::lane::{Lane, LaneTask};
use crate::paths::pacing::Pacing;
use crate::paths::{ControlPath, Paths};
use crate::peers::{PeerView, RoundTrips};
use crate::{BulkStream, MeshError, StreamClass, transport};
use cpi::ids::MemberId;
use libp2p::PeerId;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

/// Measurements that one member may have this node make at once.
const TRIALS_MAX: usize = 2;

pub(super) struct Link {
    pub member: MemberId,
    pub peer: PeerId,
    /// Whether the member is connected. Also notifies when one connection replaces another.
    pub connected: watch::Sender<bool>,
    /// Whether this node redials the member whenever it is disconnected.
    is_kept: AtomicBool,
    /// Cancelled when the member leaves the roster, changes its key, or the mesh stops.
    pub cancel: CancellationToken,
    /// Limits the member's inbound bulk streams.
    pub bulk_permits: Arc<Semaphore>,
    /// Limits the streams of parallel transfers that this node opens, so that they leave half for other transfers.
    pub parallel_permits: Arc<Semaphore>,
    /// Limits the member's direct connections, and identifies them.
    pub direct_permits: Arc<Semaphore>,
    pub direct_token: [u8; 32],
    /// Limits the measurements that the member requests.
    pub trial_permits: Semaphore,
    /// The bytes that the member's control connections have delivered.
    pub received_bytes: Arc<AtomicU64>,
    pub late_ping: Notify,
    pub pacing: Pacing,
    paths: Mutex<Paths>,
    /// What the member has granted for direct connections. Each control connection has its own.
    access: Mutex<Arc<tokio::sync::Mutex<Access>>>,
    /// By channel; bulk has none.
    lanes: Vec<Option<Lane>>,
    state: Mutex<LinkState>,
    inbound: Mutex<[Option<CancellationToken>; Channel::COUNT]>,
    inbound_pings: Mutex<CancellationToken>,
}

#[derive(Default)]
pub(super) struct LinkState {
    /// When the member was first dialled on demand; `None` for a chosen peer.
    pub first_dialled: Option<Instant>,
    pub round_trips: RoundTrips,
    pub last_seen: Option<Instant>,
    /// When the current or last control connection was established.
    connected_at: Option<Instant>,
    pub agent: Option<String>,
    pub score: f64,
}

impl Link {
    /// Creates the link and starts its lanes, its pings and the monitor of its paths.
    pub fn start(core: &Arc<Core>, member: MemberId, peer: PeerId) -> Arc<Self> {
        let (connected, _) = watch::channel(false);
        let cancel = core.stop.child_token();
        let start = |channel| {
            let (lane, task) = LaneTask::new(core, member, peer, channel, connected.subscribe(), cancel.clone());
            core.tasks.spawn(task.run());
            lane
        };
        let lanes = Channel::all().map(|it| (it.class() != StreamClass::Bulk).then(|| start(it))).collect();
        let link = Arc::new(Self {
            member,
            peer,
            connected,
            is_kept: AtomicBool::new(false),
            cancel,
            bulk_permits: Arc::new(Semaphore::new(StreamClass::Bulk.limits().serving_max)),
            parallel_permits: Arc::new(Semaphore::new(StreamClass::Bulk.limits().serving_max / 2)),
            direct_permits: Arc::new(Semaphore::new(crate::direct::SERVING_MAX)),
            direct_token: rand::random(),
            trial_permits: Semaphore::new(TRIALS_MAX),
            received_bytes: core.sockets.received_from(peer),
            late_ping: Notify::new(),
            pacing: Pacing::default(),
            paths: Mutex::default(),
            access: Mutex::default(),
            lanes,
            state: Mutex::default(),
            inbound: Mutex::default(),
            inbound_pings: Mutex::default(),
        });
        core.tasks.spawn(crate::ping::measure(Arc::clone(core), Arc::clone(&link)));
        core.spawn(crate::paths::monitor::run(Arc::clone(core), Arc::clone(&link)));
        link
    }

    pub fn with_paths<R>(&self, change: impl FnOnce(&mut Paths) -> R) -> R {
        change(&mut self.paths.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records a new control connection, and returns whether it replaces one.
    pub fn connect(&self, path: ControlPath) -> bool {
        let replaces = *self.connected.borrow();
        self.with_paths(|paths| paths.connected(path, replaces));
        self.with_state(|state| {
            state.last_seen = Some(Instant::now());
            state.connected_at = state.last_seen;
        });
        *self.access.lock().unwrap_or_else(PoisonError::into_inner) = Arc::default();

        self.connected.send_replace(true)
    }

    /// Whether one control connection has lasted from `since` until now.
    pub fn has_been_connected_since(&self, since: Instant) -> bool {
        *self.connected.borrow() && self.with_state(|state| state.connected_at.is_some_and(|at| at <= since))
    }

    pub fn access(&self) -> Arc<tokio::sync::Mutex<Access>> {
        Arc::clone(&self.access.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The member that relays the control connection.
    pub fn relay(&self) -> Option<MemberId> {
        self.with_paths(|paths| paths.control.as_ref()?.relay)
    }

    /// Cancelled when the direct connections that exist now must end.
    pub fn route_ended(&self) -> CancellationToken {
        self.with_paths(|paths| paths.route_ended.clone())
    }

    /// Paces a new direct connection, and records the congestion control that the kernel gave it.
    pub fn note_socket(&self, stream: &BulkStream) {
        let is_remote =
            stream.tcp().and_then(|socket| socket.peer_addr().ok()).is_some_and(|it| !it.ip().is_loopback());
        if is_remote && let Some(socket) = stream.lend_socket() {
            self.pacing.add(socket);
        }
        if let Some(name) = stream.tcp().and_then(transport::congestion_control_of) {
            self.with_paths(|paths| paths.congestion_control = Some(name));
        }
    }

    /// Whether this node redials the member whenever it is disconnected.
    pub fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Relaxed)
    }

    /// Marks the link as kept and returns whether it already was.
    pub fn keep(&self) -> bool {
        self.is_kept.swap(true, Ordering::Relaxed)
    }

    /// The lane of a framed class.
    pub fn lane(&self, channel: Channel) -> Result<&Lane, MeshError> {
        if !*self.connected.borrow() {
            return Err(MeshError::Unreachable { member: self.member });
        }
        self.lanes[channel.index()]
            .as_ref()
            .ok_or(MeshError::Refused { member: self.member, reason: "bulk carries no frames" })
    }

    /// Registers a new inbound stream and cancels the previous one of its class.
    pub fn replace_inbound(&self, channel: Channel) -> CancellationToken {
        let token = self.cancel.child_token();
        let mut inbound = self.inbound.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(older) = inbound.get_mut(channel.index()).and_then(|slot| slot.replace(token.clone())) {
            older.cancel();
        }
        token
    }

    /// Like [`Self::replace_inbound`], for the stream of the member's pings.
    pub fn replace_pings(&self) -> CancellationToken {
        let token = self.cancel.child_token();
        let mut current = self.inbound_pings.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, token.clone()).cancel();
        token
    }

    pub fn with_state<R>(&self, change: impl FnOnce(&mut LinkState) -> R) -> R {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn view(&self, region: cpi::ids::RegionName) -> PeerView {
        let ms = |d: std::time::Duration| d.as_secs_f64() * 1e3;
        let connected = *self.connected.borrow();
        let control = self.with_paths(|paths| paths.control.clone()).filter(|_| connected);
        self.with_state(|state| PeerView {
            member: self.member,
            region,
            connected,
            rtt_ms: state.round_trips.smoothed().map(ms),
            rtt_p99_ms: state.round_trips.p99().map(ms),
            last_seen_ms: state.last_seen.map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)),
            address: control.as_ref().filter(|path| !path.is_relayed()).map(|path| path.address.to_string()),
            relay: control.as_ref().and_then(|path| path.relay),
            agent: state.agent.clone(),
            score: state.score,
        })
    }
}
