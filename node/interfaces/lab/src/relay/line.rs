//! One simulated link: latency, jitter, packet loss and partition.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Average lateness of the tokio timer, which rounds up to whole milliseconds.
const TIMER_GRAIN: Duration = Duration::from_micros(500);

/// Latency and loss of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LineSettings {
    /// Round-trip time. Each direction adds half of it.
    pub rtt: Duration,
    /// Maximum extra delay per direction, uniformly distributed. Packets are not reordered.
    pub jitter: Duration,
    /// Datagrams dropped per thousand. Does not apply to TCP, where dropped bytes would never be retransmitted.
    pub loss_permille: u32,
}

#[derive(Debug)]
pub(super) struct Line {
    settings: Mutex<LineSettings>,
    cut: watch::Sender<bool>,
}

impl Line {
    pub fn new(settings: LineSettings) -> Self {
        Self { settings: Mutex::new(settings), cut: watch::channel(false).0 }
    }

    pub fn set(&self, settings: LineSettings) {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = settings;
    }

    pub fn settings(&self) -> LineSettings {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }

    pub fn is_cut(&self) -> bool {
        *self.cut.borrow()
    }

    /// Waits until the line is cut.
    pub async fn cut(&self) {
        let _ = self.cut.subscribe().wait_for(|cut| *cut).await;
    }

    /// The delivery time of a packet that is sent now.
    pub fn due(&self) -> Instant {
        let settings = self.settings();
        let jitter = settings.jitter.mul_f64(if settings.jitter.is_zero() { 0.0 } else { rand::random() });
        Instant::now() + (settings.rtt / 2 + jitter).saturating_sub(TIMER_GRAIN)
    }

    /// Decides whether to drop the next datagram.
    pub fn loses(&self) -> bool {
        let loss = self.settings().loss_permille;
        self.is_cut() || (loss > 0 && rand::random_range(0..1_000) < loss)
    }
}
