//! Per-peer status: connection state, address and round-trip times.

use cpi::ids::{MemberId, RegionName};
use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

/// Round trips kept per peer: at least four minutes at the default ping interval.
const WINDOW: usize = 128;
/// The number of latest round trips whose minimum is taken as the path's latency: 16 s at the default ping interval.
const MINIMUM_WINDOW: usize = 8;
/// Weight of a new round trip in the average, as 1/8 (the smoothing of RFC 6298).
const SMOOTHING: i64 = 8;
/// A round trip may always differ from the estimates by this much, and still confirm them.
const JITTER: Duration = Duration::from_millis(25);

/// One peer as the node sees it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct PeerView {
    /// The peer's member id.
    pub member: MemberId,
    /// Its region.
    pub region: RegionName,
    /// Whether there is a connection now.
    pub connected: bool,
    /// The smoothed round-trip time in milliseconds, if measured.
    pub rtt_ms: Option<f64>,
    /// The 99th percentile of the last round trips, in milliseconds.
    pub rtt_p99_ms: Option<f64>,
    /// Milliseconds since the peer last connected or responded to a ping.
    pub last_seen_ms: Option<u64>,
    /// The address of the direct connection in use, as a multiaddr.
    pub address: Option<String>,
    /// The member that relays the connection; `None` if it is direct.
    pub relay: Option<MemberId>,
    /// The peer's self-reported `causeway/<version>`.
    pub agent: Option<String>,
    /// Its gossip score; below zero it has misbehaved.
    pub score: f64,
}

/// A change of a peer's connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerEvent {
    /// A new connection is established. If it replaces one without a `Disconnected` event, the peer has probably
    /// restarted, and earlier frames may be lost.
    Connected(MemberId),
    /// The connection is gone.
    Disconnected(MemberId),
}

/// The last round trips to one peer.
#[derive(Clone, Debug, Default)]
pub(super) struct RoundTrips {
    recent_us: VecDeque<u64>,
    smoothed_us: Option<u64>,
}

impl RoundTrips {
    pub fn record(&mut self, rtt: Duration) {
        let us = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX).min(60_000_000);
        if self.recent_us.len() == WINDOW {
            self.recent_us.pop_front();
        }
        self.recent_us.push_back(us);
        self.smoothed_us = Some(match self.smoothed_us {
            None => us,
            Some(old) => old.saturating_add_signed((us as i64 - old as i64) / SMOOTHING),
        });
    }

    pub fn smoothed(&self) -> Option<Duration> {
        self.smoothed_us.map(Duration::from_micros)
    }

    /// The windowed minimum. Busy processors, pauses and retransmissions only ever add to a round trip, so this rises
    /// only if every recent ping was slow, and falls with the first fast one.
    pub fn minimum(&self) -> Option<Duration> {
        self.recent_us.iter().rev().take(MINIMUM_WINDOW).min().copied().map(Duration::from_micros)
    }

    /// Whether `rtt` confirms both the average and the minimum, to within a quarter.
    pub fn is_expected(&self, rtt: Duration) -> bool {
        let confirms = |estimate: Duration| rtt.abs_diff(estimate) <= JITTER.max(estimate / 4);
        self.smoothed().is_some_and(confirms) && self.minimum().is_some_and(confirms)
    }

    /// Whether `rtt` is long enough to hold a retransmission or a queue.
    pub fn is_late(&self, rtt: Duration) -> bool {
        self.minimum().is_some_and(|minimum| rtt > minimum + JITTER.max(minimum / 2))
    }

    pub fn p99(&self) -> Option<Duration> {
        let mut sorted: Vec<u64> = self.recent_us.iter().copied().collect();
        sorted.sort_unstable();
        let at = (sorted.len() * 99).div_ceil(100).checked_sub(1)?;
        sorted.get(at).copied().map(Duration::from_micros)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_smoothed_and_the_slow_ones_kept() {
        let mut trips = RoundTrips::default();
        assert_eq!((trips.smoothed(), trips.p99()), (None, None));
        trips.record(Duration::from_millis(40));
        assert_eq!(trips.smoothed(), Some(Duration::from_millis(40)));
        trips.record(Duration::from_millis(120));
        assert_eq!(trips.smoothed(), Some(Duration::from_millis(50)));
        assert_eq!(trips.p99(), Some(Duration::from_millis(120)));
        for _ in 0..WINDOW {
            trips.record(Duration::from_millis(10));
        }
        assert_eq!(trips.p99(), Some(Duration::from_millis(10)), "old round trips leave the window");
    }

    #[test]
    fn a_changed_round_trip_is_unexpected_until_both_estimates_have_followed() {
        let mut trips = RoundTrips::default();
        let mut unexpected = |ms| {
            let rtt = Duration::from_millis(ms);
            let samples = (0..40).map(|_| (trips.is_expected(rtt), trips.record(rtt)).0);
            samples.filter(|is_expected| !is_expected).count()
        };
        assert_eq!([10, 30].map(&mut unexpected), [1, 0]);
        assert!((MINIMUM_WINDOW..16).contains(&unexpected(600)));
        assert!((MINIMUM_WINDOW..32).contains(&unexpected(10)));
    }

    #[test]
    fn the_minimum_ignores_stalls_and_follows_a_lasting_change() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.minimum(), None);
        let mut after = |samples_ms: &[u64]| {
            samples_ms.iter().for_each(|ms| trips.record(Duration::from_millis(*ms)));
            trips.minimum().unwrap().as_millis()
        };
        assert_eq!(after(&[200]), 200, "a distant peer is known from the first ping");
        assert_eq!(after(&[10]), 10);
        assert_eq!(after(&[20_000]), 10, "a pause");
        assert_eq!(after(&[1_500, 4_000, 14, 3_700, 900, 4_900, 2_000]), 14, "a starved machine");
        assert_eq!(after(&[600; MINIMUM_WINDOW]), 600, "a longer route");
        assert_eq!(after(&[11]), 11, "the short route again");
    }
}
