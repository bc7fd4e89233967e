//! Makes a stream fail when the connection or the route under it has ended, instead of waiting for ever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Wakes one half of a stream. Reader and writer may be different tasks, so each half needs its own.
pub(crate) struct Cutoff(Pin<Box<WaitForCancellationFutureOwned>>);

impl Cutoff {
    pub fn new(ended: &CancellationToken) -> Self {
        Self(Box::pin(ended.clone().cancelled_owned()))
    }

    /// Passes on the result of a poll, unless it would wait on something that has ended. Data that had arrived is
    /// therefore still read.
    pub fn apply<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_pending() && self.0.as_mut().poll(cx).is_ready() {
            let message = "the connection between the regions was lost or replaced";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, message)));
        }
        polled
    }
}
