//! Lets heartbeats and leases overtake bulk data at a full send window.
//!
//! All QUIC streams of a connection share quinn's send window of 10 MB, and libp2p exposes neither its size nor stream
//! priorities. When space is freed, quinn wakes every blocked writer, and the first to run may take it all.

use futures::task::AtomicWaker;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

/// Makes a writer that was blocked run after the other tasks that were woken with it.
#[derive(Default)]
pub(super) struct LowPriority {
    signal: Arc<WritableSignal>,
    pause: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

/// Tells the transport's wake-ups from others. If every poll yielded, two blocked writers in one task would spin.
#[derive(Default)]
struct WritableSignal {
    is_set: AtomicBool,
    writer: AtomicWaker,
}

impl Wake for WritableSignal {
    fn wake(self: Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.writer.wake();
    }
}

impl LowPriority {
    pub fn poll_write<T>(&mut self, cx: &mut Context<'_>, write: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        self.signal.writer.register(cx.waker());

        if self.signal.is_set.swap(false, Ordering::Acquire) {
            self.pause.get_or_insert_with(|| Box::pin(tokio::task::yield_now()));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }

        write(&mut Context::from_waker(&Waker::from(Arc::clone(&self.signal))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_yields_once_and_only_after_the_transport_has_woken_it() {
        let mut cx = Context::from_waker(Waker::noop());
        let mut priority = LowPriority::default();
        let mut blocked = Vec::new();

        for _ in 0..2 {
            let written: Poll<()> = priority.poll_write(&mut cx, |cx| {
                blocked.push(cx.waker().clone());
                Poll::Pending
            });
            assert!(written.is_pending());
        }
        assert_eq!(blocked.len(), 2);

        blocked[1].wake_by_ref();
        assert!(priority.poll_write(&mut cx, |_| Poll::Ready(())).is_pending());
        assert!(priority.poll_write(&mut cx, |_| Poll::Ready(())).is_ready());
    }
}
