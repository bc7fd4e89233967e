//! Decides when to measure a control connection's path, and when to move it between QUIC and TCP. Sans-IO.
//!
//! A move ends the connection's sessions, so it needs evidence: two bad measurements in a row, and then a clearly better
//! one of the other transport. The transport that was left is not chosen again for ten minutes, and that time doubles
//! with every move, so two bad paths do not make it flap.

use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// A path that loses this share of round trips is bad. That is 5 % of the packets in each direction.
pub(super) const LOSS_BAD: f64 = 0.10;
/// The other path must lose this many times less, or be this many times faster.
const CLEARLY: f64 = 3.0;
/// The delay before a new QUIC connection is measured, and before a bad measurement is repeated.
const SOON: Duration = Duration::from_secs(2);
/// The least time between two checks of a good path. A measurement of TCP costs more than one of UDP.
const GAP_QUIC: Duration = Duration::from_secs(10);
const GAP_TCP: Duration = Duration::from_secs(60);
/// QUIC is checked this often without late pings, and a bad path without an alternative no more often in the end.
const GAP_MAX: Duration = Duration::from_secs(600);
const HOLD_MIN: Duration = Duration::from_secs(600);
const HOLD_MAX: Duration = Duration::from_secs(6 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Quic,
    /// Directly or through the proxy.
    Tcp,
}

impl Transport {
    fn other(self) -> Self {
        match self {
            Self::Quic => Self::Tcp,
            Self::Tcp => Self::Quic,
        }
    }

    fn gap(self) -> Duration {
        match self {
            Self::Quic => GAP_QUIC,
            Self::Tcp => GAP_TCP,
        }
    }
}

/// The quality of a path that works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Measurement {
    /// The share of round trips that were lost.
    pub loss: f64,
    /// A rate that the path has carried.
    pub bytes_per_second: Option<u64>,
    /// Whether a queue built up at that rate, so that it is the path's limit.
    pub is_throttled: bool,
}

impl Measurement {
    pub fn is_bad(&self) -> bool {
        self.loss >= LOSS_BAD || self.is_throttled
    }

    fn is_clearly_better_than(&self, current: &Self) -> bool {
        let loses_less = current.loss >= LOSS_BAD && self.loss * CLEARLY <= current.loss;
        let is_faster = match (self.bytes_per_second, current.bytes_per_second) {
            (Some(own), Some(theirs)) => current.is_throttled && own as f64 >= theirs as f64 * CLEARLY,
            _ => false,
        };
        !self.is_bad() && (loses_less || is_faster)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    /// Measure this transport, and report to [`Selector::measured`].
    Measure(Transport),
    /// Dial this transport. The current one is as bad as given.
    Switch(Transport, Measurement),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Check,
    Confirm,
    Compare(Measurement),
    Switch(Measurement),
}

pub(super) struct Selector {
    /// The transport of the control connection, if this node may move it.
    current: Option<Transport>,
    step: Step,
    due: Option<Instant>,
    /// Late pings cause no check before this time.
    earliest: Instant,
    /// The wait after a comparison that changed nothing.
    backoff: Duration,
    /// The transport that was last left, and until when it is not chosen.
    left: Option<(Transport, Instant)>,
    hold: Duration,
}

impl Selector {
    pub fn new(now: Instant) -> Self {
        Self {
            current: None,
            step: Step::Check,
            due: None,
            earliest: now,
            backoff: GAP_QUIC,
            left: None,
            hold: HOLD_MIN,
        }
    }

    /// The control connection has changed. `None` if there is none, or if it is not this node's to move.
    pub fn connected(&mut self, now: Instant, transport: Option<Transport>) {
        self.current = transport;
        self.step = Step::Check;
        self.earliest = now + transport.map_or(Duration::ZERO, Transport::gap);
        self.due = (transport == Some(Transport::Quic)).then_some(now + SOON);
    }

    /// A ping was late or lost.
    pub fn suspect(&mut self, now: Instant) {
        if self.current.is_some() {
            let at = now.max(self.earliest);
            self.due = Some(self.due.map_or(at, |due| due.min(at)));
        }
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    pub fn poll_action(&mut self, now: Instant) -> Option<Action> {
        let current = self.current?;
        self.due.take_if(|due| *due <= now)?;

        Some(match self.step {
            Step::Check | Step::Confirm => Action::Measure(current),
            Step::Compare(_) => Action::Measure(current.other()),
            Step::Switch(measured) => {
                // A repeated move in the same direction follows a reconnection, and is no sign of flapping.
                if self.left.is_some_and(|(left, _)| left != current) {
                    self.hold = (self.hold * 2).min(HOLD_MAX);
                }
                self.left = Some((current, now + self.hold));

                // This applies if the dial fails.
                self.give_up(now);
                Action::Switch(current.other(), measured)
            }
        })
    }

    /// The result of [`Action::Measure`]; `None` if the path did not respond.
    ///
    /// Silence is no evidence against the current path, since a firewall may drop only the probes. A path that is
    /// really silent loses its connection.
    pub fn measured(&mut self, now: Instant, measurement: Option<Measurement>) {
        let Some(current) = self.current else { return };
        let is_held = self.left.is_some_and(|(left, until)| left == current.other() && now < until);

        match (self.step, measurement) {
            (Step::Check, Some(measured)) if measured.is_bad() => self.next(Step::Confirm, now + SOON),
            (Step::Confirm, Some(measured)) if measured.is_bad() && is_held => self.give_up(now),
            (Step::Confirm, Some(measured)) if measured.is_bad() => self.next(Step::Compare(measured), now),
            (Step::Compare(bad), Some(other)) if other.is_clearly_better_than(&bad) => {
                self.next(Step::Switch(bad), now);
            }
            (Step::Compare(_) | Step::Switch(_), _) => self.give_up(now),
            (Step::Check | Step::Confirm, _) => {
                self.step = Step::Check;
                self.backoff = current.gap();
                self.earliest = now + current.gap();
                self.due = (current == Transport::Quic).then_some(now + GAP_MAX);
            }
        }
    }

    fn next(&mut self, step: Step, at: Instant) {
        self.step = step;
        self.earliest = at;
        self.due = Some(at);
    }

    /// Stays on a bad path, and checks it again later.
    fn give_up(&mut self, now: Instant) {
        self.next(Step::Check, now + self.backoff);
        self.backoff = (self.backoff * 2).min(GAP_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};

    const HOUR_S: u64 = 3600;

    fn losing(loss: f64) -> Option<Measurement> {
        Some(Measurement { loss, bytes_per_second: Some(2_000_000), is_throttled: false })
    }

    /// Starts on QUIC with a late ping every two seconds. Returns the second of each move, and the measurements made.
    fn simulate(seconds: u64, mut measure: impl FnMut(u64, Transport) -> Option<Measurement>) -> (Vec<u64>, usize) {
        let start = Instant::now();
        let mut selector = Selector::new(start);
        selector.connected(start, Some(Transport::Quic));

        let mut moves = Vec::new();
        let mut measurements = 0;
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            if second % 2 == 0 {
                selector.suspect(now);
            }
            while let Some(action) = selector.poll_action(now) {
                match action {
                    Action::Measure(transport) => {
                        measurements += 1;
                        selector.measured(now, measure(second, transport));
                    }
                    Action::Switch(transport, _) => {
                        moves.push(second);
                        selector.connected(now, Some(transport));
                    }
                }
            }
        }
        (moves, measurements)
    }

    #[test]
    fn lossy_or_throttled_udp_is_left_once_and_soon() {
        let throttled = Some(Measurement { loss: 0.0, bytes_per_second: Some(125_000), is_throttled: true });
        for udp in [losing(0.22), throttled] {
            let (moves, _) = simulate(HOUR_S, |second, transport| match transport {
                Transport::Quic if second >= 100 => udp,
                _ => losing(0.0),
            });
            assert!(matches!(moves[..], [100..=115]), "{moves:?}");
        }
    }

    #[test]
    fn a_path_is_kept_if_the_other_is_as_bad_or_silent() {
        for tcp in [losing(0.18), None] {
            let (moves, measurements) =
                simulate(HOUR_S, |_, transport| if transport == Transport::Quic { losing(0.22) } else { tcp });
            assert_eq!(moves, [0; 0]);
            assert!(measurements < 40, "{measurements}");
        }
    }

    #[test]
    fn one_bad_measurement_or_silent_probes_move_nothing() {
        let mut count = 0;
        let (moves, _) = simulate(HOUR_S, |_, transport| {
            count += 1;
            if transport == Transport::Quic && count % 2 == 0 { losing(0.5) } else { losing(0.0) }
        });
        assert_eq!(moves, [0; 0]);

        let (moves, _) = simulate(HOUR_S, |_, transport| losing(0.0).filter(|_| transport == Transport::Tcp));
        assert_eq!(moves, [0; 0]);
    }

    #[test]
    fn paths_that_are_bad_in_turn_do_not_make_it_flap() {
        for seed in 0..50 {
            let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
            let period_s = rng.random_range(20..600);
            let (moves, _) = simulate(24 * HOUR_S, |second, transport| {
                let is_bad = (second / period_s % 2 == 0) == (transport == Transport::Quic);
                losing(if is_bad { rng.random_range(0.05..0.5) } else { rng.random_range(0.0..0.03) })
            });

            assert!((1..=10).contains(&moves.len()), "seed {seed}: {moves:?}");
            assert!(moves.windows(2).all(|pair| pair[1] - pair[0] >= HOLD_MIN.as_secs()), "seed {seed}: {moves:?}");
        }
    }
}
