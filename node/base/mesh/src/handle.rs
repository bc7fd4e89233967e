//! The handle that drivers hold: cheap to clone, none of its methods blocks.

use crate::class::Channel;
use crate::core::{Command, Core};
use crate::gossip::Subscription;
use crate::stats::add;
use crate::{
    BulkStream, GossipTopic, MeshError, MeshStats, PeerEvent, PeerView, RosterEntry, StreamClass, Topic, TopicHandler,
    bulk,
};
use bytes::Bytes;
use consensus_base::release::Release;
use consensus_base::shared::Shared;
use cpi::ids::MemberId;
use node_telemetry::background::supervise;
use node_telemetry::trace::TraceId;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, mpsc, watch};

/// Sends messages to other members. Messages to this node's own id are delivered without the network.
#[derive(Clone)]
pub struct MeshHandle {
    pub(super) core: Shared<Arc<Core>>,
}

impl MeshHandle {
    pub(super) fn of(core: &Arc<Core>) -> Self {
        Self { core: Shared::new(Arc::clone(core)) }
    }

    /// This node's member id.
    pub fn me(&self) -> MemberId {
        self.core.me
    }

    /// Queues a one-way frame. Delivered at most once, in order among the frames of its peer and class.
    ///
    /// # Errors
    /// [`MeshError`]: `Busy` if the queue is full, `Unreachable` without a connection, `Unknown`, `TooLarge`.
    pub fn send(&self, to: MemberId, class: StreamClass, frame: Bytes) -> Result<(), MeshError> {
        let sent = if to == self.core.me {
            self.send_local(class, frame)
        } else if let Some(links) = self.core.simulated_links.get() {
            links.send(to, class, frame)
        } else {
            let link = self.core.link(to)?;
            self.core.keep(&link);
            link.lane(class.into())?.send(frame)
        };
        self.count_busy(class.into(), &sent);
        sent
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// [`MeshError`]; after `Deadline` or `Disconnected`, the peer may still have acted on the request.
    pub async fn request(
        &self,
        to: MemberId,
        class: StreamClass,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, MeshError> {
        self.request_on(to, class.into(), frame, deadline).await
    }

    pub(super) async fn request_on(
        &self,
        to: MemberId,
        channel: Channel,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, MeshError> {
        if to == self.core.me {
            return self.request_local(to, channel, frame, deadline).await;
        }
        if let Some(links) = self.core.simulated_links.get() {
            return self.request_simulated(&**links, to, channel, frame, deadline).await;
        }
        let began = Instant::now();
        let link = self.core.reach(to, deadline).await?;
        let left = deadline.saturating_sub(began.elapsed());
        let response = link.lane(channel)?.request(frame, left).await.map_err(|error| match error {
            MeshError::Deadline { .. } => missed(to, channel.class(), deadline),
            other => other,
        });
        self.count_busy(channel, &response);
        response
    }

    /// Opens a dedicated stream for an artifact or snapshot. `header` describes the transfer and is at most 64 KiB.
    ///
    /// # Errors
    /// [`MeshError`]; `Busy` if the peer serves too many bulk streams of ours already.
    pub async fn open_bulk(&self, to: MemberId, header: Bytes) -> Result<BulkStream, MeshError> {
        bulk::open(&self.core, to, header).await
    }

    /// Publishes gossip to all subscribers. Delivery is best-effort.
    ///
    /// # Errors
    /// `Publish` if the payload is too large or the queue is full; `Stopped` after shutdown.
    pub fn publish(&self, topic: Topic, payload: Bytes) -> Result<(), MeshError> {
        self.gossip(topic.into(), payload)
    }

    /// Joins a gossip topic. Members that have not joined it neither receive nor forward its messages.
    pub fn subscribe(&self, topic: GossipTopic, handler: Arc<dyn TopicHandler>) {
        let new = Subscription::new(topic, handler);
        self.core.subscriptions.rcu(|known| known.iter().chain([&new]).cloned().collect::<Vec<_>>());
        let _ = self.core.commands.send(Command::Subscribe(topic.name));
    }

    /// As [`Self::publish`], for any topic.
    pub fn gossip(&self, topic: GossipTopic, payload: Bytes) -> Result<(), MeshError> {
        if payload.len() > topic.bytes_max {
            let reason = format!("{} bytes exceed the limit of {} for {}", payload.len(), topic.bytes_max, topic.name);
            return Err(MeshError::Publish { reason });
        }
        self.core.publishes.try_send((topic.name, payload)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => MeshError::Publish { reason: "the gossip queue is full".into() },
            mpsc::error::TrySendError::Closed(_) => MeshError::Stopped,
        })
    }

    /// Installs the registry's roster. Peers that are not in it are disconnected and their traffic is refused.
    pub fn set_roster(&self, roster: Vec<RosterEntry>) {
        self.core.set_roster(roster, None);
    }

    /// As [`Self::set_roster`], and refuses even the join protocol to `expelled` transport keys.
    pub fn set_roster_and_expelled(&self, roster: Vec<RosterEntry>, expelled: Vec<[u8; 32]>) {
        self.core.set_roster(roster, Some(expelled));
    }

    /// Drops other members' one-way frames while `is_muted` holds, as a partition would. Later calls have no effect.
    pub fn mute(&self, is_muted: impl Fn(MemberId, StreamClass) -> bool + Send + Sync + 'static) {
        let _ = self.core.mute.set(Box::new(is_muted));
    }

    /// Whether [`Self::mute`] applies to these frames now.
    pub fn is_muted(&self, member: MemberId, class: StreamClass) -> bool {
        self.core.is_muted(member, class)
    }

    /// The current roster.
    pub fn roster(&self) -> Vec<RosterEntry> {
        self.core.roster.load().entries()
    }

    /// All other members and what is known of them.
    pub fn peers(&self) -> Vec<PeerView> {
        let roster = self.core.roster.load();
        let links = self.core.links.load();
        links.values().filter_map(|link| Some(link.view(roster.members.get(&link.member)?.region.clone()))).collect()
    }

    /// Whether `member` is connected. A node is always connected to itself.
    pub fn is_connected(&self, member: MemberId) -> bool {
        if let Some(links) = self.core.simulated_links.get() {
            return member == self.core.me || links.peer(member).is_some();
        }
        member == self.core.me || self.core.link(member).is_ok_and(|link| *link.connected.borrow())
    }

    /// Whether `member` is connected, and the handshake of that connection is complete.
    pub fn is_greeted(&self, member: MemberId) -> bool {
        member == self.core.me || self.core.greeted.borrow().contains_key(&member)
    }

    /// Follows the other members of which [`Self::is_greeted`] holds, with their releases.
    pub fn watch_greeted(&self) -> watch::Receiver<BTreeMap<MemberId, Release>> {
        self.core.greeted.subscribe()
    }

    /// The smoothed round trip to `of`; zero to itself.
    pub fn rtt(&self, of: MemberId) -> Option<Duration> {
        if of == self.core.me {
            return Some(Duration::ZERO);
        }
        self.core.link(of).ok()?.with_state(|state| state.round_trips.smoothed())
    }

    /// The shortest of the last few round trips to `of`: the path's latency without the delays of a busy machine.
    pub fn rtt_min(&self, of: MemberId) -> Option<Duration> {
        if of == self.core.me {
            return Some(Duration::ZERO);
        }
        self.core.link(of).ok()?.with_state(|state| state.round_trips.minimum())
    }

    /// Subscribes to connects and disconnects. A receiver that lags by more than 1,024 events should read
    /// [`Self::peers`] again.
    pub fn events(&self) -> broadcast::Receiver<PeerEvent> {
        self.core.events.subscribe()
    }

    /// Waits until `member` is connected.
    ///
    /// # Errors
    /// `Unknown` if it is not in the roster, or leaves it meanwhile.
    pub async fn connected(&self, member: MemberId) -> Result<(), MeshError> {
        if member == self.core.me {
            return Ok(());
        }
        let link = self.core.link(member)?;
        self.core.keep(&link);
        let mut connected = link.connected.subscribe();
        tokio::select! {
            () = link.cancel.cancelled() => Err(MeshError::Unknown { member }),
            seen = connected.wait_for(|connected| *connected) => seen.map(drop).map_err(|_| MeshError::Stopped),
        }
    }

    /// The addresses listened on, as multiaddrs.
    pub fn listening(&self) -> Vec<String> {
        self.core.listening.lock().unwrap_or_else(PoisonError::into_inner).iter().map(ToString::to_string).collect()
    }

    /// Counters since start.
    pub fn stats(&self) -> MeshStats {
        self.core.stats()
    }

    /// Closes all connections and ends all tasks of the mesh.
    pub async fn stop(&self) {
        self.core.stop.cancel();
        self.core.tasks.close();
        self.core.tasks.wait().await;
        // Handlers hold this handle, so they would never be dropped.
        self.core.endpoints.store(Arc::default());
        self.core.subscriptions.store(Arc::default());
    }

    fn count_busy<T>(&self, channel: Channel, outcome: &Result<T, MeshError>) {
        if matches!(outcome, Err(MeshError::Busy { .. })) {
            add(&self.core.stats.class(channel).busy, 1);
        }
    }

    fn send_local(&self, class: StreamClass, frame: Bytes) -> Result<(), MeshError> {
        let member = self.core.me;
        let bytes_max = class.limits().frame_bytes_max;
        if frame.len() > bytes_max {
            return Err(MeshError::TooLarge { class, bytes: frame.len(), bytes_max });
        }
        let queue = self.core.local.get().and_then(|queues| queues.get(class.index()));
        let queue = queue.ok_or(MeshError::Refused { member, reason: "bulk carries no frames" })?;
        queue.try_send((TraceId::current(), frame)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => MeshError::Busy { member, class },
            mpsc::error::TrySendError::Closed(_) => MeshError::Stopped,
        })
    }

    pub(super) async fn request_local(
        &self,
        from: MemberId,
        channel: Channel,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, MeshError> {
        let member = self.core.me;
        if !self.core.serves(channel) {
            return Err(MeshError::Refused { member, reason: "not served here" });
        }
        match tokio::time::timeout(deadline, self.core.dispatch(from, channel, frame)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(message)) => Err(MeshError::Remote { member, message }),
            Err(_) => Err(missed(member, channel.class(), deadline)),
        }
    }
}

fn missed(member: MemberId, class: StreamClass, deadline: Duration) -> MeshError {
    MeshError::Deadline { member, class, deadline_ms: u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX) }
}

/// Delivers a node's frames to itself, in order, on one task per class.
pub(super) fn serve_local(core: &Arc<Core>) {
    let serve = |class: StreamClass| {
        let (sender, mut frames) = mpsc::channel::<(TraceId, Bytes)>(class.limits().queue_frames_max);
        let handler = core.handlers.frames.get(&class).cloned();
        let (stop, me) = (core.stop.clone(), core.me);
        core.tasks.spawn(supervise("mesh_loopback", async move {
            while let Some(Some((trace, frame))) = stop.run_until_cancelled(frames.recv()).await {
                if let Some(handler) = &handler {
                    trace.sync_scope(|| handler.on_frame(me, class, frame));
                }
            }
        }));
        sender
    };
    let _ = core.local.set(StreamClass::FRAMED.into_iter().map(serve).collect());
}
