//! Commit beacons. The leader signs one every second while a quorum confirms its leadership, so a partitioned replica
//! can detect that it is stale.

use super::moment::Moment;
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The body of a beacon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beacon {
    /// The leader's term.
    pub term: u64,
    /// The leader's Raft id.
    pub leader: u64,
    /// An index that is committed and applied at the leader.
    pub index: u64,
    /// The replica hash at `index`.
    pub hash: [u8; 32],
    /// The leader's clock.
    pub at: Timestamp,
    /// The largest round trip between the leader and a voter, in ms. All voters derive their timers from the
    /// largest value that any of them observes.
    pub round_trip_ms: u32,
}

/// Format version.
const VERSION: u8 = 2;
/// Clock skew beyond this means that one clock is wrong. Also how long the previous leader's clock is preferred.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(24 * 3600);

impl Beacon {
    /// Signs the beacon. Its term and timestamp make it unique, so it uses none of the registry commands' sequence
    /// numbers.
    pub fn seal(&self, federation: Federation, key: &SigningKey) -> Vec<u8> {
        let body = codec::encode(VERSION, self).expect("plain fields");
        Envelope::seal(StatementKind::Beacon, federation, key, self.at.0, body).to_bytes()
    }

    /// Decodes and verifies a beacon, and returns it with the signer's key.
    pub fn open(bytes: &[u8], federation: &Federation) -> Option<(Self, [u8; 32])> {
        let envelope = Envelope::open(bytes, StatementKind::Beacon, federation).ok()?;
        Some((codec::decode(VERSION, &envelope.body, 256).ok()?, envelope.key))
    }

    fn is_newer_than(&self, other: &Self) -> bool {
        (self.term, self.at) > (other.term, other.at)
    }
}

/// The newest beacon, kept to be relayed with log entries.
#[derive(Debug, Default)]
pub struct Relayed(Option<(Beacon, Bytes, Moment)>);

impl Relayed {
    /// Records a signed beacon and the time of its receipt. A known beacon keeps its original time; otherwise two
    /// replicas relaying it to each other would make it look fresher on every hop.
    pub fn take(&mut self, beacon: Beacon, envelope: Bytes, received: Moment) {
        if self.0.as_ref().is_none_or(|(newest, _, _)| beacon.is_newer_than(newest)) {
            self.0 = Some((beacon, envelope, received));
        }
    }

    /// The newest beacon's envelope and time of receipt.
    pub fn newest(&self) -> Option<(Bytes, Moment)> {
        self.0.as_ref().map(|(_, envelope, received)| (envelope.clone(), *received))
    }
}

/// The beacons that prove how fresh this replica is.
#[derive(Debug, Default)]
pub struct Proof {
    /// The newest beacon whose index is not yet applied here.
    waiting: Option<(Beacon, Moment)>,
    /// The newest beacon whose index is applied here.
    pub held: Option<(Beacon, Moment)>,
    /// The newest beacon that this replica signed. Kept separately because it is no evidence of other nodes' clocks.
    own: Option<(Beacon, Moment)>,
    /// The index at which a beacon's hash differed from ours. Once set, this replica must not be trusted.
    pub diverged_at: Option<u64>,
}

impl Proof {
    /// Records a verified beacon.
    pub fn take(&mut self, beacon: Beacon, received: Moment) {
        if self.waiting.or(self.held).is_none_or(|(newest, _)| beacon.is_newer_than(&newest)) {
            self.waiting = Some((beacon, received));
        }
    }

    /// Records a beacon that this replica signed as leader after a quorum confirmed it.
    pub fn sealed(&mut self, beacon: Beacon, now: Moment) {
        self.own = Some((beacon, now));
    }

    /// The newest beacon applied here, from any signer, and its time of receipt.
    pub fn newest(&self) -> Option<(Beacon, Moment)> {
        match (self.held, self.own) {
            (Some(held), Some(own)) => Some(if own.0.is_newer_than(&held.0) { own } else { held }),
            (held, own) => held.or(own),
        }
    }

    /// The timestamp that `leader` puts on new entries: its own clock, unless that is far ahead of the previous
    /// leader's. Registry time never decreases, so one bad timestamp would advance it permanently. After a day the
    /// leader's own clock is used anyway, because the previous leader's may have been behind.
    pub fn stamp(&self, leader: u64, clock: Timestamp, now: Moment) -> Timestamp {
        let before = self.held.filter(|(beacon, _)| beacon.leader != leader);
        let Some((beacon, since)) = before.map(|(beacon, received)| (beacon, received.steady_age_at(now))) else {
            return clock;
        };
        let expected = beacon.at.0.saturating_add(since.as_millis() as u64);
        let is_ahead = clock.0 > expected.saturating_add(CLOCK_SKEW_MAX.as_millis() as u64);
        if is_ahead && since < CLOCK_SKEW_MAX { Timestamp(expected) } else { clock }
    }

    /// Advances to `applied` and checks the waiting beacon's hash. `hash_at` returns our hash at an index, if still
    /// known.
    pub fn advance(&mut self, applied: u64, hash_at: impl Fn(u64) -> Option<[u8; 32]>) {
        if let Some((beacon, received)) = self.waiting
            && beacon.index <= applied
        {
            if hash_at(beacon.index).is_some_and(|hash| hash != beacon.hash) {
                self.diverged_at = Some(beacon.index);
                tracing::error!(
                    index = beacon.index,
                    "this replica's state differs from the leader's: rejoin it from a snapshot"
                );
            }
            self.held = Some((beacon, received));
            self.waiting = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_whose_clock_is_days_ahead_uses_the_previous_leaders_time() {
        let later = Moment::for_test(2 * CLOCK_SKEW_MAX);
        let before = Beacon { term: 1, leader: 2, index: 5, hash: [0; 32], at: Timestamp(1_000), round_trip_ms: 1 };
        let held = |ago| Proof { held: Some((before, later.before(ago))), ..Proof::default() };
        let proof = held(Duration::from_secs(10));
        let days_ahead = Timestamp(3 * 24 * 3600 * 1000);
        assert_eq!(proof.stamp(1, Timestamp(60_000), later), Timestamp(60_000), "clocks differ");
        assert_eq!(proof.stamp(1, days_ahead, later), Timestamp(11_000));
        assert_eq!(
            held(CLOCK_SKEW_MAX).stamp(1, days_ahead, later),
            days_ahead,
            "after a day the leader's own clock is used"
        );
        assert_eq!(
            proof.stamp(2, days_ahead, later),
            days_ahead,
            "its own beacon carries no information about other replicas"
        );
        assert_eq!(Proof::default().stamp(1, days_ahead, later), days_ahead, "there was no previous leader");
    }

    #[test]
    fn a_leader_that_lost_its_quorum_uses_its_own_last_beacon() {
        let now = Moment::now();
        let beacon =
            |term, at| Beacon { term, leader: 2, index: 5, hash: [0; 32], at: Timestamp(at), round_trip_ms: 1 };
        let mut proof = Proof::default();
        assert_eq!(proof.newest(), None);
        proof.sealed(beacon(2, 900), now);
        assert_eq!(proof.newest(), Some((beacon(2, 900), now)));
        proof.held = Some((beacon(1, 1_000), now));
        assert_eq!(proof.newest(), Some((beacon(2, 900), now)), "a later term wins regardless of timestamps");
        proof.held = Some((beacon(3, 800), now));
        assert_eq!(proof.newest(), Some((beacon(3, 800), now)), "the new leader's beacon wins");
    }

    #[test]
    fn relaying_a_beacon_back_and_forth_does_not_reset_its_age() {
        let now = Moment::now();
        let beacon = Beacon { term: 1, leader: 2, index: 5, hash: [0; 32], at: Timestamp(1_000), round_trip_ms: 1 };
        let (mut relayed, first) = (Relayed::default(), now.before(Duration::from_secs(60)));
        relayed.take(beacon, Bytes::from_static(b"one"), first);
        relayed.take(beacon, Bytes::from_static(b"one"), now);
        assert_eq!(relayed.newest(), Some((Bytes::from_static(b"one"), first)));
        let old = Beacon { at: Timestamp(999), ..beacon };
        relayed.take(old, Bytes::from_static(b"old"), now);
        assert_eq!(relayed.newest(), Some((Bytes::from_static(b"one"), first)));
        relayed.take(Beacon { term: 2, ..old }, Bytes::from_static(b"two"), now);
        assert_eq!(relayed.newest(), Some((Bytes::from_static(b"two"), now)));
    }
}
