//! Reads and writes frames on a stream and updates the counters. Writes are batched, with one flush per batch.

use crate::class::Channel;
use crate::core::Core;
use crate::frame::{Frame, FrameError};
use crate::stats::{ClassStats, add};
use bytes::{BufMut as _, BytesMut};
use futures::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_util::compat::FuturesAsyncReadCompatExt as _;

/// Maximum frames per flush.
const BATCH_FRAMES: usize = 256;
/// The buffer is written as soon as it reaches this size.
const BATCH_BYTES: usize = 256 << 10;
/// Initial buffer size and minimum read size. Small, because each peer has dozens of mostly idle buffers.
const BUFFER_BYTES: usize = 2 << 10;
const READ_BYTES_MAX: usize = 64 << 10;

/// How a stream ended.
pub(super) enum StreamEnd {
    Closed,
    Io(std::io::Error),
    Violation(FrameError),
}

impl From<std::io::Error> for StreamEnd {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error)
    }
}

/// Writes frames until the channel closes, skipping those for which `wanted` returns false.
pub(super) async fn write_frames(
    core: &Core,
    channel: Channel,
    frames: &mut mpsc::Receiver<Frame>,
    mut wanted: impl FnMut(&Frame) -> bool,
    mut writer: impl futures::AsyncWrite + Unpin,
) -> StreamEnd {
    let stats = core.stats.class(channel);
    let mut batch = Vec::new();
    let mut out = BytesMut::with_capacity(BUFFER_BYTES);
    while frames.recv_many(&mut batch, BATCH_FRAMES).await > 0 {
        for frame in (FilteredFrames { frames: batch.drain(..), wanted: &mut wanted }) {
            add(&stats.frames_out, 1);
            add(&stats.bytes_out, frame.payload.len() as u64);
            frame.encode(&mut out);
            if out.len() >= BATCH_BYTES
                && let Err(error) = flush(&mut writer, &mut out).await
            {
                return error.into();
            }
        }
        if let Err(error) = flush(&mut writer, &mut out).await {
            return error.into();
        }
    }
    StreamEnd::Closed
}

/// Filters a batch with `wanted`. On drop, it calls `wanted` for the remaining frames too: the callback releases their
/// queued bytes, which would otherwise leak when a stream breaks.
struct FilteredFrames<'a, W: FnMut(&Frame) -> bool> {
    frames: std::vec::Drain<'a, Frame>,
    wanted: &'a mut W,
}

impl<W: FnMut(&Frame) -> bool> Iterator for FilteredFrames<'_, W> {
    type Item = Frame;

    fn next(&mut self) -> Option<Frame> {
        let Self { frames, wanted } = self;
        frames.find(|frame| wanted(frame))
    }
}

impl<W: FnMut(&Frame) -> bool> Drop for FilteredFrames<'_, W> {
    fn drop(&mut self) {
        while self.next().is_some() {}
    }
}

/// Writes and flushes the buffer, and shrinks it if it grew large.
async fn flush(writer: &mut (impl futures::AsyncWrite + Unpin), out: &mut BytesMut) -> std::io::Result<()> {
    if !out.is_empty() {
        writer.write_all(out).await?;
    }
    out.clear();
    if out.capacity() > 2 * BATCH_BYTES {
        *out = BytesMut::with_capacity(BUFFER_BYTES);
    }
    writer.flush().await
}

/// Splits a byte stream into frames and counts them.
pub(super) struct FrameReader<'a, R> {
    reader: tokio_util::compat::Compat<R>,
    buffer: BytesMut,
    /// Size of the next read: twice the previous one. Kept small because this many bytes are zeroed on every poll.
    read_bytes: usize,
    payload_bytes_max: usize,
    stats: &'a ClassStats,
}

impl<'a, R: futures::AsyncRead + Unpin> FrameReader<'a, R> {
    pub fn new(core: &'a Core, channel: Channel, reader: R) -> Self {
        let payload_bytes_max = channel.limits().frame_bytes_max;
        Self {
            reader: reader.compat(),
            buffer: BytesMut::new(),
            read_bytes: BUFFER_BYTES,
            payload_bytes_max,
            stats: core.stats.class(channel),
        }
    }

    /// Returns the next frame, or [`StreamEnd::Closed`] if the stream ended between frames. Yields to the runtime
    /// periodically.
    pub async fn next(&mut self) -> Result<Frame, StreamEnd> {
        loop {
            if let Some(frame) =
                Frame::decode(&mut self.buffer, self.payload_bytes_max).map_err(StreamEnd::Violation)?
            {
                tokio::task::coop::consume_budget().await;
                add(&self.stats.frames_in, 1);
                add(&self.stats.bytes_in, frame.payload.len() as u64);
                crate::testing::note_received(&frame.payload);
                return Ok(frame);
            }
            self.buffer.reserve(self.read_bytes);
            let mut spare = (&mut self.buffer).limit(self.read_bytes);
            let read = tokio::io::AsyncReadExt::read_buf(&mut self.reader, &mut spare).await?;
            self.read_bytes = (2 * read).clamp(BUFFER_BYTES, READ_BYTES_MAX);
            if read == 0 {
                return Err(match self.buffer.is_empty() {
                    true => StreamEnd::Closed,
                    false => StreamEnd::Violation(FrameError::Truncated),
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::FrameKind;
    use bytes::Bytes;
    use node_telemetry::trace::TraceId;

    #[test]
    fn queued_bytes_are_released_when_a_stream_breaks_mid_batch() {
        let frame = |payload: &'static [u8]| Frame {
            kind: FrameKind::OneWay,
            correlation: 0,
            deadline_ms: 0,
            trace: TraceId::default(),
            payload: Bytes::from_static(payload),
        };
        let mut batch = vec![frame(b"one"), frame(b"two"), frame(b"three"), frame(b"four")];
        let mut queued_bytes = 15;
        let mut wanted = |frame: &Frame| {
            queued_bytes -= frame.payload.len();
            frame.payload != "one"
        };
        let mut frames = FilteredFrames { frames: batch.drain(..), wanted: &mut wanted };
        assert_eq!(frames.next(), Some(frame(b"two")));
        drop(frames);
        assert_eq!(queued_bytes, 0, "unwritten frames no longer count as queued");
    }
}
