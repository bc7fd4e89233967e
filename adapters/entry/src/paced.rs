//! Collects a rapid series of small writes, such as the tokens of a model, so that each later hop carries fewer messages.
//!
//! The first pieces after any input pass at once, so neither an echo nor a first token waits. Nor does bulk data.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// The longest that output waits.
const PAUSE: Duration = Duration::from_millis(10);
/// Pieces that are further apart gain too little. It allows for a late timer.
const GAP_MAX: Duration = Duration::from_millis(15);
/// Enough for a response's head, an empty first event and the first token.
const PROMPT_PIECES: u32 = 3;
const SMALL_BYTES: usize = 2 << 10;

pub(crate) struct Paced<S> {
    stream: S,
    /// The small pieces since the last input or large piece.
    pieces: u32,
    read_at: Instant,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<S> Paced<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, pieces: 0, read_at: Instant::now(), pause: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        if let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
            this.pause = None;
        }
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        let (now, is_small) = (Instant::now(), buffer.filled().len() - before < SMALL_BYTES);
        let is_rapid = now - std::mem::replace(&mut this.read_at, now) < GAP_MAX;
        this.pieces = if is_small { this.pieces.saturating_add(1) } else { 0 };
        this.pause = (is_rapid && this.pieces >= PROMPT_PIECES).then(|| Box::pin(tokio::time::sleep(PAUSE)));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.pause.take().is_some() {
            // The reader, which is in the same task, waits for the timer that is now gone.
            context.waker().wake_by_ref();
        }
        this.pieces = 0;
        Pin::new(&mut this.stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test(start_paused = true)]
    async fn only_a_rapid_series_of_small_pieces_without_input_waits() {
        for (bytes, gap, has_input, expected) in
            [(9, 1, false, 3), (9, 1, true, 0), (9, 20, false, 0), (4096, 1, false, 0)]
        {
            let (near, mut far) = tokio::io::duplex(1 << 16);
            let (mut paced, mut piece, mut waits) = (Paced::new(near), vec![0; bytes], 0);
            for _ in 0..6 {
                if has_input {
                    paced.write_u8(0).await.unwrap();
                }
                tokio::time::sleep(Duration::from_millis(gap)).await;
                far.write_all(&piece).await.unwrap();
                let sent = Instant::now();
                paced.read_exact(&mut piece).await.unwrap();
                waits += u32::from(!sent.elapsed().is_zero());
            }
            assert_eq!(waits, expected, "{bytes} B every {gap} ms");
        }
    }
}
