//! Schedules direct requests for connected peers' capacity digests. The caller supplies the time.

use cpi::ids::MemberId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Initial and maximum backoff after a failed request.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

struct Peer {
    due: Instant,
    pause: Duration,
}

/// The next request time for each connected peer.
pub(super) struct RequestSchedule {
    /// A peer is polled if no digest has arrived from it for this long.
    silence: Duration,
    /// A request without a response after this long counts as lost.
    timeout: Duration,
    peers: BTreeMap<MemberId, Peer>,
}

impl RequestSchedule {
    pub fn new(silence: Duration, timeout: Duration) -> Self {
        Self { silence, timeout, peers: BTreeMap::new() }
    }

    /// Sets the silence interval, which applies from each peer's next digest.
    pub fn set_silence(&mut self, silence: Duration) {
        self.silence = silence;
    }

    /// Schedules an immediate request after a new connection: our copy of the peer's digest may be stale, and it may
    /// not have ours.
    pub fn connected(&mut self, member: MemberId, now: Instant) {
        self.peers.insert(member, Peer { due: now, pause: PAUSE.0 });
    }

    /// Makes every peer due, so that it receives our new digest.
    pub fn hasten(&mut self, now: Instant) {
        self.peers.values_mut().for_each(|peer| peer.due = now);
    }

    /// Replaces the set of peers with `connected`, keeping existing schedules.
    pub fn keep(&mut self, connected: impl Iterator<Item = MemberId>, now: Instant) {
        let mut before = std::mem::take(&mut self.peers);
        for member in connected {
            let peer = before.remove(&member).unwrap_or(Peer { due: now, pause: PAUSE.0 });
            self.peers.insert(member, peer);
        }
    }

    /// Records that a digest arrived from `member` by any route, or that it has no newer one.
    pub fn refreshed(&mut self, member: MemberId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(&member) {
            *peer = Peer { due: now + self.silence, pause: PAUSE.0 };
        }
    }

    /// Records a failed request and backs off.
    pub fn failed(&mut self, member: MemberId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(&member) {
            *peer = Peer { due: now + peer.pause, pause: (peer.pause * 2).min(PAUSE.1) };
        }
    }

    /// When the next request is due.
    pub fn next_at(&self) -> Option<Instant> {
        self.peers.values().map(|peer| peer.due).min()
    }

    /// Returns up to `limit` peers that are due, and marks their requests as in flight.
    pub fn take_due(&mut self, limit: usize, now: Instant) -> Vec<MemberId> {
        let due = self.peers.iter_mut().filter(|(_, peer)| peer.due <= now).take(limit);
        due.map(|(member, peer)| {
            peer.due = now + self.timeout;
            *member
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: MemberId = MemberId(1);
    const SILENCE: Duration = Duration::from_secs(15);
    const LOST: Duration = Duration::from_secs(4);

    #[test]
    fn a_new_peer_is_polled_until_it_responds_and_again_after_silence() {
        let (mut schedule, start) = (RequestSchedule::new(SILENCE, LOST), Instant::now());
        assert_eq!(schedule.next_at(), None);
        schedule.connected(ONE, start);
        assert_eq!(schedule.take_due(8, start), [ONE]);
        assert!(schedule.take_due(8, start).is_empty(), "one request at a time");
        schedule.failed(ONE, start);
        assert_eq!(schedule.take_due(8, start + PAUSE.0), [ONE]);
        schedule.failed(ONE, start);
        assert!(schedule.take_due(8, start + PAUSE.0).is_empty(), "the backoff grows");
        assert_eq!(schedule.next_at(), Some(start + 2 * PAUSE.0));
        schedule.refreshed(ONE, start);
        assert_eq!(schedule.next_at(), Some(start + SILENCE));
        assert_eq!(schedule.take_due(8, start + SILENCE), [ONE]);
        assert_eq!(schedule.next_at(), Some(start + SILENCE + LOST), "a request without a response times out");
        schedule.refreshed(ONE, start + SILENCE);
        schedule.connected(ONE, start + SILENCE);
        assert_eq!(schedule.next_at(), Some(start + SILENCE), "a new connection always triggers a request");
    }

    #[test]
    fn the_schedule_follows_the_connected_peers() {
        let (mut schedule, start) = (RequestSchedule::new(SILENCE, LOST), Instant::now());
        schedule.connected(ONE, start);
        schedule.refreshed(ONE, start);
        schedule.keep([ONE, MemberId(2)].into_iter(), start);
        assert_eq!(schedule.take_due(8, start), [MemberId(2)]);
        schedule.keep(std::iter::empty(), start);
        schedule.refreshed(ONE, start);
        assert_eq!(schedule.next_at(), None);
        for member in 0..20 {
            schedule.connected(MemberId(member), start);
        }
        assert_eq!(schedule.take_due(8, start).len(), 8, "at most `limit` peers are due at once");
    }
}
