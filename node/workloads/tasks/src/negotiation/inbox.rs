//! Incoming frames: verified and decoded on the receiving task, then queued for the driver by priority.
//!
//! New asks are shed first. If their queue is full they are declined as `busy` immediately, while messages that advance
//! or end existing work use a separate queue. Within each queue, peers take turns.

use super::outgoing::{FrameSigner, PeerSender, send_now};
use super::peer_queue::PeerQueue;
use super::results::ResultFetcher;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_core::custody;
use consensus_core::negotiation::Cause;
use consensus_core::negotiation::Notice;
use consensus_core::negotiation::{AskMode, Attempt, Decline, Message, MessageClass, SignedStatement, open_frame};
use cpi::ids::{ContentDigest, MemberId};
use cpi::reason::{Reason, ReasonCode};
use node_membership::known::KnownMembers;
use node_mesh::{FrameHandler, StreamClass};
use node_telemetry::trace::TraceId;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// Capacity of the ask queue: about one second of peak traffic. With a longer queue, senders would time out first.
pub(super) const ASKS_MAX: usize = 4_096;
/// Capacity of the queue for messages about existing work.
const CONTRACTS_MAX: usize = 65_536;
/// Capacity of the custody queue. Senders resend dropped messages.
const CUSTODY_MAX: usize = 16_384;
/// Capacity of the notice queue.
const NOTICES_MAX: usize = 1_024;
/// Maximum `Seek` messages answered per frame. Each looks up as many as 16 files and delays the next frame.
const SEEKS_PER_FRAME: usize = 64;
/// Retry delay suggested to the sender of a shed ask.
const SHED_RETRY_MS: u64 = 1_000;

/// A received message with its sender and arrival time.
#[derive(Debug)]
pub struct Incoming {
    /// The sender.
    pub from: MemberId,
    /// The decoded message.
    pub message: Message,
    /// Its signed form, if it is a statement.
    pub signed: Option<SignedStatement>,
    /// Arrival time.
    pub at: Instant,
    /// Trace id of the related request, as supplied by the sender.
    pub trace: TraceId,
}

/// The driver's receiving ends of the inbox queues.
pub struct Queues {
    pub(super) asks: Arc<PeerQueue<Incoming>>,
    pub(super) contracts: Arc<PeerQueue<Incoming>>,
    pub(super) custody: Arc<PeerQueue<(MemberId, custody::Message)>>,
    pub(super) notices: Arc<PeerQueue<(MemberId, Notice)>>,
    pub(super) answer: Arc<OnceLock<Responder>>,
}

pub(super) struct Responder {
    pub(super) peers: Arc<dyn PeerSender>,
    pub(super) seal: FrameSigner,
    pub(super) store: Arc<dyn ResultFetcher>,
}

/// Counters of rejected and dropped input.
#[derive(Debug, Default)]
pub struct InboxStats {
    /// Invalid frames, plus messages that could not be decoded.
    pub refused: AtomicU64,
    /// Asks shed because their queue was full.
    pub shed: AtomicU64,
    /// Other messages dropped because their queue was full.
    pub dropped: AtomicU64,
}

/// Handles the mesh stream classes `Negotiation`, `Custody` and `RunEvents`.
pub struct Inbox {
    me: MemberId,
    federation: Federation,
    members: KnownMembers,
    asks: Arc<PeerQueue<Incoming>>,
    contracts: Arc<PeerQueue<Incoming>>,
    custody: Arc<PeerQueue<(MemberId, custody::Message)>>,
    notices: Arc<PeerQueue<(MemberId, Notice)>>,
    answer: Arc<OnceLock<Responder>>,
    stats: InboxStats,
    held: std::sync::RwLock<Vec<HeldFolders>>,
    is_settled: OnceLock<Box<dyn Fn(Attempt) -> bool + Send + Sync>>,
}

/// Returns whether the region holds a folder, such as a dataset, for the tasks of an origin. It must not block.
pub type HeldFolders = Arc<dyn Fn(MemberId, &ContentDigest) -> bool + Send + Sync>;

/// Creates the inbox and the queues that the driver reads.
pub fn inbox(me: MemberId, federation: Federation, members: KnownMembers) -> (Arc<Inbox>, Queues) {
    let asks = Arc::new(PeerQueue::new(ASKS_MAX));
    let contracts = Arc::new(PeerQueue::new(CONTRACTS_MAX));
    let custody = Arc::new(PeerQueue::new(CUSTODY_MAX));
    let notices = Arc::new(PeerQueue::new(NOTICES_MAX));
    let answer = Arc::new(OnceLock::new());
    let stats = InboxStats::default();
    let queues = Queues {
        asks: Arc::clone(&asks),
        contracts: Arc::clone(&contracts),
        custody: Arc::clone(&custody),
        notices: Arc::clone(&notices),
        answer: Arc::clone(&answer),
    };
    (
        Arc::new(Inbox {
            me,
            federation,
            members,
            asks,
            contracts,
            custody,
            notices,
            answer,
            stats,
            held: Default::default(),
            is_settled: OnceLock::new(),
        }),
        queues,
    )
}

impl Inbox {
    /// Counters of rejected and dropped input.
    pub fn stats(&self) -> &InboxStats {
        &self.stats
    }

    /// Also reports these folders to an origin that asks which of its inputs are here.
    pub fn report_held(&self, folders: HeldFolders) {
        self.held.write().unwrap_or_else(std::sync::PoisonError::into_inner).push(folders);
    }

    /// Declines the runs for which `is_settled` holds. An origin that was restored may reuse a run's id, and that run
    /// would get no receipt. After the decline it asks under the next fence. Only the first call counts.
    pub fn decline_settled(&self, is_settled: impl Fn(Attempt) -> bool + Send + Sync + 'static) {
        let _ = self.is_settled.set(Box::new(is_settled));
    }

    /// The settled run that `message` would start again.
    fn repeated_run(&self, message: &Message) -> Option<Attempt> {
        let run = match message {
            Message::Ask(ask) if ask.mode != AskMode::Quote => Attempt { task: ask.task, fence: ask.fence },
            Message::Award(award) => Attempt { task: award.task, fence: award.fence },
            _ => return None,
        };
        self.is_settled.get()?(run).then_some(run)
    }

    fn verify(&self, from: MemberId, envelope: &[u8]) -> Result<Vec<u8>, String> {
        let opened = Envelope::open(envelope, StatementKind::ProviderStatements, &self.federation)
            .map_err(|error| error.to_string())?;
        if self.members.may_sign(from, &opened.key) {
            Ok(opened.body)
        } else {
            Err(format!("the signing key does not belong to {from}"))
        }
    }

    fn take(&self, from: MemberId, frame: &[u8]) {
        let opened = match open_frame(self.me, frame, |envelope| self.verify(from, envelope)) {
            Ok(opened) => opened,
            Err(error) => {
                self.stats.refused.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(member = %from, %error, "rejected negotiation frame");
                return;
            }
        };
        self.count_unreadable(from, opened.unreadable);
        if let Some(notice) = opened.notice
            && self.notices.try_send(from, (from, notice)).is_err()
        {
            self.stats.dropped.fetch_add(1, Ordering::Relaxed);
        }
        for attempt in opened.foreign_asks {
            let detail = "this region's node cannot decode the request: it runs an older release than the origin";
            self.decline(from, attempt, Reason::new(ReasonCode::BackendUnsupported, detail), 0);
        }
        let (at, trace) = (Instant::now(), TraceId::current());
        let mut sought = 0;
        for (message, signed) in opened.messages {
            let message = match message {
                Message::Seek(about, contents) => {
                    sought += 1;
                    if sought <= SEEKS_PER_FRAME {
                        self.report_contents(from, about, contents);
                    }
                    continue;
                }
                message => message,
            };
            if let Some(run) = self.repeated_run(&message).filter(|run| run.fence.epoch.member == from) {
                self.decline(from, run, Reason::new(ReasonCode::HoldLost, "that run has ended, and is settled"), 0);
                continue;
            }

            let is_ask = message.class() == MessageClass::Question;
            let queue = if is_ask { &self.asks } else { &self.contracts };
            match queue.try_send(from, Incoming { from, message, signed, at, trace }) {
                Ok(()) => {}
                Err(incoming) if is_ask => self.shed(incoming),
                Err(_) => {
                    self.stats.dropped.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    fn count_unreadable(&self, from: MemberId, messages: usize) {
        if messages > 0 {
            self.stats.refused.fetch_add(messages as u64, Ordering::Relaxed);
            tracing::warn!(member = %from, messages, "failed to decode messages; the sender may run a newer release");
        }
    }

    /// Custody frames are unsigned: the stream authenticates the sender.
    fn take_custody(&self, from: MemberId, frame: &[u8]) {
        match custody::open_frame(from, frame) {
            Ok((messages, unreadable)) => {
                self.count_unreadable(from, unreadable);
                for message in messages {
                    if self.custody.try_send(from, (from, message)).is_err() {
                        self.stats.dropped.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
            Err(error) => {
                self.stats.refused.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(member = %from, %error, "rejected custody frame");
            }
        }
    }

    /// Declines an ask as `busy` because its queue is full.
    fn shed(&self, incoming: Incoming) {
        self.stats.shed.fetch_add(1, Ordering::Relaxed);
        let Message::Ask(ask) = incoming.message else { return };
        let attempt = Attempt { task: ask.task, fence: ask.fence };
        self.decline(incoming.from, attempt, ReasonCode::Busy.into(), SHED_RETRY_MS);
    }

    /// Reports which of `contents` are stored here and known to be held by `origin`; others are reported as absent.
    /// Replies immediately, so the reply precedes the offer for an ask in the same frame.
    fn report_contents(&self, origin: MemberId, about: Attempt, contents: Vec<ContentDigest>) {
        let Some(answering) = self.answer.get() else { return };
        let held = self.held.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        let has = |content: &ContentDigest| {
            answering.store.has_for(origin, content) || held.iter().any(|holds| holds(origin, content))
        };
        let looked_up = contents.into_iter().map(|content| (content, has(&content)));
        let message = Message::Has(about, looked_up.collect());
        send_now(answering.peers.as_ref(), &answering.seal, origin, &[message]);
    }

    /// Declines an ask without involving the driver.
    fn decline(&self, origin: MemberId, attempt: Attempt, reason: Reason, retry_after_ms: u64) {
        let Some(answering) = self.answer.get() else { return };
        let Attempt { task, fence } = attempt;
        let decline = Decline {
            task,
            fence,
            origin,
            reason,
            retry_after_ms,
            status: Vec::new(),
            counter: None,
            cause: Cause::Other,
        };
        let message = Message::Decline(Box::new(decline));
        send_now(answering.peers.as_ref(), &answering.seal, origin, &[message]);
    }
}

#[async_trait]
impl FrameHandler for Inbox {
    async fn on_request(&self, _: MemberId, _: StreamClass, _: Bytes) -> Result<Bytes, String> {
        Err("negotiation accepts only one-way frames".to_owned())
    }

    fn on_frame(&self, from: MemberId, class: StreamClass, frame: Bytes) {
        if class == StreamClass::Custody { self.take_custody(from, &frame) } else { self.take(from, &frame) }
    }
}
