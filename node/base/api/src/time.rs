//! The wall clock, and timestamps as the API writes them.

use consensus_core::time::Timestamp;

/// No API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    /// Replaces the system's clock in a test program, so that it can follow tokio's paused time.
    pub static TEST_CLOCK: std::sync::OnceLock<fn() -> u64> = std::sync::OnceLock::new();
}

/// The Unix time in milliseconds.
pub fn now_ms() -> u64 {
    if let Some(clock) = internal::TEST_CLOCK.get() {
        return clock();
    }
    u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0)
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
