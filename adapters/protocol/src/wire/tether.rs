//! A byte stream wrapper that can be aborted from outside, has an idle timeout, and reports when and why it closed.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// The wrapped stream. Dropping it closes the stream.
pub struct Tether<S> {
    stream: S,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    quiet: Pin<Box<Sleep>>,
    quiet_max: Duration,
    why: Arc<OnceLock<String>>,
    _gone: DropGuard,
}

/// A handle to observe and abort a [`Tether`].
#[derive(Clone)]
pub struct TetherEnd {
    /// Cancel this to abort the stream.
    pub cut: CancellationToken,
    /// Cancelled when the stream is dropped.
    pub gone: CancellationToken,
    why: Arc<OnceLock<String>>,
}

impl TetherEnd {
    /// Returns why the stream closed. Meaningful only after `gone`.
    pub fn why(&self) -> String {
        self.why.get().cloned().unwrap_or_else(|| "closed locally".to_owned())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Tether<S> {
    /// Wraps `stream`. Reads fail once nothing has arrived for `quiet_max`.
    pub fn new(stream: S, quiet_max: Duration) -> (Self, TetherEnd) {
        let end = TetherEnd { cut: CancellationToken::new(), gone: CancellationToken::new(), why: Arc::default() };
        let tether = Self {
            stream,
            cut: Box::pin(end.cut.clone().cancelled_owned()),
            quiet: Box::pin(tokio::time::sleep(quiet_max)),
            quiet_max,
            why: Arc::clone(&end.why),
            _gone: end.gone.clone().drop_guard(),
        };
        (tether, end)
    }

    fn failed(&self, error: io::Error) -> io::Error {
        let _ = self.why.set(error.to_string());
        error
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Tether<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(this.failed(io::Error::new(io::ErrorKind::ConnectionAborted, "aborted locally"))));
        }
        let before = buf.filled().len();
        match Pin::new(&mut this.stream).poll_read(cx, buf) {
            Poll::Ready(Ok(())) => {
                if buf.filled().len() == before {
                    let _ = this.why.set("closed by the peer".to_owned());
                }
                let until = Instant::now() + this.quiet_max;
                this.quiet.as_mut().reset(until);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(this.failed(error))),
            Poll::Pending if this.quiet.as_mut().poll(cx).is_ready() => {
                let message = format!("no data received for {} s", this.quiet_max.as_secs());
                Poll::Ready(Err(this.failed(io::Error::new(io::ErrorKind::TimedOut, message))))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Tether<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.stream).poll_write(cx, buf);
        wrote.map_err(|error| self.failed(error))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        flushed.map_err(|error| self.failed(error))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S> Connected for Tether<S> {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}
