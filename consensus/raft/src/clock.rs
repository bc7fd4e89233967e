//! The time that a leader puts on entries and beacons.

use consensus_base::time::Timestamp;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

static CLOCK: OnceLock<fn() -> u64> = OnceLock::new();

/// Replaces the system's clock in this process with `now_ms`. Later calls have no effect.
pub fn use_clock(now_ms: fn() -> u64) {
    CLOCK.get_or_init(|| now_ms);
}

pub(crate) fn wall() -> Timestamp {
    match CLOCK.get() {
        Some(now_ms) => Timestamp(now_ms()),
        None => Timestamp(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)),
    }
}
