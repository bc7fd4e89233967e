//! The wall clock, and timestamps as the API writes them.

use consensus_core::time::Timestamp;

/// The Unix time in milliseconds.
pub fn now_ms() -> u64 {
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
