//! The tallies of all subjects, and the rules for recording and voiding evidence.

use crate::evidence::{Citation, Evidence, Kind, Subject};
use crate::formula::{HORIZON_DAYS, NEWCOMER, PENALTY_POINTS_DAY_MAX, PRIOR_POINTS, Points, Tally, age_days};
use crate::rating::RatingTable;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Evidence that was counted, and its effect. The driver stores it under the evidence's id for [`HORIZON_DAYS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The evidence that was counted.
    pub evidence: Evidence,
    /// The score from own evidence before it was counted.
    pub score_before: u16,
    /// The same afterwards.
    pub score_after: u16,
    /// Whether an upheld appeal has removed it from the score.
    pub is_void: bool,
}

/// This node's own evidence. Its size depends on the number of subjects only.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Ledger {
    tallies: BTreeMap<Subject, Tally>,
}

impl FromIterator<(Subject, Tally)> for Ledger {
    fn from_iter<T: IntoIterator<Item = (Subject, Tally)>>(tallies: T) -> Self {
        Self { tallies: tallies.into_iter().collect() }
    }
}

impl Ledger {
    /// Counts evidence, unless it `is_stored` already (void or not) or is too old. Store the returned entry and the
    /// subject's tally in one write.
    pub fn record(&mut self, now: Timestamp, evidence: Evidence, is_stored: bool) -> Option<Entry> {
        if is_stored || age_days(now, evidence.at) >= HORIZON_DAYS {
            return None;
        }
        let tally = self.tallies.entry(evidence.subject.clone()).or_default();
        tally.prune(now);
        let score_before = tally.points(now).score(NEWCOMER);
        tally.add(evidence.kind, evidence.count, evidence.at);
        let score_after = tally.points(now).score(NEWCOMER);
        Some(Entry { evidence, score_before, score_after, is_void: false })
    }

    /// Removes an entry from the score, as if it had never been recorded. Returns false if it was void already.
    pub fn void(&mut self, entry: &mut Entry) -> bool {
        if std::mem::replace(&mut entry.is_void, true) {
            return false;
        }
        let Evidence { subject, kind, count, at, .. } = &entry.evidence;
        if let Some(tally) = self.tallies.get_mut(subject) {
            tally.remove(*kind, *count, *at);
        }
        true
    }

    /// Opens the tally of a subject that has none. Call it for every active subject, and store new tallies.
    ///
    /// A newcomer may be a departed subject under a new name, so it starts no higher than the lowest score among the
    /// subjects of its type that are no longer active. The returned entry is that probation, if there is one.
    pub fn admit(&mut self, now: Timestamp, subject: &Subject, is_active: impl Fn(&Subject) -> bool) -> Option<Entry> {
        if self.tallies.contains_key(subject) {
            return None;
        }
        let same_type = |other: &&Subject| std::mem::discriminant(*other) == std::mem::discriminant(subject);
        let departed = self.tallies.keys().filter(same_type).filter(|other| !is_active(other));
        let lowest = departed.map(|other| (self.own_score(now, other), other.clone())).min();
        self.tallies.insert(subject.clone(), Tally::default());
        let (score, other) = lowest.filter(|(score, _)| *score < NEWCOMER)?;
        let points = (PRIOR_POINTS * u64::from(NEWCOMER)).div_ceil(u64::from(score.max(1))) - PRIOR_POINTS;
        let citation = Citation::Record { kind: "score".into(), id: other.to_string() };
        let detail = format!("joined after {other} left with a score of {score}");
        let mut evidence = Evidence::new(subject.clone(), Kind::Probation, now, citation, detail);
        evidence.count = points.min(PENALTY_POINTS_DAY_MAX) as u32;
        self.record(now, evidence, false)
    }

    /// A subject's tally, for storage.
    pub fn tally(&self, subject: &Subject) -> Option<&Tally> {
        self.tallies.get(subject)
    }

    /// All subjects that were admitted or have evidence.
    pub fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.tallies.keys()
    }

    /// A subject's points at `now`.
    pub fn points(&self, now: Timestamp, subject: &Subject) -> Points {
        self.tallies.get(subject).map(|tally| tally.points(now)).unwrap_or_default()
    }

    /// The score from this node's own evidence: a partner's score, and the rating that is published about a member.
    pub fn own_score(&self, now: Timestamp, subject: &Subject) -> u16 {
        self.points(now, subject).score(NEWCOMER)
    }

    /// The ratings that `me` publishes about the other active `members`.
    pub fn ratings(&self, now: Timestamp, me: MemberId, members: &BTreeSet<MemberId>) -> BTreeMap<MemberId, u16> {
        let others = members.iter().filter(|member| **member != me);
        others.map(|member| (*member, self.own_score(now, &Subject::Member(*member)))).collect()
    }

    /// The scores of the other active `members`, from own evidence and the median of the ratings.
    pub fn member_scores(
        &self,
        now: Timestamp,
        me: MemberId,
        members: &BTreeSet<MemberId>,
        ratings: &RatingTable,
    ) -> BTreeMap<MemberId, u16> {
        let score = |member: MemberId| {
            let points = self.points(now, &Subject::Member(member));
            points.score(crate::rating::median(ratings.votes(now, me, points.score(NEWCOMER), member, members)))
        };
        members.iter().filter(|member| **member != me).map(|member| (*member, score(*member))).collect()
    }
}
