//! The stored state, and drafts that change it in one write.

use crate::appeals::Appeal;
use crate::internal;
use crate::probes::Probe;
use consensus_base::time::Timestamp;
use consensus_credit::formula::{DAY_MS, Effect, HORIZON_DAYS, age_days};
use consensus_credit::rating::{RatingError, Ratings, SignedRatings};
use consensus_credit::{Entry, Evidence, EvidenceId, Kind, Ledger, RatingTable, Subject, Tally};
use consensus_store::{RecordBatch, Records};
use node_api::problem::ApiError;
use node_storage::{Table, tables};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// By subject and number.
const HISTORY: Table<(String, u64), Entry> = Table::bincode::<1>(tables::CREDIT_HISTORY);
const SEEN: Table<SeenKey, ()> = Table::plain(tables::CREDIT_SEEN);
const TALLIES: Table<String, (Subject, Tally)> = Table::json(tables::CREDIT_STATE).under(b"t");
const RATINGS: Table<String, SignedRatings> = Table::json(tables::CREDIT_STATE).under(b"r").skipping_damaged();
const APPEALS: Table<String, Appeal> = Table::json(tables::CREDIT_STATE).under(b"a");
const PROBES: Table<String, Probe> = Table::json(tables::CREDIT_STATE).under(b"p");
const LAST_NUMBER: Table<(), u64> = Table::json(tables::CREDIT_STATE).under(b"n");
/// The most records that one entry cites.
const CITATIONS_MAX: usize = 32;
/// Successful runs within this time share an entry, in ms.
const SHARED_ENTRY_MS: u64 = 3_600_000;

/// Rows by id. Clones share them.
pub(crate) type Rows<T> = BTreeMap<String, Arc<T>>;

/// Everything but the history, which stays on disk.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub ledger: Ledger,
    pub ratings: Arc<RatingTable>,
    pub appeals: Rows<Appeal>,
    pub probes: Rows<Probe>,
    last_number: u64,
}

/// A day, and a fact that has been counted or a work order that has reached its partner.
type SeenKey = (u64, Vec<u8>);

fn seen_key(day: u64, id: EvidenceId) -> SeenKey {
    (day, id.0.to_vec())
}

fn offered_key(order: &str, opened: Timestamp) -> SeenKey {
    (opened.0 / DAY_MS, format!("order {order}").into_bytes())
}

/// Up to `limit` entries about `subject` with their numbers, from `newest` downwards.
pub(crate) fn entries(
    records: &Records,
    subject: &Subject,
    newest: u64,
    limit: usize,
) -> Result<Vec<(u64, Entry)>, ApiError> {
    let rows = HISTORY.rows(records).within(&subject.to_string()).through(&(subject.to_string(), newest)).descending();
    rows.take(limit).map(|row| row.map(|((_, number), entry)| (number, entry)).map_err(internal)).collect()
}

/// Whether an entry counts against its subject.
pub(crate) fn is_adverse(entry: &Entry) -> bool {
    entry.evidence.kind.points().0 != Effect::Good
}

impl State {
    /// Blocking.
    pub fn load(records: &Records, federation: &[u8; 32], now: Timestamp) -> Result<Self, ApiError> {
        let mut ratings = RatingTable::default();
        for signed in RATINGS.rows(records).values() {
            let signed = signed.map_err(internal)?;
            // The key was checked on arrival. Ratings that have expired since are skipped.
            let _ = signed.open(federation, |_, _| true).and_then(|opened| ratings.accept(now, opened));
        }
        Ok(Self {
            ledger: TALLIES.rows(records).values().collect::<Result<_, _>>().map_err(internal)?,
            ratings: Arc::new(ratings),
            appeals: APPEALS.rows(records).shared().map_err(internal)?,
            probes: PROBES.rows(records).shared().map_err(internal)?,
            last_number: LAST_NUMBER.get(records, &()).map_err(internal)?.unwrap_or(0),
        })
    }
}

/// A change in the making. Only one may exist at a time, and its methods block.
pub(crate) struct Draft<'a> {
    pub state: State,
    pub now: Timestamp,
    /// Further changes to write with it.
    pub batch: RecordBatch,
    /// The kind of each fact that it counts.
    pub counted: Vec<Kind>,
    pub records: &'a Records,
    before: &'a State,
    entries: BTreeMap<(Subject, u64), Entry>,
    seen: BTreeSet<SeenKey>,
    changed_tallies: BTreeSet<Subject>,
}

impl<'a> Draft<'a> {
    pub fn new(records: &'a Records, before: &'a State, now: Timestamp) -> Self {
        let (batch, counted, entries, seen, changed_tallies) = Default::default();
        Self { state: before.clone(), now, batch, counted, records, before, entries, seen, changed_tallies }
    }

    /// A fact that is reported again may have a slightly later time, so the day before is checked too.
    fn is_seen(&self, evidence: &Evidence) -> Result<bool, ApiError> {
        let day = evidence.at.0 / DAY_MS;
        for key in [day, day.saturating_sub(1)].map(|day| seen_key(day, evidence.id)) {
            if self.seen.contains(&key) || SEEN.contains(self.records, &key).map_err(internal)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether [`Self::mark_offered`] was called for this work order.
    pub fn was_offered(&self, order: &str, opened: Timestamp) -> Result<bool, ApiError> {
        let key = offered_key(order, opened);
        Ok(self.seen.contains(&key) || SEEN.contains(self.records, &key).map_err(internal)?)
    }

    /// Notes that a work order has reached its partner.
    pub fn mark_offered(&mut self, order: &str, opened: Timestamp) {
        self.seen.insert(offered_key(order, opened));
    }

    /// Counts evidence, unless it has been counted before.
    pub fn record(&mut self, evidence: Evidence) -> Result<(), ApiError> {
        let is_seen = self.is_seen(&evidence)?;
        let Some(entry) = self.state.ledger.record(self.now, evidence, is_seen) else { return Ok(()) };
        self.seen.insert(seen_key(entry.evidence.at.0 / DAY_MS, entry.evidence.id));
        self.append(entry)
    }

    /// Opens the tally of a new subject, which may start on probation.
    pub fn admit(&mut self, subject: &Subject, active: &BTreeSet<Subject>) -> Result<(), ApiError> {
        if self.state.ledger.tally(subject).is_some() {
            return Ok(());
        }
        self.changed_tallies.insert(subject.clone());
        let probation = self.state.ledger.admit(self.now, subject, |other| active.contains(other));
        probation.map_or(Ok(()), |entry| self.append(entry))
    }

    fn latest(&self, subject: &Subject) -> Result<Option<(u64, Entry)>, ApiError> {
        match self.entries.range((subject.clone(), 0)..=(subject.clone(), u64::MAX)).next_back() {
            Some(((_, number), entry)) => Ok(Some((*number, entry.clone()))),
            None => Ok(entries(self.records, subject, u64::MAX, 1)?.pop()),
        }
    }

    /// Adds an entry to the history, or extends the latest one if it is alike. An adverse entry never changes once it is
    /// stored, because it may be under appeal. No entry spans an upheld appeal, so that its scores show its own effect.
    fn append(&mut self, entry: Entry) -> Result<(), ApiError> {
        let (new, last_stored) = (&entry.evidence, self.before.last_number);
        let subject = new.subject.clone();
        self.counted.push(new.kind);
        self.changed_tallies.insert(subject.clone());
        let alike = self.latest(&subject)?.filter(|(number, Entry { evidence: old, score_after, .. })| {
            (old.kind, &old.detail, old.at.0 / DAY_MS) == (new.kind, &new.detail, new.at.0 / DAY_MS)
                && *score_after == entry.score_before
                && old.at.0.abs_diff(new.at.0) < SHARED_ENTRY_MS
                && old.citations.len() + new.citations.len() <= CITATIONS_MAX
                && (new.kind == Kind::AwardHonoured || *number > last_stored && new.kind.points().0 == Effect::Run)
        });
        let (number, entry) = match alike {
            Some((number, mut shared)) => {
                shared.evidence.count += entry.evidence.count;
                shared.evidence.citations.extend(entry.evidence.citations);
                (number, Entry { score_after: entry.score_after, ..shared })
            }
            None => {
                self.state.last_number += 1;
                (self.state.last_number, entry)
            }
        };
        self.entries.insert((subject, number), entry);
        Ok(())
    }

    /// Keeps later entries from taking `number`.
    pub fn reserve(&mut self, number: u64) {
        self.state.last_number = self.state.last_number.max(number);
    }

    /// Reads a stored entry.
    pub fn entry(&self, subject: &Subject, number: u64) -> Result<Option<Entry>, ApiError> {
        HISTORY.get(self.records, &(subject.to_string(), number)).map_err(internal)
    }

    /// Removes a stored entry from the score, and returns it. `None` if it has expired.
    pub fn void(&mut self, subject: &Subject, number: u64) -> Result<Option<Entry>, ApiError> {
        let Some(mut entry) = self.entry(subject, number)? else { return Ok(None) };
        self.state.ledger.void(&mut entry);
        self.changed_tallies.insert(subject.clone());
        self.entries.insert((subject.clone(), number), entry.clone());
        Ok(Some(entry))
    }

    /// Keeps verified ratings with their signature, unless they are a replay.
    pub fn keep_ratings(&mut self, ratings: Ratings, signed: &SignedRatings) -> Result<(), RatingError> {
        let rater = ratings.rater;
        if Arc::make_mut(&mut self.state.ratings).accept(self.now, ratings)? {
            RATINGS.put(&mut self.batch, &rater.to_string(), signed);
        }
        Ok(())
    }

    /// Removes what is too old to count. Open appeals, and probes that still dispute an identifier, stay.
    pub fn prune(&mut self) -> Result<(), ApiError> {
        let now = self.now;
        let is_old = |at: Timestamp| age_days(now, at) > HORIZON_DAYS;
        for subject in self.before.ledger.subjects() {
            let history = || HISTORY.rows(self.records).within(&subject.to_string());
            let old = history().map_while(Result::ok).take_while(|(_, entry)| is_old(entry.evidence.at));
            if let Some((last, _)) = old.last() {
                history().through(&last).delete(&mut self.batch).map_err(internal)?;
            }
        }
        let kept_from = ((now.0 / DAY_MS).saturating_sub(HORIZON_DAYS + 1), Vec::new());
        SEEN.rows(self.records).before(&kept_from).delete(&mut self.batch).map_err(internal)?;
        self.state.appeals.retain(|_, appeal| appeal.is_at_holder_and_open() || !is_old(appeal.changed_at));
        self.state.probes.retain(|_, probe| !probe.view.disputed.is_empty() || !is_old(probe.at));
        Ok(())
    }

    /// Writes the changes atomically. Returns the new state once it is on disk, or `None` if nothing has changed.
    pub fn commit(self) -> Result<Option<State>, ApiError> {
        let Self { state, mut batch, before, .. } = self;
        for ((subject, number), entry) in &self.entries {
            HISTORY.put(&mut batch, &(subject.to_string(), *number), entry);
        }
        self.seen.iter().for_each(|key| SEEN.put(&mut batch, key, &()));
        for subject in &self.changed_tallies {
            let tally = state.ledger.tally(subject).cloned().unwrap_or_default();
            TALLIES.put(&mut batch, &subject.to_string(), &(subject.clone(), tally));
        }
        if state.last_number != before.last_number {
            LAST_NUMBER.put(&mut batch, &(), &state.last_number);
        }
        APPEALS.put_changes(&mut batch, &before.appeals, &state.appeals);
        PROBES.put_changes(&mut batch, &before.probes, &state.probes);
        if batch.is_empty() {
            return Ok(None);
        }
        self.records.write_blocking(batch).map_err(internal)?;
        Ok(Some(state))
    }
}

node_storage::stored_tables!(binary: HISTORY, SEEN; json: TALLIES, RATINGS, APPEALS, PROBES, LAST_NUMBER);

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_credit::Citation;
    use cpi::ids::MemberId;

    const NOON: Timestamp = Timestamp(20_000 * DAY_MS + DAY_MS / 2);
    const SUBJECT: Subject = Subject::Member(MemberId(1));

    fn fact(subject: Subject, kind: Kind, id: usize, at: Timestamp) -> Evidence {
        Evidence::new(subject, kind, at, Citation::Record { kind: "order".into(), id: id.to_string() }, String::new())
    }

    /// Loads the state as after a restart, changes it, and loads it again.
    fn change(records: &Records, now: Timestamp, act: impl FnOnce(&mut Draft<'_>)) -> State {
        let before = State::load(records, &[0; 32], now).unwrap();
        let mut draft = Draft::new(records, &before, now);
        act(&mut draft);
        draft.commit().unwrap();
        State::load(records, &[0; 32], now).unwrap()
    }

    fn counts(records: &Records) -> Vec<(u64, u32)> {
        let all = entries(records, &SUBJECT, u64::MAX, 100).unwrap();
        all.into_iter().map(|(number, entry)| (number, entry.evidence.count)).collect()
    }

    #[test]
    fn a_fact_counts_once_even_after_a_restart_midnight_or_an_upheld_appeal() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        let fail = |at| move |draft: &mut Draft<'_>| draft.record(fact(SUBJECT, Kind::RunFailed, 1, at)).unwrap();
        let state = change(&records, NOON, |draft| [(); 2].into_iter().for_each(|()| fail(NOON)(draft)));
        assert_eq!(state.ledger.points(NOON, &SUBJECT).bad_milli, Kind::RunFailed.points().1 * 1000);
        change(&records, NOON, |draft| assert!(draft.void(&SUBJECT, 1).unwrap().unwrap().is_void));
        let later = Timestamp(NOON.0 + DAY_MS / 2 + 1);
        assert_eq!(change(&records, later, fail(later)).ledger.own_score(later, &SUBJECT), 500);
        assert_eq!(counts(&records), [(1, 1)]);
    }

    #[test]
    fn successes_share_entries_but_a_stored_failure_never_changes() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        let add = |subject: Subject, kind, ids: std::ops::Range<usize>| {
            change(&records, NOON, |draft| {
                ids.for_each(|id| draft.record(fact(subject.clone(), kind, id, NOON)).unwrap())
            })
        };
        add(SUBJECT, Kind::AwardHonoured, 0..20);
        add(SUBJECT, Kind::AwardHonoured, 20..40);
        add(SUBJECT, Kind::RunFailed, 0..3);
        add(SUBJECT, Kind::RunFailed, 3..4);
        add(Subject::Member(MemberId(10)), Kind::RunFailed, 0..1);
        assert_eq!(counts(&records), [(4, 1), (3, 3), (2, 8), (1, 32)]);
        assert_eq!(entries(&records, &Subject::Member(MemberId(10)), u64::MAX, 100).unwrap().len(), 1);
    }

    #[test]
    fn old_entries_and_their_markers_are_removed_and_numbers_are_not_reused() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        let day = |days: u64| Timestamp(NOON.0 + days * DAY_MS);
        for days in [0, 30] {
            // An invoice that stays unpaid comes again with a new date.
            change(&records, day(days), |draft| {
                draft.record(fact(SUBJECT, Kind::PaymentOverdue, 1, day(days))).unwrap()
            });
        }
        change(&records, day(60), |draft| draft.prune().unwrap());
        assert_eq!(counts(&records), [(2, 1)]);
        assert_eq!(SEEN.rows(&records).count(), 1);
        change(&records, day(90), |draft| draft.prune().unwrap());
        change(&records, day(90), |draft| {
            draft.record(fact(SUBJECT, Kind::PaymentOverdue, 1, day(0))).unwrap();
            draft.record(fact(SUBJECT, Kind::RunFailed, 2, day(90))).unwrap();
        });
        assert_eq!(counts(&records), [(3, 1)]);
    }
}
