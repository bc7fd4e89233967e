//! A lane is the outgoing half of one (peer, class) pair: a bounded queue, a long-lived stream, and the requests in
//! flight.
//!
//! One task writes queued frames in batches (one flush each) and reads responses. The stream stays open while the peer
//! is connected. If it breaks, the lane fails pending requests and reopens it with backoff; callers decide whether to
//! retry.

use crate::class::Channel;
use crate::core::Core;
use crate::frame::{Frame, FrameError, FrameKind, Hello, Welcome};
use crate::pipe::{FrameReader, StreamEnd, write_frames};
use crate::stats::add;
use crate::{MeshError, StreamClass, greeting};
use bytes::Bytes;
use consensus_base::release::Release;
use cpi::ids::MemberId;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::{PeerId, Stream};
use node_telemetry::trace::TraceId;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// Opening a stream takes two round trips; a peer that needs longer than this is broken.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum and maximum backoff after a stream fails to open.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// The sending end of a lane.
pub(super) struct Lane {
    member: MemberId,
    channel: Channel,
    queue: mpsc::Sender<Frame>,
    shared: Arc<LaneShared>,
}

#[derive(Default)]
struct LaneShared {
    queued_bytes: AtomicUsize,
    next_correlation: AtomicU64,
    pending: Mutex<HashMap<u64, oneshot::Sender<Result<Bytes, MeshError>>>>,
}

impl LaneShared {
    fn pending(&self) -> std::sync::MutexGuard<'_, HashMap<u64, oneshot::Sender<Result<Bytes, MeshError>>>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer(&self, correlation: u64, response: Result<Bytes, MeshError>) {
        let waiting = self.pending().remove(&correlation);
        if let Some(waiting) = waiting {
            let _ = waiting.send(response);
        }
    }
}

/// Removes a pending request when its caller stops waiting.
struct PendingRequestGuard<'a>(&'a LaneShared, u64);

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        self.0.pending().remove(&self.1);
    }
}

impl Lane {
    /// Queues a one-way frame.
    pub fn send(&self, payload: Bytes) -> Result<(), MeshError> {
        self.enqueue(FrameKind::OneWay, 0, 0, payload)
    }

    /// Queues a one-way frame whose handler may take up to `deadline`.
    pub fn notify(&self, payload: Bytes, deadline: Duration) -> Result<(), MeshError> {
        self.enqueue(FrameKind::OneWay, 0, u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX), payload)
    }

    /// Queues a request and waits for its response.
    pub async fn request(&self, payload: Bytes, deadline: Duration) -> Result<Bytes, MeshError> {
        let correlation = self.shared.next_correlation.fetch_add(1, Ordering::Relaxed);
        let (reply, reply_rx) = oneshot::channel();
        {
            let mut pending = self.shared.pending();
            if pending.len() >= self.channel.limits().queue_frames_max {
                return Err(MeshError::Busy { member: self.member, class: self.channel.class() });
            }
            pending.insert(correlation, reply);
        }
        let _forget = PendingRequestGuard(&self.shared, correlation);
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX).max(1);
        self.enqueue(FrameKind::Request, correlation, deadline_ms, payload)?;
        match tokio::time::timeout(deadline, reply_rx).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => Err(MeshError::Disconnected { member: self.member }),
            Err(_) => Err(MeshError::Deadline {
                member: self.member,
                class: self.channel.class(),
                deadline_ms: u64::from(deadline_ms),
            }),
        }
    }

    fn enqueue(&self, kind: FrameKind, correlation: u64, deadline_ms: u32, payload: Bytes) -> Result<(), MeshError> {
        let limits = self.channel.limits();
        let bytes = payload.len();
        if bytes > limits.frame_bytes_max {
            return Err(MeshError::TooLarge { class: self.channel.class(), bytes, bytes_max: limits.frame_bytes_max });
        }
        let before = self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let frame = Frame { kind, correlation, deadline_ms, trace: TraceId::current(), payload };
        let refused = if before + bytes > limits.queue_bytes_max {
            Some(MeshError::Busy { member: self.member, class: self.channel.class() })
        } else {
            match self.queue.try_send(frame) {
                Ok(()) => None,
                Err(mpsc::error::TrySendError::Full(_)) => {
                    Some(MeshError::Busy { member: self.member, class: self.channel.class() })
                }
                Err(mpsc::error::TrySendError::Closed(_)) => Some(MeshError::Stopped),
            }
        };
        match refused {
            None => Ok(()),
            Some(error) => {
                self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                Err(error)
            }
        }
    }
}

/// The background task that owns a lane's stream.
pub(super) struct LaneTask {
    core: Arc<Core>,
    member: MemberId,
    peer: PeerId,
    channel: Channel,
    connected: watch::Receiver<bool>,
    cancel: CancellationToken,
    queue: mpsc::Receiver<Frame>,
    shared: Arc<LaneShared>,
}

impl LaneTask {
    pub fn new(
        core: &Arc<Core>,
        member: MemberId,
        peer: PeerId,
        channel: Channel,
        connected: watch::Receiver<bool>,
        cancel: CancellationToken,
    ) -> (Lane, Self) {
        let (sender, queue) = mpsc::channel(channel.limits().queue_frames_max.min(core.queue_frames_max));
        let shared = Arc::new(LaneShared::default());
        let lane = Lane { member, channel, queue: sender, shared: Arc::clone(&shared) };
        (lane, Self { core: Arc::clone(core), member, peer, channel, connected, cancel, queue, shared })
    }

    /// Runs until the link is cancelled.
    pub async fn run(mut self) {
        let cancel = self.cancel.clone();
        tokio::select! {
            biased;
            () = cancel.cancelled() => {}
            () = self.keep_open() => {}
        }
        self.queue.close();
        self.fail_waiting(&MeshError::Unknown { member: self.member });
    }

    async fn keep_open(&mut self) {
        let mut backoff = BACKOFF.0;
        loop {
            if self.channel == Channel::Calls {
                greeting::forget(&self.core, self.member);
            }
            if self.wait_connected().await.is_err() {
                return;
            }
            let mut connection = self.connected.clone();
            let opened = tokio::select! {
                biased;
                // Nothing was written yet, so queued frames can use the next connection.
                _ = connection.changed() => continue,
                opened = tokio::time::timeout(OPEN_TIMEOUT, self.open()) => opened,
            };
            match opened {
                Ok(Ok(stream)) => {
                    backoff = BACKOFF.0;
                    let has_changed = tokio::select! {
                        biased;
                        // The old connection would still take the next frame, and lose it.
                        _ = connection.changed() => true,
                        () = self.drive(stream) => false,
                    };

                    // One-way frames that were not written yet can use the connection that replaces this one.
                    let error = MeshError::Disconnected { member: self.member };
                    if has_changed { self.fail_requests(&error) } else { self.fail_waiting(&error) }
                }
                Ok(Err(error)) => {
                    tracing::debug!(member = %self.member, class = self.channel.name(), %error, "failed to open stream");
                    self.fail_waiting(&error);
                    self.pause(backoff).await;
                    backoff = (backoff * 2).min(BACKOFF.1);
                }
                Err(_) => self.fail_waiting(&MeshError::Unreachable { member: self.member }),
            }
        }
    }

    /// Waits for a connection, failing any frames that were queued without one.
    async fn wait_connected(&mut self) -> Result<(), watch::error::RecvError> {
        loop {
            let slipped_in = tokio::select! {
                biased;
                connected = self.connected.wait_for(|connected| *connected) => return connected.map(drop),
                Some(frame) = self.queue.recv() => frame,
            };
            self.fail(slipped_in, &MeshError::Unreachable { member: self.member });
        }
    }

    /// Waits for `backoff`, or until the connection changes.
    async fn pause(&mut self, backoff: Duration) {
        let jitter = backoff.mul_f64(rand::random::<f64>() / 2.0);
        tokio::select! {
            () = tokio::time::sleep(backoff + jitter) => {}
            _ = self.connected.wait_for(|connected| !*connected) => {}
        }
    }

    async fn open(&self) -> Result<Stream, MeshError> {
        match self.channel {
            Channel::Class(class) => open_stream(&self.core, self.member, self.peer, class, &[]).await,
            Channel::Calls => greeting::open(&self.core, self.member, self.peer).await,
        }
    }

    /// Writes frames and reads responses.
    async fn drive(&mut self, stream: Stream) {
        let (reader, writer) = stream.split();
        let shared = &self.shared;
        // Skip requests whose caller has stopped waiting.
        let wanted = |frame: &Frame| {
            shared.queued_bytes.fetch_sub(frame.payload.len(), Ordering::Relaxed);
            frame.kind != FrameKind::Request || shared.pending().contains_key(&frame.correlation)
        };
        let ended = tokio::select! {
            ended = write_frames(&self.core, self.channel, &mut self.queue, wanted, writer) => ended,
            ended = read_answers(&self.core, self.member, self.channel, shared, reader) => ended,
        };
        match ended {
            StreamEnd::Violation(what) => self.core.bad_frame(self.peer, self.member, self.channel, &what),
            StreamEnd::Io(error) => {
                tracing::debug!(member = %self.member, class = self.channel.name(), %error, "stream broke");
            }
            StreamEnd::Closed => {}
        }
    }

    fn fail(&self, frame: Frame, error: &MeshError) {
        self.shared.queued_bytes.fetch_sub(frame.payload.len(), Ordering::Relaxed);
        if frame.kind == FrameKind::Request {
            self.shared.answer(frame.correlation, Err(error.clone()));
        }
    }

    fn fail_waiting(&mut self, error: &MeshError) {
        while let Ok(frame) = self.queue.try_recv() {
            self.fail(frame, error);
        }
        self.fail_requests(error);
    }

    /// Fails all requests. Those that are still queued are skipped when their turn comes.
    fn fail_requests(&self, error: &MeshError) {
        let waiting = std::mem::take(&mut *self.shared.pending());
        for (_, waiting) in waiting {
            let _ = waiting.send(Err(error.clone()));
        }
    }
}

/// Opens a stream to a member and completes the handshake. `header` is sent with the hello.
pub(super) async fn open_stream(
    core: &Core,
    member: MemberId,
    peer: PeerId,
    class: StreamClass,
    header: &[u8],
) -> Result<Stream, MeshError> {
    let mut control = core.control_for(class.into());
    let stream = control.open_stream(peer, class.protocol()).await.map_err(|error| match error {
        libp2p_stream::OpenStreamError::UnsupportedProtocol(_) => {
            let is_old = core.greeted.borrow().get(&member).is_some_and(|release| *release < Release::BASELINE);
            let reason = if is_old { "its node has yet to be upgraded" } else { Welcome::NotAdmitted.reason() };
            MeshError::Refused { member, reason }
        }
        _ => MeshError::Unreachable { member },
    })?;
    send_hello(core, member, class, stream, header).await
}

/// Sends the hello and `header` on a new stream, and reads the welcome.
pub(super) async fn send_hello(
    core: &Core,
    member: MemberId,
    class: StreamClass,
    mut stream: Stream,
    header: &[u8],
) -> Result<Stream, MeshError> {
    let unreachable = |_| MeshError::Unreachable { member };
    stream.write_all(&Hello { federation: core.federation }.to_bytes()).await.map_err(unreachable)?;
    stream.write_all(header).await.map_err(unreachable)?;
    stream.flush().await.map_err(unreachable)?;
    let mut welcome = [0];
    stream.read_exact(&mut welcome).await.map_err(unreachable)?;
    match Welcome::from_byte(welcome[0]) {
        Some(Welcome::Yes) => Ok(stream),
        Some(Welcome::Busy) => Err(MeshError::Busy { member, class }),
        Some(other) => Err(MeshError::Refused { member, reason: other.reason() }),
        None => Err(MeshError::Refused { member, reason: "it sent an unknown handshake response" }),
    }
}

async fn read_answers(
    core: &Core,
    member: MemberId,
    channel: Channel,
    shared: &LaneShared,
    reader: impl futures::AsyncRead + Unpin,
) -> StreamEnd {
    let mut frames = FrameReader::new(core, channel, reader);
    loop {
        let frame = match frames.next().await {
            Ok(frame) => frame,
            Err(ended) => return ended,
        };
        let response = match frame.kind {
            FrameKind::Response => Ok(frame.payload),
            FrameKind::Failed => {
                Err(MeshError::Remote { member, message: String::from_utf8_lossy(&frame.payload).into_owned() })
            }
            FrameKind::Busy => {
                add(&core.stats.class(channel).busy, 1);
                Err(MeshError::Busy { member, class: channel.class() })
            }
            other @ (FrameKind::OneWay | FrameKind::Request) => {
                return StreamEnd::Violation(FrameError::Kind(other as u8));
            }
        };
        shared.answer(frame.correlation, response);
    }
}
