//! Schedules dials, with exponential backoff, to every kept member that has no direct connection. Addresses come
//! from `dial_map` or the roster.

use crate::addresses;
use crate::roster::Roster;
use cpi::ids::{MemberId, RegionName};
use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// A connection that lasted this long resets the backoff when it ends.
const STEADY: Duration = Duration::from_secs(5);
/// How long the member with the larger id waits for the other to dial first.
const YIELD: Duration = Duration::from_millis(300);

struct Dial {
    /// When to dial next; `None` while connected.
    at: Option<Instant>,
    connected: Instant,
    backoff: Duration,
}

pub(super) struct Dialer {
    dial_map: BTreeMap<RegionName, Multiaddr>,
    /// Minimum and maximum backoff.
    redial: (Duration, Duration),
    peers: HashMap<PeerId, Dial>,
}

impl Dialer {
    pub fn new(dial_map: BTreeMap<RegionName, Multiaddr>, redial: (Duration, Duration)) -> Self {
        Self { dial_map, redial, peers: HashMap::new() }
    }

    /// Schedules a dial unless one is already scheduled. A peer that accepts and immediately closes (it is starting, or
    /// does not know this node as a member) gets the same backoff as an unreachable one.
    pub fn add(&mut self, now: Instant, peer: PeerId, first: bool) {
        let delay = if first { Duration::ZERO } else { YIELD };
        let (shortest, longest) = self.redial;
        let fresh = Dial { at: Some(now + delay), connected: now, backoff: shortest };
        let dial = self.peers.entry(peer).or_insert(fresh);
        if dial.at.is_some() {
            return;
        }
        if now.saturating_duration_since(dial.connected) >= STEADY {
            (dial.at, dial.backoff) = (Some(now + delay), shortest);
        } else {
            dial.at = Some(now + jittered(dial.backoff));
            dial.backoff = (dial.backoff * 2).min(longest);
        }
    }

    /// Records that `peer` is connected.
    pub fn done(&mut self, now: Instant, peer: &PeerId) {
        let backoff = self.redial.0;
        let dial = self.peers.entry(*peer).or_insert(Dial { at: None, connected: now, backoff });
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
        let (mut due, longest) = (Vec::new(), self.redial.1);
        for (peer, dial) in &mut self.peers {
            if dial.at.is_some_and(|at| at <= now) {
                due.push(*peer);
                dial.at = Some(now + jittered(dial.backoff));
                dial.backoff = (dial.backoff * 2).min(longest);
            }
        }
        due
    }

    /// The addresses at which to dial `member`.
    pub fn addresses(&self, roster: &Roster, member: MemberId) -> Vec<Multiaddr> {
        let Some(entry) = roster.members.get(&member) else { return Vec::new() };
        match self.dial_map.get(&entry.region) {
            Some(address) => vec![address.clone()],
            None => addresses::parse_known(&entry.addresses),
        }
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
        let mut dialer = Dialer::new(BTreeMap::new(), redial);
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
}
