//! Wraps every connection, so that its streams end with it and every byte that they receive is counted.
//!
//! Yamux does not wake the streams of a connection that this side closes, and its close waits for a socket that a dead
//! path never drains.

use super::Cutoff;
use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, StreamMuxerExt as _, SubstreamBox};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

/// How long a clean close may take before the connection is dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Watched {
    inner: StreamMuxerBox,
    received_bytes: Arc<AtomicU64>,
    closed: CancellationToken,
    close_deadline: Option<Pin<Box<Sleep>>>,
}

impl Watched {
    pub fn new(inner: StreamMuxerBox, received_bytes: Arc<AtomicU64>) -> Self {
        Self { inner, received_bytes, closed: CancellationToken::new(), close_deadline: None }
    }

    fn watch(&self, inner: SubstreamBox) -> Substream {
        Substream {
            inner,
            received_bytes: Arc::clone(&self.received_bytes),
            reading: Cutoff::new(&self.closed),
            writing: Cutoff::new(&self.closed),
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl StreamMuxer for Watched {
    type Substream = Substream;
    type Error = io::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Substream>> {
        self.inner.poll_inbound_unpin(cx).map_ok(|stream| self.watch(stream))
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Substream>> {
        self.inner.poll_outbound_unpin(cx).map_ok(|stream| self.watch(stream))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.closed.cancel();
        if let Poll::Ready(closed) = self.inner.poll_close_unpin(cx) {
            return Poll::Ready(closed);
        }

        let deadline = self.close_deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(CLOSE_TIMEOUT)));
        deadline.as_mut().poll(cx).map(Ok)
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        self.inner.poll_unpin(cx)
    }
}

pub(super) struct Substream {
    inner: SubstreamBox,
    received_bytes: Arc<AtomicU64>,
    reading: Cutoff,
    writing: Cutoff,
}

impl AsyncRead for Substream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_read(cx, buf);
        if let Poll::Ready(Ok(count)) = polled {
            self.received_bytes.fetch_add(count as u64, Ordering::Relaxed);
        }
        self.reading.apply(cx, polled)
    }
}

impl AsyncWrite for Substream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.writing.apply(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_flush(cx);
        self.writing.apply(cx, polled)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_close(cx);
        self.writing.apply(cx, polled)
    }
}
