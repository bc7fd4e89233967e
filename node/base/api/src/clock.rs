//! Response types of `/v1/clock`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What to do about a clock that is not credible.
pub const CLOCK_ADVICE: &str = "If the system's clock is wrong, correct it. If it is right, run `causeway clock confirm`. \
                                Until then nothing expires and no month closes.";

/// Whether the node believes its clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClockState {
    /// Nothing speaks against it.
    Credible,
    /// The node has just started, and waits a few seconds for a peer's time.
    Starting,
    /// The system's clock has jumped, and the node's time continues without it.
    Jumped,
    /// The system's clock shows a long absence. The node doubts it, and uses it only up to three days.
    LongAbsence,
    /// The peers' times differ from the node's.
    Disputed,
}

impl ClockState {
    /// Whether something speaks against the clock.
    pub fn is_doubted(self) -> bool {
        !matches!(self, Self::Credible | Self::Starting)
    }
}

/// The node's time, and how it compares with the system's clock and with the peers.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClockView {
    /// In every state but `credible`, nothing expires and no month closes.
    pub state: ClockState,
    /// The state in a sentence.
    pub summary: String,
    /// The time that the node uses, in RFC 3339.
    pub node_time: String,
    /// The system's clock, in RFC 3339.
    pub system_time: String,
    /// How far the system's clock is ahead of the node's time. Negative if it is behind.
    pub offset_ms: i64,
    /// Seconds until the node accepts the system's clock by itself. Null if it will not, or has no need to.
    pub accepted_in_s: Option<u64>,
    /// The peers that have recently reported their time.
    pub peers: Vec<PeerClockView>,
}

/// A peer's time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PeerClockView {
    /// The peer's region.
    pub region: String,
    /// How far its time is ahead of this node's. Negative if it is behind.
    pub offset_ms: i64,
    /// Whether its own clock has jumped, shows a long absence, or is outvoted.
    pub doubted: bool,
}

/// An offset in words, such as `3 days ahead of`.
pub fn offset_in_words(offset_ms: i64) -> String {
    let seconds = offset_ms.unsigned_abs().saturating_add(500) / 1000;
    let units = [("days", 86_400), ("hours", 3_600), ("minutes", 60)];
    let (unit, unit_s) = units.into_iter().find(|(_, unit_s)| seconds >= 2 * unit_s).unwrap_or(("s", 1));

    let count = (seconds + unit_s / 2) / unit_s;
    let direction = if offset_ms < 0 { "behind" } else { "ahead of" };
    format!("{count} {unit} {direction}")
}
