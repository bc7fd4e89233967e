//! Streams whose input or output is counted.

use adapter_contract::attach::RunStream;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Output is reported in steps of this size, and at the end.
pub(crate) const REPORT_BYTES: u64 = 4 << 20;

/// Counts output.
pub(crate) type Report = Box<dyn Fn(u64) + Send>;

/// Reports its output, and can be closed from outside.
pub(crate) struct Watched {
    stream: RunStream,
    /// Completes with the reason for closing, which then takes its place.
    closed: Result<BoxFuture<'static, String>, String>,
    report: Report,
    unreported: u64,
}

impl Watched {
    pub fn new(stream: RunStream, closed: BoxFuture<'static, String>, report: Report) -> Self {
        Self { stream, closed: Ok(closed), report, unreported: 0 }
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let Ok(closed) = &mut self.closed
            && let Poll::Ready(why) = closed.poll_unpin(context)
        {
            self.closed = Err(why);
        }
        match &self.closed {
            Ok(_) => Ok(()),
            Err(why) => Err(io::Error::other(why.clone())),
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if self.unreported > 0 {
            (self.report)(self.unreported);
        }
    }
}

impl AsyncRead for Watched {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        this.check(context)?;
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        this.unreported += (buffer.filled().len() - before) as u64;
        if this.unreported >= REPORT_BYTES {
            (this.report)(std::mem::take(&mut this.unreported));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check(context)?;
        Pin::new(&mut this.stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

/// Calls its function with the length of each write.
pub(crate) struct Counted(pub RunStream, pub Box<dyn FnMut(usize) + Send>);

impl AsyncRead for Counted {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let count = ready!(Pin::new(&mut this.0).poll_write(context, bytes))?;
        (this.1)(count);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_shutdown(context)
    }
}
