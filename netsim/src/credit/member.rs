//! One member's credit state, driven as the node's credit service drives it.

use super::{Control, HOUR_MS};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::Record;
use consensus_credit::probe::Schedule;
use consensus_credit::{Evidence, EvidenceId, Ledger, Observer, RatingTable, Subject};
use cpi::ids::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// The duration of a probe, in ms.
pub(super) const PROBE_MS: u64 = 20_000;

pub(super) struct Member {
    pub id: MemberId,
    pub ledger: Ledger,
    pub ratings: RatingTable,
    pub schedule: Schedule,
    observer: Observer,
    stored: BTreeSet<EvidenceId>,
}

impl Member {
    pub fn new(id: MemberId, now: Timestamp, seed: [u8; 32], probers: u32) -> Self {
        Self {
            id,
            ledger: Ledger::default(),
            ratings: RatingTable::default(),
            schedule: Schedule { seed, probe_ms: PROBE_MS, window_ms_min: 6 * HOUR_MS, probers },
            observer: Observer::new(id, now),
            stored: BTreeSet::new(),
        }
    }

    pub fn observe(&mut self, now: Timestamp, records: &[Record]) {
        for evidence in self.observer.observe(now, records, |_| None) {
            self.record(now, evidence);
        }
    }

    pub fn record(&mut self, now: Timestamp, evidence: Evidence) {
        let is_stored = !self.stored.insert(evidence.id);
        self.ledger.record(now, evidence, is_stored);
    }

    pub fn admit(&mut self, now: Timestamp, members: &BTreeSet<MemberId>) {
        let is_active = |subject: &Subject| matches!(subject, Subject::Member(member) if members.contains(member));
        for member in members.iter().filter(|member| **member != self.id) {
            self.ledger.admit(now, &Subject::Member(*member), is_active);
        }
    }

    pub fn scores(
        &self,
        now: Timestamp,
        members: &BTreeSet<MemberId>,
        control: Option<Control>,
    ) -> BTreeMap<MemberId, u16> {
        if control != Some(Control::PlainMean) {
            return self.ledger.member_scores(now, self.id, members, &self.ratings);
        }
        let mean = |(member, own)| {
            let votes = self.ratings.votes(now, self.id, own, member, members);
            (member, (votes.iter().map(|vote| usize::from(*vote)).sum::<usize>() / votes.len()) as u16)
        };
        self.ledger.ratings(now, self.id, members).into_iter().map(mean).collect()
    }
}
