//! Outgoing negotiation messages: batched per tick by peer and class, and packed into frames that are signed once each.

use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_core::negotiation::Notice;
use consensus_core::negotiation::{Message, MessageClass, Progress, notice_frame, seal_frames};
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use node_mesh::{MeshError, MeshHandle, StreamClass};
use node_telemetry::trace::TraceId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Maximum distinct trace ids per peer and tick. A frame carries one trace id, so each needs its own frame; further
/// messages share a frame without one.
const TRACES_PER_TICK: usize = 8;
/// How long the report of a run's start waits to share a frame, such as that of its end.
const STARTED_WAIT: Duration = Duration::from_millis(20);

/// Sends frames to peers. Implemented by the mesh and by test doubles.
pub trait PeerSender: Send + Sync {
    /// Queues a frame; never blocks.
    ///
    /// # Errors
    /// [`MeshError`] if the frame cannot be queued; nothing was sent.
    fn send_frame(&self, to: MemberId, class: StreamClass, frame: Bytes) -> Result<(), MeshError>;
}

impl PeerSender for MeshHandle {
    fn send_frame(&self, to: MemberId, class: StreamClass, frame: Bytes) -> Result<(), MeshError> {
        self.send(to, class, frame)
    }
}

/// Signs batches of statements.
#[derive(Clone)]
pub struct FrameSigner {
    pub(super) key: Arc<SigningKey>,
    federation: Federation,
    sequence: Arc<AtomicU64>,
}

impl FrameSigner {
    /// Creates a signer for `key` in `federation`. The sequence number only counts this process's frames; statements
    /// are identified by task, fence and offer.
    pub fn new(key: Arc<SigningKey>, federation: Federation, incarnation: u64) -> Self {
        Self { key, federation, sequence: Arc::new(AtomicU64::new(incarnation << 40)) }
    }

    fn seal(&self, body: Vec<u8>) -> Vec<u8> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        Envelope::seal(StatementKind::ProviderStatements, self.federation, &self.key, sequence, body).to_bytes()
    }
}

/// Packs, signs and queues messages to one peer. Returns false if any frame could not be queued.
pub fn send_now(peers: &dyn PeerSender, seal: &FrameSigner, to: MemberId, messages: &[Message]) -> bool {
    let class = match messages.first().map(|message| message.class()) {
        Some(MessageClass::RunEvent) => StreamClass::RunEvents,
        _ => StreamClass::Negotiation,
    };
    let frames = seal_frames(to, messages, |body| seal.seal(body));
    frames.into_iter().all(|frame| peers.send_frame(to, class, frame.into()).is_ok())
}

/// Queues a notice. If it is lost, the state machine repeats it.
pub(super) fn send_notice(peers: &dyn PeerSender, to: MemberId, notice: &Notice) {
    if let Err(error) = peers.send_frame(to, StreamClass::Negotiation, notice_frame(notice).into()) {
        tracing::debug!(member = %to, %error, "failed to send notice");
    }
}

/// The unsent messages of one class to one peer.
struct Lane {
    due: Instant,
    /// Each message with the time when it was queued.
    by_trace: BTreeMap<TraceId, Vec<(Instant, Message)>>,
}

/// Messages to send at the end of the current tick, or shortly after.
#[derive(Default)]
pub struct Outgoing {
    by_lane: BTreeMap<(MemberId, bool), Lane>,
}

impl Outgoing {
    /// Queues a message that belongs to the request `trace`.
    pub fn push(&mut self, to: MemberId, trace: TraceId, message: Message) {
        if let Message::Renew(renew) = &message {
            tracing::debug!(target: "lease_renewal", member = %to, round = renew.round, "requesting lease renewal");
        }
        let (now, run_event) = (Instant::now(), message.class() == MessageClass::RunEvent);
        let is_start = matches!(message, Message::Progress(_, Progress::Started { .. }));
        let due = if is_start { now + STARTED_WAIT } else { now };
        let lane = self.by_lane.entry((to, run_event)).or_insert_with(|| Lane { due, by_trace: BTreeMap::new() });
        lane.due = lane.due.min(due);
        // The peer remembers the trace from its first message about a task, so only that one is worth another frame.
        let is_first = matches!(message, Message::Ask(_) | Message::Award(_) | Message::Adopt(_));
        let frames_max = if is_first { TRACES_PER_TICK } else { 1 };
        let room = lane.by_trace.len() < frames_max || lane.by_trace.contains_key(&trace);
        lane.by_trace.entry(if room { trace } else { TraceId::NONE }).or_default().push((now, message));
    }

    /// When to call [`Self::flush`] for the messages that it has left.
    pub fn due(&self) -> Option<Instant> {
        self.by_lane.values().map(|lane| lane.due).min()
    }

    /// Sends the messages to each peer for which one is due. Returns the batches that could not be sent in full.
    pub fn flush(&mut self, peers: &dyn PeerSender, seal: &FrameSigner) -> Vec<(MemberId, Vec<Message>)> {
        let (now, mut unsent) = (Instant::now(), Vec::new());
        for ((to, _), lane) in self.by_lane.extract_if(.., |_, lane| lane.due <= now) {
            for (trace, queued) in lane.by_trace {
                let messages: Vec<_> = queued.into_iter().map(|(at, message)| aged(message, now - at)).collect();
                if !trace.sync_scope(|| send_now(peers, seal, to, &messages)) {
                    unsent.push((to, messages));
                }
            }
        }
        unsent
    }
}

/// Adds the time that the report of a start has `waited` to the age that it states.
fn aged(mut message: Message, waited: Duration) -> Message {
    if let Message::Progress(_, Progress::Started { since_ms }) = &mut message {
        *since_ms += waited.as_millis() as u64;
    }
    message
}
