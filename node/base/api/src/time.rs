//! The node's time, and timestamps as the API writes them.
//!
//! In a node, the time is the uptime plus an origin that the clock's guard (`node-clock`) maintains. It equals the
//! system's clock while that is credible, and continues evenly when the system's clock jumps. So whatever stores a time
//! or compares one with the present must read it here. Other programs get the system's clock.

use consensus_base::time::Timestamp;

use consensus_registry::freshness::moment::Moment;
use std::sync::{OnceLock, PoisonError, RwLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Replaces the system's clock in a test program, so that it can follow tokio's paused time.
pub static TEST_CLOCK: OnceLock<fn() -> u64> = OnceLock::new();

/// The system's clock is used as it is while it differs from the node's time by no more than this.
pub const FOLLOWED_MS: u64 = 1_000;

static ANCHOR: RwLock<Option<Anchor>> = RwLock::new(None);

/// What ties the node's time to the uptime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Anchor {
    /// The node's time less the uptime.
    pub origin_ms: i64,
    /// The sum of the steps of the node's time that the guard has accepted in this process.
    pub steps_ms: i64,
}

/// The node's time, with what is needed to tell elapsed time from a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// In Unix milliseconds.
    pub now_ms: u64,
    /// [`Anchor::steps_ms`]. If it differs between two readings, that difference has not elapsed.
    pub steps_ms: i64,
}

/// Only the clock's guard calls this.
pub fn set_anchor(anchor: Anchor) {
    *ANCHOR.write().unwrap_or_else(PoisonError::into_inner) = Some(anchor);
}

/// The time since the machine's boot, suspensions included.
pub fn uptime_ms() -> u64 {
    Moment::default().steady_age_at(Moment::now()).as_millis() as u64
}

/// The system's clock, which may be wrong.
pub fn system_ms() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Reads the node's time.
pub fn read() -> Reading {
    if let Some(clock) = TEST_CLOCK.get() {
        return Reading { now_ms: clock(), steps_ms: 0 };
    }

    let system_ms = system_ms();
    let Some(anchor) = *ANCHOR.read().unwrap_or_else(PoisonError::into_inner) else {
        return Reading { now_ms: system_ms, steps_ms: 0 };
    };

    let steady_ms = uptime_ms().saturating_add_signed(anchor.origin_ms);
    let now_ms = if system_ms.abs_diff(steady_ms) <= FOLLOWED_MS { system_ms } else { steady_ms };
    Reading { now_ms, steps_ms: anchor.steps_ms }
}

/// The node's time, in place of `jiff::Timestamp::now`.
pub fn timestamp() -> jiff::Timestamp {
    let now_ms = i64::try_from(now_ms()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(now_ms).unwrap_or(jiff::Timestamp::MAX)
}

/// The node's time, in place of `SystemTime::now`.
pub fn system_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(now_ms())
}

/// The Unix time in milliseconds.
pub fn now_ms() -> u64 {
    read().now_ms
}

/// The current time.
pub fn now() -> Timestamp {
    Timestamp(now_ms())
}

/// Formats a registry timestamp as RFC 3339.
pub fn rfc3339(at: Timestamp) -> String {
    let ms = i64::try_from(at.0).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| format!("{ms} ms"), |at| at.to_string())
}
