//! Whether chunks are moving on a worker's connection. Heartbeats then wait behind them, and may be late.

use adapter_contract::sync::lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The time that one chunk may take on a congested link.
const FRAME_TIME_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Traffic(Mutex<State>);

#[derive(Default)]
struct State {
    open_transfers: usize,
    last_frame: Option<Instant>,
}

impl Traffic {
    pub(super) fn open(&self) -> OpenTransfer<'_> {
        lock(&self.0).open_transfers += 1;
        OpenTransfer(self)
    }

    pub(super) fn is_moving(&self, now: Instant) -> bool {
        let state = lock(&self.0);
        state.open_transfers > 0 && state.last_frame.is_some_and(|at| now < at + FRAME_TIME_MAX)
    }
}

/// Counts as a transfer until it is dropped.
pub(super) struct OpenTransfer<'a>(&'a Traffic);

impl OpenTransfer<'_> {
    pub(super) fn note_frame(&self, now: Instant) {
        lock(&self.0.0).last_frame = Some(now);
    }
}

impl Drop for OpenTransfer<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).open_transfers -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_transfer_with_a_recent_frame_excuses_a_heartbeat() {
        let traffic = Traffic::default();
        let now = Instant::now();
        let transfer = traffic.open();
        assert!(!traffic.is_moving(now));

        transfer.note_frame(now);
        drop(traffic.open());
        assert!(traffic.is_moving(now));
        assert!(!traffic.is_moving(now + FRAME_TIME_MAX));

        drop(transfer);
        assert!(!traffic.is_moving(now));
    }
}
