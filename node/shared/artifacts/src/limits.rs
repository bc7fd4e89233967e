//! What all transfers between members share: the operator's caps on bandwidth, and the memory for chunks in flight.

use crate::store::ArtifactStore;
use node_config::TransfersSection;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum chunked fetches at once.
const TRANSFERS_MAX: usize = 64;
/// Each has at least this window, however many share the node's.
const WINDOW_BYTES_MIN: u64 = 4 << 20;
/// Under a cap, a stream is opened for each this many bytes per second.
const STREAM_RATE_MIN: u64 = 4 << 20;
/// Unused bandwidth can be made up for within this time.
const BURST: Duration = Duration::from_millis(100);
/// A transfer is aborted if the receiver accepts nothing for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(crate) struct Limits {
    pub section: TransfersSection,
    pub send: Pacer,
    pub receive: Pacer,
    pub transfers: Semaphore,
}

impl Limits {
    fn new(section: TransfersSection) -> Self {
        let (send, receive) = (Pacer::new(section.send_bytes_per_second), Pacer::new(section.receive_bytes_per_second));
        Self { section, send, receive, transfers: Semaphore::new(TRANSFERS_MAX) }
    }

    /// One transfer's share of the window.
    pub fn window_bytes(&self) -> u64 {
        let active = (TRANSFERS_MAX - self.transfers.available_permits()).max(1) as u64;
        (self.section.window_bytes / active).max(WINDOW_BYTES_MIN)
    }

    /// The streams to each member for one transfer.
    pub fn streams(&self) -> usize {
        self.section.streams.min(self.receive.streams_max().into())
    }
}

impl ArtifactStore {
    /// Sets how artifacts travel between members. Call it once, before any transfer.
    pub fn set_transfers(&self, section: TransfersSection) {
        let _ = self.inner.limits.set(Arc::new(Limits::new(section)));
    }

    pub(crate) fn limits(&self) -> Arc<Limits> {
        Arc::clone(self.inner.limits.get_or_init(|| Arc::new(Limits::new(TransfersSection::default()))))
    }
}

/// Spreads bytes evenly over time, first come first served.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// 0 for no cap.
    bytes_per_second: u64,
    free_at: Mutex<Instant>,
}

impl Pacer {
    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, free_at: Mutex::new(Instant::now()) }
    }

    /// The streams that are of use within the cap. More would only leave more chunks incomplete.
    pub fn streams_max(&self) -> u8 {
        match self.bytes_per_second {
            0 => u8::MAX,
            rate => u8::try_from(rate.div_ceil(STREAM_RATE_MIN)).unwrap_or(u8::MAX),
        }
    }

    /// The most to take at once, so that no stream waits long enough to count as stalled.
    pub fn slice_bytes(&self) -> usize {
        match self.bytes_per_second {
            0 => 1 << 20,
            rate => (rate / 64).clamp(4 << 10, 1 << 20) as usize,
        }
    }

    /// Waits until `bytes` more are within the cap.
    pub async fn take(&self, bytes: usize) {
        if self.bytes_per_second == 0 {
            return;
        }
        let due = {
            let (mut free_at, now) = (self.free_at.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
            let length = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            *free_at = (*free_at).max(now.checked_sub(BURST).unwrap_or(now)) + length;
            *free_at
        };
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
    }

    /// Writes `bytes` within the cap.
    pub async fn write(&self, stream: &mut (impl AsyncWrite + Unpin + Send), bytes: &[u8]) -> io::Result<()> {
        for slice in bytes.chunks(self.slice_bytes()) {
            self.take(slice.len()).await;
            tokio::time::timeout(WRITE_TIMEOUT, stream.write_all(slice)).await??;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn streams_share_one_cap() {
        let (pacer, begun, bytes) = (Pacer::new(1_000_000), Instant::now(), vec![0; 2_000_000]);
        let send = || async { pacer.write(&mut tokio::io::sink(), &bytes).await.unwrap() };
        tokio::join!(send(), send(), send());
        assert_eq!(begun.elapsed().as_secs(), 6);
    }
}
