//! Keeps bulk data from filling the queue of a slow link, where votes and renewals would wait behind it.
//!
//! Separate connections do not help at a router's one queue. So this is a delay-based controller like LEDBAT (RFC 6817),
//! on top of the kernel's: while the round trip of a link's direct connections is well above its minimum, it caps their
//! pacing rate. The queue stays short but not empty, so the link stays full.
//!
//! Unlike LEDBAT, it does not give way to other traffic for long. If slowing down does not drain the queue, the queue is
//! someone else's or the route is longer, and that round trip becomes the new minimum.

use crate::link::Link;
use crate::transport::{self, TcpStatistics};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The queue that is tolerated: this, or half of the minimum round trip. Raft's heartbeats bear about twice as much.
const QUEUE_MAX: Duration = Duration::from_millis(150);
/// How long slowing down may take to drain the queue.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// The lowest cap, in bytes per second.
const CAP_MIN: f64 = 16_000.0;
const INTERVAL: Duration = Duration::from_millis(100);
/// A connection that has sent nothing for this long is idle. It is also the interval while all are.
const IDLE: Duration = Duration::from_millis(500);

/// The connections that are sending.
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The shortest of their smoothed round trips. A queue delays them all.
    rtt: Duration,
    bytes_in_flight: f64,
}

/// A time during which the queue is too long.
struct Congestion {
    since: Instant,
    shortest: Duration,
    longest: Duration,
    /// The estimated rate of the link.
    rate: f64,
}

/// The controller. It does no IO.
#[derive(Default)]
struct Controller {
    minimum: Option<Duration>,
    /// Bytes per second of all connections together.
    cap: Option<f64>,
    congestion: Option<Congestion>,
}

impl Controller {
    /// Takes one sample for each [`INTERVAL`], and returns the cap.
    fn observe(&mut self, now: Instant, sample: Sample) -> Option<f64> {
        let Sample { rtt, bytes_in_flight } = sample;
        let minimum = *self.minimum.insert(self.minimum.map_or(rtt, |minimum| minimum.min(rtt)));
        let queue_max = QUEUE_MAX.max(minimum / 2);
        let rate = (bytes_in_flight / rtt.as_secs_f64().max(1e-4)).max(CAP_MIN);

        if rtt <= minimum + queue_max {
            let growth = if rtt < minimum + queue_max / 4 { 1.08 } else { 1.02 };
            self.cap = match self.congestion.take() {
                Some(congestion) => Some(congestion.rate),
                // Far above the actual rate, the cap is not what limits it.
                None => self.cap.map(|cap| cap * growth).filter(|cap| *cap < 8.0 * rate),
            };
            return self.cap;
        }

        let congestion = self.congestion.get_or_insert(Congestion { since: now, shortest: rtt, longest: rtt, rate });
        congestion.shortest = congestion.shortest.min(rtt);
        if now - congestion.since >= DRAIN_MAX {
            *self = Self { minimum: Some(congestion.shortest), ..Self::default() };
            return None;
        }

        // The smoothed round trip lags. That makes the rate look too high while the queue grows, and far too low once
        // it drains, so only the first kind of estimate is used.
        if rtt > congestion.longest {
            congestion.longest = rtt;
            congestion.rate = congestion.rate.min(rate);
        }
        let share = (minimum + queue_max / 2).div_duration_f64(rtt).clamp(0.7, 0.9);
        self.cap = Some(congestion.rate * share);
        self.cap
    }
}

/// The sockets of one link's direct connections.
#[derive(Default)]
pub(crate) struct Pacing {
    sockets: Mutex<Vec<Weak<OwnedFd>>>,
    added: Notify,
}

impl Pacing {
    pub fn add(&self, socket: Weak<OwnedFd>) {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner).push(socket);
        self.added.notify_one();
    }

    fn open_sockets(&self) -> Vec<Arc<OwnedFd>> {
        let mut sockets = self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.iter().filter_map(Weak::upgrade).collect()
    }
}

/// Drives the controller of `link`. It sleeps while there is no direct connection.
pub(super) async fn run(link: &Link) {
    let mut controller = Controller::default();
    let mut was_capped = false;

    loop {
        let sockets = link.pacing.open_sockets();
        if sockets.is_empty() {
            controller = Controller::default();
            link.pacing.added.notified().await;
            continue;
        }

        // The first sockets may be opened when the transfer to another member has already built a queue.
        if controller.minimum.is_none() {
            controller.minimum = link.with_state(|state| state.round_trips.minimum());
        }

        let statistics = sockets.iter().filter_map(TcpStatistics::of);
        let senders: Vec<TcpStatistics> = statistics.filter(|socket| socket.since_last_send() < IDLE).collect();
        let cap = sample(&senders).and_then(|sample| controller.observe(Instant::now(), sample));
        if cap.is_some() || was_capped {
            let each = cap.map(|cap| (cap / senders.len() as f64).max(CAP_MIN));
            sockets.iter().for_each(|socket| transport::limit_rate(socket, each));
        }
        was_capped = cap.is_some();
        drop(sockets);

        if senders.is_empty() {
            controller.congestion = None;
            let _ = tokio::time::timeout(IDLE, link.pacing.added.notified()).await;
        } else {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

fn sample(senders: &[TcpStatistics]) -> Option<Sample> {
    let bytes = senders.iter().map(|socket| f64::from(socket.segments_in_flight()) * f64::from(socket.segment_bytes));
    Some(Sample { rtt: senders.iter().map(TcpStatistics::rtt).min()?, bytes_in_flight: bytes.sum() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One minute of a sender that would overload a link of `capacity` threefold. From second 10, `foreign` adds to
    /// the round trip. Returns the longest own queue and the share of the link that was used, both after second 20.
    fn simulate(capacity: f64, base: Duration, foreign: Duration) -> (f64, f64) {
        let start = Instant::now();
        let mut controller = Controller { minimum: Some(base), ..Controller::default() };
        let step_s = INTERVAL.as_secs_f64();
        let mut history = Vec::new();
        let mut rate = 3.0 * capacity;
        let mut queue_s: f64 = 0.0;
        let mut smoothed = base;

        for step in 0..600 {
            let carried = (rate + queue_s * capacity / step_s).min(capacity);
            queue_s = (queue_s + (rate - carried) / capacity * step_s).clamp(0.0, 1.0);
            history.push((queue_s, carried));

            // The sender learns of the queue one round trip late, and smooths it.
            let (known_s, known_rate) =
                history[history.len().saturating_sub(1 + (base.as_secs_f64() / step_s) as usize)];
            let rtt = base + Duration::from_secs_f64(known_s) + if step >= 100 { foreign } else { Duration::ZERO };
            smoothed = smoothed.mul_f64(0.6) + rtt.mul_f64(0.4);
            let sample = Sample { rtt: smoothed, bytes_in_flight: known_rate * rtt.as_secs_f64() };
            rate = controller.observe(start + INTERVAL * step, sample).unwrap_or(f64::MAX).min(3.0 * capacity);
        }

        let settled = &history[200..];
        let longest_s = settled.iter().map(|(queue_s, _)| *queue_s).fold(0.0, f64::max);
        (longest_s, settled.iter().map(|(_, carried)| carried / capacity).sum::<f64>() / settled.len() as f64)
    }

    #[test]
    fn the_queue_stays_short_and_the_link_full() {
        for capacity in [125e3, 1.25e6, 1.25e9] {
            for base_ms in [5, 40, 100, 300] {
                let (longest_s, used) = simulate(capacity, Duration::from_millis(base_ms), Duration::ZERO);
                let allowed = 2 * QUEUE_MAX + Duration::from_millis(base_ms);
                assert!(longest_s < allowed.as_secs_f64() && used > 0.9, "{base_ms} ms: {longest_s} s, {used}");
            }
        }
    }

    #[test]
    fn a_longer_route_or_a_foreign_queue_does_not_starve_the_transfer() {
        let (_, used) = simulate(1.25e7, Duration::from_millis(40), Duration::from_millis(400));
        assert!(used > 0.9, "{used}");
    }
}
