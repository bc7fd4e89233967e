//! The two clocks passed to sans-IO state machines: a local monotonic clock and the wall clock.
//!
//! Durations cross the wire, never instants. `Monotonic` means nothing on another machine or after a restart.

use serde::{Deserialize, Serialize};

/// Milliseconds since process start. Never decreases, and has no meaning on other machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Monotonic(pub u64);

impl Monotonic {
    /// `ms` milliseconds later.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to `self`, or 0 if `earlier` is later.
    pub fn since_ms(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Wall-clock milliseconds since 1970-01-01T00:00:00Z. For display and expiry dates, never for ordering.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

/// A reading of both clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Monotonic time, used for all timers.
    pub mono: Monotonic,
    /// Wall-clock time, used for display and expiry dates.
    pub wall: Timestamp,
}
