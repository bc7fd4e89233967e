//! The byte stream of a transfer, whatever carries it.

use crate::link::Link;
use crate::paths::Way;
use crate::priority::LowPriority;
use crate::transport::Cutoff;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsStream;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt as _};
use tokio_util::sync::CancellationToken;

/// Buffer size of a node's bulk stream to itself.
const LOCAL_BUFFER_BYTES: usize = 256 << 10;
/// rustls would read one record for each system call.
const READ_BYTES: usize = 128 << 10;
/// A reader that gives up after waiting this long has found its way stalled. Transfers wait for 20 s.
const STALL: Duration = Duration::from_secs(18);

/// A two-way byte stream to a member. Shutting it down ends the sending half; dropping it ends both.
pub struct BulkStream {
    inner: Inner,
    _permit: Option<OwnedSemaphorePermit>,
    route: Option<Route>,
    stalls: Option<StallReporter>,
}

enum Inner {
    /// A stream of the control connection.
    Shared(Compat<libp2p::Stream>, LowPriority),
    /// What is under a direct connection, and a duplicate of it for the link's pacing.
    Socket(BufReader<TcpStream>, OnceLock<Arc<OwnedFd>>),
    /// TLS over a socket, or over the first leg of a forwarded connection.
    Encrypted(Box<TlsStream<BulkStream>>),
    Local(DuplexStream),
}

/// Ends both halves of a direct connection when its route changes.
struct Route {
    reading: Cutoff,
    writing: Cutoff,
}

/// Reports to the link's paths if the stream is dropped after a long wait for data.
struct StallReporter {
    link: Weak<Link>,
    way: Way,
    waiting_since: Option<Instant>,
}

impl Drop for StallReporter {
    fn drop(&mut self) {
        let Some(since) = self.waiting_since.filter(|since| since.elapsed() >= STALL) else { return };
        let Some(link) = self.link.upgrade() else { return };

        // During an outage everything stalls.
        if link.has_been_connected_since(since) {
            tracing::info!(member = %link.member, way = ?self.way, "a direct connection stalled; trying other ways");
            link.with_paths(|paths| paths.stalled(Instant::now(), self.way));
        }
    }
}

impl BulkStream {
    fn of(inner: Inner) -> Self {
        Self { inner, _permit: None, route: None, stalls: None }
    }

    /// Two ends of a stream within this process.
    pub fn local_pair() -> (Self, Self) {
        let (one, other) = tokio::io::duplex(LOCAL_BUFFER_BYTES);
        (Self::of(Inner::Local(one)), Self::of(Inner::Local(other)))
    }

    pub(crate) fn shared(stream: libp2p::Stream) -> Self {
        Self::of(Inner::Shared(stream.compat(), LowPriority::default()))
    }

    pub(crate) fn socket(socket: TcpStream) -> Self {
        Self::of(Inner::Socket(BufReader::with_capacity(READ_BYTES, socket), OnceLock::new()))
    }

    pub(crate) fn encrypted(stream: TlsStream<Self>) -> Self {
        Self::of(Inner::Encrypted(Box::new(stream)))
    }

    /// Keeps `permit` until the stream is dropped.
    pub(crate) fn holding(self, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { _permit: permit, ..self }
    }

    pub(crate) fn ending_with(self, route_ended: &CancellationToken) -> Self {
        Self { route: Some(Route { reading: Cutoff::new(route_ended), writing: Cutoff::new(route_ended) }), ..self }
    }

    pub(crate) fn reporting_stalls(self, link: &Arc<Link>, way: Way) -> Self {
        Self { stalls: Some(StallReporter { link: Arc::downgrade(link), way, waiting_since: None }), ..self }
    }

    pub(crate) fn ignoring_stalls(self) -> Self {
        Self { stalls: None, ..self }
    }

    pub(crate) fn is_socket(&self) -> bool {
        matches!(self.inner, Inner::Socket(..))
    }

    /// The TCP socket that carries only this stream.
    pub(crate) fn tcp(&self) -> Option<&TcpStream> {
        match &self.inner {
            Inner::Socket(socket, _) => Some(socket.get_ref()),
            Inner::Encrypted(stream) => stream.get_ref().0.tcp(),
            Inner::Shared(..) | Inner::Local(_) => None,
        }
    }

    /// A reference to that socket which lasts as long as the stream. Only the first call gets one, so the leg of a
    /// forwarded connection is paced by the link to the relay alone.
    pub(crate) fn lend_socket(&self) -> Option<Weak<OwnedFd>> {
        match &self.inner {
            Inner::Socket(socket, lent) if lent.get().is_none() => {
                let duplicate = socket.get_ref().as_fd().try_clone_to_owned().ok()?;
                Some(Arc::downgrade(lent.get_or_init(|| Arc::new(duplicate))))
            }
            Inner::Encrypted(stream) => stream.get_ref().0.lend_socket(),
            _ => None,
        }
    }

    /// Whether it has a TCP connection of its own. Writes to one must be flushed.
    pub fn is_direct(&self) -> bool {
        self.tcp().is_some()
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        Pin::new(match &mut self.inner {
            Inner::Shared(stream, _) => stream,
            Inner::Socket(stream, _) => stream,
            Inner::Encrypted(stream) => stream,
            Inner::Local(stream) => stream,
        })
    }

    fn written<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match &mut self.route {
            Some(route) => route.writing.apply(cx, polled),
            None => polled,
        }
    }
}

impl std::fmt::Debug for BulkStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BulkStream")
    }
}

/// Reports the end of a forwarded connection only once its leg has ended too, which follows at once. A leg that is
/// dropped with its own end unread is reset, and the relay then loses what this side has written last.
fn poll_decrypted(
    stream: &mut TlsStream<BulkStream>,
    cx: &mut Context<'_>,
    buf: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    let free_bytes = buf.remaining();
    ready!(Pin::new(&mut *stream).poll_read(cx, buf))?;

    let has_ended = free_bytes > 0 && buf.remaining() == free_bytes;
    let (leg, _) = stream.get_mut();
    if has_ended && !leg.is_socket() {
        // The content is complete, whatever this returns.
        let _ = ready!(Pin::new(leg).poll_read(cx, &mut ReadBuf::new(&mut [0])));
    }
    Poll::Ready(Ok(()))
}

impl AsyncRead for BulkStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = match &mut self.inner {
            Inner::Shared(stream, _) => Pin::new(stream).poll_read(cx, buf),
            Inner::Socket(stream, _) => Pin::new(stream).poll_read(cx, buf),
            Inner::Encrypted(stream) => poll_decrypted(stream, cx, buf),
            Inner::Local(stream) => Pin::new(stream).poll_read(cx, buf),
        };

        if let Some(stalls) = &mut self.stalls {
            stalls.waiting_since = polled.is_pending().then(|| stalls.waiting_since.unwrap_or_else(Instant::now));
        }
        match &mut self.route {
            Some(route) => route.reading.apply(cx, polled),
            None => polled,
        }
    }
}

impl AsyncWrite for BulkStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = match &mut self.inner {
            Inner::Shared(stream, priority) => priority.poll_write(cx, |cx| Pin::new(stream).poll_write(cx, buf)),
            _ => self.writer().poll_write(cx, buf),
        };
        self.written(cx, polled)
    }

    /// rustls writes its records this way, in one system call.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if matches!(self.inner, Inner::Shared(..)) {
            let first = bufs.iter().find(|buf| !buf.is_empty());
            return self.poll_write(cx, first.map_or(&[], |buf| buf));
        }
        let polled = self.writer().poll_write_vectored(cx, bufs);
        self.written(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.writer().poll_flush(cx);
        self.written(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = self.writer().poll_shutdown(cx);
        self.written(cx, polled)
    }
}
