//! Inbound streams: accepts or refuses them, passes frames to the handlers, and writes responses.

use crate::class::Channel;
use crate::core::Core;
use crate::frame::{Frame, FrameError, FrameKind, Hello, Welcome, send_welcome};
use crate::lane::OPEN_TIMEOUT;
use crate::link::Link;
use crate::pipe::{FrameReader, StreamEnd, write_frames};
use crate::stats::add;
use crate::{StreamClass, bulk, greeting};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::io::AsyncReadExt as _;
use libp2p::{PeerId, Stream};
use libp2p_stream::IncomingStreams;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// The longest error text that is sent back, in bytes.
const ERROR_BYTES_MAX: usize = 4 << 10;
/// Upper bound on a request's deadline, whatever the sender asked for.
const DEADLINE_MAX: Duration = Duration::from_secs(300);
/// Maximum responses queued for one stream.
const RESPONSES_MAX: usize = 1024;

/// Accepts inbound streams of one class until the mesh stops.
pub(super) async fn accept(core: Arc<Core>, channel: Channel, mut incoming: IncomingStreams) {
    while let Some(Some((peer, stream))) = core.stop.run_until_cancelled(incoming.next()).await {
        core.tasks.spawn(greet(Arc::clone(&core), channel, peer, stream));
    }
}

/// Reads the hello, then serves or refuses the stream.
async fn greet(core: Arc<Core>, channel: Channel, peer: PeerId, mut stream: Stream) {
    let mut hello = [0; Hello::BYTES];
    if !matches!(tokio::time::timeout(OPEN_TIMEOUT, stream.read_exact(&mut hello)).await, Ok(Ok(()))) {
        return;
    }
    let link = core.link_of_peer(&peer);
    let welcome = match (Hello::from_bytes(&hello), &link) {
        (_, None) => Welcome::NotAdmitted,
        (None, _) => Welcome::OtherFederation,
        (Some(hello), _) if hello.federation.id != core.federation.id => Welcome::OtherFederation,
        (Some(hello), _) if hello.federation.epoch < core.federation.epoch => Welcome::OlderEpoch,
        (Some(_), Some(_)) if channel.class() == StreamClass::Bulk => Welcome::Yes,
        (Some(_), Some(_)) if core.serves(channel) => Welcome::Yes,
        (Some(_), Some(_)) => Welcome::Unserved,
    };
    let (Welcome::Yes, Some(link)) = (welcome, link) else {
        if welcome != Welcome::Unserved {
            add(&core.stats.refused, 1);
            tracing::warn!(%peer, class = channel.name(), reason = welcome.reason(), "stream refused");
        }
        let _ = tokio::time::timeout(OPEN_TIMEOUT, send_welcome(&mut stream, welcome)).await;
        return;
    };
    if channel.class() == StreamClass::Bulk {
        return bulk::serve(core, link, stream).await;
    }
    let replaced = link.replace_inbound(channel);
    if send_welcome(&mut stream, Welcome::Yes).await.is_err() {
        return;
    }
    if channel == Channel::Calls && greeting::send(&core, &mut stream).await.is_err() {
        return;
    }
    let ended = tokio::select! {
        biased;
        () = replaced.cancelled() => return,
        ended = serve(&core, &link, channel, stream) => ended,
    };
    match ended {
        StreamEnd::Violation(what) => core.bad_frame(peer, link.member, channel, &what),
        StreamEnd::Io(error) => tracing::debug!(member = %link.member, class = channel.name(), %error, "stream broke"),
        StreamEnd::Closed => {}
    }
}

async fn serve(core: &Arc<Core>, link: &Link, channel: Channel, stream: Stream) -> StreamEnd {
    let (reader, writer) = stream.split();
    let (responses, mut waiting) = mpsc::channel(channel.limits().serving_max.min(RESPONSES_MAX));
    tokio::select! {
        ended = read_frames(core, link, channel, reader, responses) => ended,
        ended = write_frames(core, channel, &mut waiting, |_| true, writer) => ended,
    }
}

async fn read_frames(
    core: &Arc<Core>,
    link: &Link,
    channel: Channel,
    reader: impl futures::AsyncRead + Unpin,
    responses: mpsc::Sender<Frame>,
) -> StreamEnd {
    let permits = Arc::new(Semaphore::new(channel.limits().serving_max));
    let mut frames = FrameReader::new(core, channel, reader);
    loop {
        let frame = match frames.next().await {
            Ok(frame) => frame,
            Err(ended) => return ended,
        };
        let wants_response = frame.kind == FrameKind::Request;
        match frame.kind {
            FrameKind::OneWay if let Channel::Class(class) = channel => {
                if !core.is_muted(link.member, class)
                    && let Some(handler) = core.handlers.frames.get(&class)
                {
                    frame.trace.sync_scope(|| handler.on_frame(link.member, class, frame.payload));
                }
            }
            FrameKind::Request | FrameKind::OneWay => match Arc::clone(&permits).try_acquire_owned() {
                Ok(permit) => {
                    let (server, responses, from) = (Arc::clone(core), responses.clone(), link.member);
                    let trace = frame.trace;
                    let mut served = Box::pin(trace.scope(async move {
                        let response = answer(&server, from, channel, frame).await;
                        if let Some(response) = response.filter(|_| wants_response) {
                            let _ = responses.send(response).await;
                        }
                        drop(permit);
                    }));
                    // Poll once inline, so that requests start in arrival order; spawn the rest.
                    if futures::poll!(served.as_mut()).is_pending() {
                        let cancel = link.cancel.clone();
                        core.tasks.spawn(async move {
                            tokio::select! {
                                () = cancel.cancelled() => {}
                                () = served => {}
                            }
                        });
                    }
                }
                Err(_) => {
                    add(&core.stats.class(channel).busy, 1);
                    if wants_response {
                        let busy = Frame { kind: FrameKind::Busy, payload: Bytes::new(), deadline_ms: 0, ..frame };
                        // If the response queue is full too, the peer's request times out.
                        let _ = responses.try_send(busy);
                    }
                }
            },
            other @ (FrameKind::Response | FrameKind::Failed | FrameKind::Busy) => {
                return StreamEnd::Violation(FrameError::Kind(other as u8));
            }
        }
    }
}

/// Runs the handler and builds the response frame. Returns `None` if the deadline passes.
async fn answer(core: &Core, from: cpi::ids::MemberId, channel: Channel, frame: Frame) -> Option<Frame> {
    let deadline = Duration::from_millis(u64::from(frame.deadline_ms)).min(DEADLINE_MAX);
    let response = tokio::time::timeout(deadline, core.dispatch(from, channel, frame.payload)).await.ok()?;
    let (kind, payload) = match response {
        Ok(payload) if payload.len() <= channel.limits().frame_bytes_max => (FrameKind::Response, payload),
        Ok(_) => (FrameKind::Failed, Bytes::from_static(b"the response exceeds its class's size limit")),
        Err(mut message) => {
            message.truncate(message.floor_char_boundary(ERROR_BYTES_MAX));
            (FrameKind::Failed, Bytes::from(message))
        }
    };
    Some(Frame { kind, correlation: frame.correlation, deadline_ms: 0, trace: frame.trace, payload })
}
