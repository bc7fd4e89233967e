//! Bulk streams, one per transfer, for artifacts and snapshots. The transport's flow control provides backpressure.
//!
//! A transfer gets a [direct connection](crate::direct) if there is a way. Short requests, and transfers without one, are
//! streams of the control connection. A peer may open only a few of those, so their receive windows cannot fill the
//! connection's. They can fill its send window, and then give way to other traffic.

mod stream;

pub use stream::BulkStream;

use crate::core::Core;
use crate::direct::{self, Options, Purpose};
use crate::frame::{Welcome, send_welcome};
use crate::lane::{OPEN_TIMEOUT, open_stream};
use crate::link::Link;
use crate::stats::add;
use crate::{MeshError, MeshHandle, StreamClass};
use bytes::Bytes;
use cpi::ids::MemberId;
use futures::io::AsyncReadExt as _;
use libp2p::Stream;
use std::sync::Arc;

/// Opens a stream of the control connection.
pub(super) async fn open(core: &Arc<Core>, member: MemberId, header: Bytes) -> Result<BulkStream, MeshError> {
    let class = StreamClass::Bulk;
    let bytes_max = class.limits().frame_bytes_max;
    if header.len() > bytes_max {
        return Err(MeshError::TooLarge { class, bytes: header.len(), bytes_max });
    }
    if member == core.me {
        let handler =
            core.handlers.bulk.clone().ok_or(MeshError::Refused { member, reason: "bulk is not served here" })?;
        let (here, there) = BulkStream::local_pair();
        core.tasks.spawn(async move { handler.on_bulk(member, header, there).await });
        return Ok(here);
    }
    let link = core.reach(member, OPEN_TIMEOUT).await?;
    if !*link.connected.borrow() {
        return Err(MeshError::Unreachable { member });
    }
    let mut opening = Vec::with_capacity(4 + header.len());
    opening.extend_from_slice(&(header.len() as u32).to_be_bytes());
    opening.extend_from_slice(&header);
    let stream = tokio::time::timeout(OPEN_TIMEOUT, open_stream(core, member, link.peer, class, &opening))
        .await
        .map_err(|_| MeshError::Unreachable { member })??;
    add(&core.stats.class(class).frames_out, 1);
    Ok(BulkStream::shared(stream))
}

impl MeshHandle {
    /// Opens one of the parallel streams of a large transfer: a direct connection if `direct` is set and there is a way,
    /// and otherwise a stream of the mesh's connection. Those are few and callers queue for them, so close one after
    /// some seconds.
    pub async fn open_parallel(&self, to: MemberId, header: Bytes, direct: bool) -> Result<BulkStream, MeshError> {
        let link = self.core.reach(to, OPEN_TIMEOUT).await?;
        let options = Options { allows_tcp: direct, is_tunnel: false };
        if let Some(stream) = direct::open(&self.core, &link, &header, options).await {
            return Ok(stream);
        }

        let permit = Arc::clone(&link.parallel_permits).acquire_owned().await.ok();
        Ok(open(&self.core, to, header).await?.holding(permit))
    }

    /// Like [`Self::open_parallel`], for the only stream of a transfer. It does not queue.
    pub async fn open_transfer(&self, to: MemberId, header: Bytes, direct: bool) -> Result<BulkStream, MeshError> {
        match self.open_direct(to, header.clone(), direct).await? {
            Some(stream) => Ok(stream),
            None => open(&self.core, to, header).await,
        }
    }

    /// Like [`Self::open_transfer`], but returns `None` instead of a stream of the mesh's connection.
    pub async fn open_direct(
        &self,
        to: MemberId,
        header: Bytes,
        direct: bool,
    ) -> Result<Option<BulkStream>, MeshError> {
        if to == self.core.me {
            return Ok(None);
        }

        let link = self.core.reach(to, OPEN_TIMEOUT).await?;
        let options = Options { allows_tcp: direct, is_tunnel: false };
        Ok(direct::open(&self.core, &link, &header, options).await)
    }

    /// Names the TCP congestion control with which this node sends. Only the first call counts.
    pub fn set_congestion_control(&self, name: &str) {
        if !name.is_empty() {
            let _ = self.core.sockets.congestion_control.set(name.to_owned());
        }
    }
}

/// Reads the header of an inbound bulk stream and passes the stream to the handler.
pub(super) async fn serve(core: Arc<Core>, link: Arc<Link>, mut stream: Stream) {
    let bytes_max = StreamClass::Bulk.limits().frame_bytes_max;
    let header = tokio::time::timeout(OPEN_TIMEOUT, async {
        let mut length = [0; 4];
        stream.read_exact(&mut length).await?;
        let length = u32::from_be_bytes(length) as usize;
        if length > bytes_max {
            return Ok(Err(length));
        }
        let mut header = vec![0; length];
        stream.read_exact(&mut header).await?;
        Ok::<_, std::io::Error>(Ok(header))
    })
    .await;
    let header = match header {
        Ok(Ok(Ok(header))) => Bytes::from(header),
        Ok(Ok(Err(bytes))) => {
            let what = crate::frame::FrameError::TooLarge { bytes, bytes_max };
            return core.bad_frame(link.peer, link.member, StreamClass::Bulk.into(), &what);
        }
        _ => return,
    };
    if core.handlers.bulk.is_none() && Purpose::from_header(&header).is_none() {
        let _ = send_welcome(&mut stream, Welcome::Unserved).await;
        return;
    }
    let Ok(permit) = Arc::clone(&link.bulk_permits).try_acquire_owned() else {
        add(&core.stats.class(StreamClass::Bulk).busy, 1);
        let _ = send_welcome(&mut stream, Welcome::Busy).await;
        return;
    };
    add(&core.stats.class(StreamClass::Bulk).frames_in, 1);
    if send_welcome(&mut stream, Welcome::Yes).await.is_err() {
        return;
    }
    direct::dispatch(core, link, header, BulkStream::shared(stream).holding(Some(permit))).await;
}
