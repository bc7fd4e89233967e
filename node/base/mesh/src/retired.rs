//! Stream protocols that this release no longer speaks. `node-migrate` says which they are, and what to send on them.

use crate::core::Core;
use crate::frame::{Frame, FrameKind, Hello, Welcome, send_welcome};
use crate::lane::{OPEN_TIMEOUT, send_hello};
use crate::pipe::FrameReader;
use crate::{MeshError, MeshHandle, StreamClass};
use bytes::{Bytes, BytesMut};
use cpi::ids::MemberId;
use futures::StreamExt as _;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::{PeerId, Stream, StreamProtocol};
use libp2p_stream::IncomingStreams;
use node_telemetry::trace::TraceId;
use std::io;
use std::sync::Arc;
use tokio::sync::broadcast;

/// How many frames a reader of [`MeshHandle::retired_frames`] can fall behind.
pub(super) const UNREAD_FRAMES_MAX: usize = 128;

/// What a member of the previous release gets instead of service.
#[derive(Clone, Copy, Default)]
pub struct Retired {
    /// The names that begin the greeting.
    pub capabilities: &'static [&'static str],
    /// Each protocol's name, and the class whose limits apply. One-way frames on them reach no handler.
    pub protocols: &'static [(&'static str, StreamClass)],
    /// The error that every request on them gets.
    pub refusal: &'static str,
}

/// Accepts the streams of one retired protocol until the mesh stops.
pub(super) async fn accept(core: Arc<Core>, class: StreamClass, mut incoming: IncomingStreams) {
    while let Some(Some((peer, stream))) = core.stop.run_until_cancelled(incoming.next()).await {
        let mesh = Arc::clone(&core);
        core.spawn(async move { drop(refuse(&mesh, class, peer, stream).await) });
    }
}

async fn refuse(core: &Core, class: StreamClass, peer: PeerId, mut stream: Stream) -> io::Result<()> {
    let Some(link) = core.link_of_peer(&peer) else { return Ok(()) };
    tokio::time::timeout(OPEN_TIMEOUT, stream.read_exact(&mut [0; Hello::BYTES])).await??;
    if class == StreamClass::Bulk {
        return send_welcome(&mut stream, Welcome::Unserved).await;
    }

    let replaced = link.replace_inbound(class.into());
    send_welcome(&mut stream, Welcome::Yes).await?;

    let (reader, mut writer) = stream.split();
    let mut frames = FrameReader::new(core, class.into(), reader);
    while let Some(Ok(frame)) = replaced.run_until_cancelled(frames.next()).await {
        if frame.kind == FrameKind::Request {
            let payload = Bytes::from_static(core.handlers.retired.refusal.as_bytes());
            writer.write_all(&encoded(&Frame { kind: FrameKind::Failed, deadline_ms: 0, payload, ..frame })).await?;
            writer.flush().await?;
        } else if frame.kind == FrameKind::OneWay && matches!(class, StreamClass::Negotiation | StreamClass::Custody) {
            // This fails only if nobody reads them.
            let _ = core.retired_frames.send((link.member, frame.payload));
        }
    }
    Ok(())
}

fn encoded(frame: &Frame) -> BytesMut {
    let mut bytes = BytesMut::new();
    frame.encode(&mut bytes);
    bytes
}

impl MeshHandle {
    /// The one-way frames that arrive on retired protocols of the negotiation and custody classes, each with its sender.
    pub fn retired_frames(&self) -> broadcast::Receiver<(MemberId, Bytes)> {
        self.core.retired_frames.subscribe()
    }

    /// Sends one-way frames on a new stream of a retired protocol, and waits until the member has read them.
    pub async fn send_retired(&self, to: MemberId, protocol: &'static str, frames: &[Bytes]) -> Result<(), MeshError> {
        let link = self.core.link(to)?;
        let sending = async {
            let mut control = self.core.urgent_control.clone();
            let stream = control.open_stream(link.peer, StreamProtocol::new(protocol)).await.ok()?;
            let mut stream = send_hello(&self.core, to, StreamClass::Negotiation, stream, &[]).await.ok()?;

            for payload in frames.iter().cloned() {
                let trace = TraceId::current();
                let frame = Frame { kind: FrameKind::OneWay, correlation: 0, deadline_ms: 0, trace, payload };
                stream.write_all(&encoded(&frame)).await.ok()?;
            }
            stream.close().await.ok()?;

            // The member closes or resets its half when it has reached the end.
            let _ = stream.read(&mut [0]).await;
            Some(())
        };

        tokio::time::timeout(OPEN_TIMEOUT, sending).await.ok().flatten().ok_or(MeshError::Unreachable { member: to })
    }
}
