//! Schedules dials, with exponential backoff, to every kept member that has no direct connection.
//!
//! The backoff stays short for a while after a lasting connection is lost, because leases run out meanwhile.

use libp2p::PeerId;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A connection that lasted this long resets the backoff when it ends.
const STEADY: Duration = Duration::from_secs(5);
/// How long the member with the larger id waits for the other to dial first.
const YIELD: Duration = Duration::from_millis(300);
/// For this long after a loss, which is more than the default lease, the backoff grows only to [`URGENT_BACKOFF`].
const URGENT: Duration = Duration::from_secs(45);
const URGENT_BACKOFF: Duration = Duration::from_millis(250);

struct Dial {
    /// When to dial next; `None` while connected.
    at: Option<Instant>,
    connected: Instant,
    backoff: Duration,
    urgent_until: Instant,
}

pub(super) struct Dialer {
    /// Minimum and maximum backoff.
    redial: (Duration, Duration),
    peers: HashMap<PeerId, Dial>,
}

impl Dialer {
    pub fn new(redial: (Duration, Duration)) -> Self {
        Self { redial, peers: HashMap::new() }
    }

    /// Schedules a dial unless one is already scheduled. A peer that accepts and immediately closes (it is starting, or
    /// does not know this node as a member) gets the same backoff as an unreachable one.
    pub fn add(&mut self, now: Instant, peer: PeerId, first: bool) {
        let delay = if first { Duration::ZERO } else { YIELD };
        let (shortest, longest) = self.redial;
        let fresh = Dial { at: Some(now + delay), connected: now, backoff: shortest, urgent_until: now };
        let dial = self.peers.entry(peer).or_insert(fresh);
        if dial.at.is_some() {
            return;
        }
        if now.saturating_duration_since(dial.connected) >= STEADY {
            dial.at = Some(now + delay);
            dial.backoff = shortest;
            dial.urgent_until = now + URGENT;
        } else {
            dial.at = Some(now + jittered(dial.backoff));
            dial.backoff = (dial.backoff * 2).min(longest);
        }
    }

    /// Records that `peer` is connected.
    pub fn done(&mut self, now: Instant, peer: &PeerId) {
        let backoff = self.redial.0;
        let dial = self.peers.entry(*peer).or_insert(Dial { at: None, connected: now, backoff, urgent_until: now });
        (dial.at, dial.connected) = (None, now);
    }

    pub fn retain(&mut self, wanted: impl Fn(&PeerId) -> bool) {
        self.peers.retain(|peer, _| wanted(peer));
    }

    pub fn next_at(&self) -> Option<Instant> {
        self.peers.values().filter_map(|dial| dial.at).min()
    }

    /// Returns the peers to dial now, and reschedules each with backoff until [`Self::done`] is called.
    pub fn take_due(&mut self, now: Instant) -> Vec<PeerId> {
        let (shortest, longest) = self.redial;
        let mut due = Vec::new();
        for (peer, dial) in &mut self.peers {
            if dial.at.is_some_and(|at| at <= now) {
                let longest = if now < dial.urgent_until { shortest.max(URGENT_BACKOFF) } else { longest };
                due.push(*peer);
                dial.at = Some(now + jittered(dial.backoff));
                dial.backoff = (dial.backoff * 2).min(longest);
            }
        }
        due
    }
}

/// Adds up to 50% jitter, so that two nodes do not dial in lockstep.
fn jittered(backoff: Duration) -> Duration {
    backoff.mul_f64(1.0 + rand::random::<f64>() / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_hangs_up_at_once_is_not_dialled_in_a_loop() {
        let redial = (Duration::from_millis(200), Duration::from_secs(10));
        let mut dialer = Dialer::new(redial);
        let peer = PeerId::random();
        let mut now = Instant::now();
        dialer.add(now, peer, true);
        let mut dials = 0;
        let end = now + Duration::from_secs(60);
        while let Some(at) = dialer.next_at().filter(|at| *at < end) {
            now = at;
            assert_eq!(dialer.take_due(now), [peer]);
            dials += 1;
            dialer.done(now, &peer);
            dialer.add(now, peer, true);
        }
        assert!((5..=15).contains(&dials), "{dials} dials in a minute");
        // After a long-lived connection, the next dial is immediate.
        dialer.done(now, &peer);
        now += STEADY;
        dialer.add(now, peer, true);
        assert_eq!(dialer.take_due(now), [peer]);
    }

    #[test]
    fn a_lost_peer_is_dialled_often_while_its_leases_last() {
        let mut dialer = Dialer::new((Duration::from_millis(200), Duration::from_secs(10)));
        let peer = PeerId::random();
        let lost_at = Instant::now() + STEADY;
        dialer.done(lost_at - STEADY, &peer);
        dialer.add(lost_at, peer, true);

        let mut now = lost_at;
        while now < lost_at + 3 * URGENT {
            assert_eq!(dialer.take_due(now), [peer]);
            let next = dialer.next_at().unwrap();
            assert!(now >= lost_at + URGENT || next - now <= 2 * URGENT_BACKOFF);
            assert!(now <= lost_at + 2 * URGENT || next - now >= Duration::from_secs(10));
            now = next;
        }
    }
}
