//! The stored state, and drafts that change it in one write.
//!
//! | table | key | row |
//! |---|---|---|
//! | `CREDIT_HISTORY` | subject, number | an entry, in bincode |
//! | `CREDIT_SEEN` | day, evidence id | empty: the fact has been counted |
//! | `CREDIT_SEEN` | day, `order ` and its id | empty: the work order has reached its partner |
//! | `CREDIT_STATE` | one byte for the type, name | tallies, ratings, appeals, probes and the last number, in JSON |

use crate::appeals::Appeal;
use crate::internal;
use crate::probes::Probe;
use consensus_core::codec::{self, FRAME_BYTES_MAX};
use consensus_core::time::Timestamp;
use consensus_credit::formula::{DAY_MS, Effect, HORIZON_DAYS, age_days};
use consensus_credit::rating::{RatingError, Ratings, SignedRatings};
use consensus_credit::{Entry, Evidence, EvidenceId, Kind, Ledger, RatingTable, Subject, Tally};
use consensus_store::{RecordBatch, Records};
use node_api::problem::ApiError;
use node_storage::tables::{CREDIT_HISTORY, CREDIT_SEEN, CREDIT_STATE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const VERSION: u8 = 1;
const TALLY: u8 = b't';
const RATINGS: u8 = b'r';
const APPEAL: u8 = b'a';
const PROBE: u8 = b'p';
const LAST_NUMBER: u8 = b'n';
/// The most records that one entry cites.
const CITATIONS_MAX: usize = 32;
/// Successful runs within this time share an entry, in ms.
const SHARED_ENTRY_MS: u64 = 3_600_000;
/// Rows read at once when old entries are removed.
const PRUNE_ROWS: usize = 1024;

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

fn subject_key(subject: &Subject) -> Vec<u8> {
    format!("{subject}\0").into_bytes()
}

fn entry_key(subject: &Subject, number: u64) -> Vec<u8> {
    [subject_key(subject), number.to_be_bytes().to_vec()].concat()
}

fn seen_key(day: u64, id: EvidenceId) -> Vec<u8> {
    [&day.to_be_bytes()[..], &id.0].concat()
}

fn offered_key(order: &str, opened: Timestamp) -> Vec<u8> {
    [&(opened.0 / DAY_MS).to_be_bytes()[..], b"order ", order.as_bytes()].concat()
}

fn load<T: DeserializeOwned>(records: &Records, kind: u8) -> Result<Vec<(String, T)>, ApiError> {
    let rows = records.scan(CREDIT_STATE, &[kind], Some(&[kind + 1]), usize::MAX).map_err(internal)?;
    let decode = |(key, row): &(Vec<u8>, Vec<u8>)| {
        Ok((String::from_utf8_lossy(&key[1..]).into_owned(), serde_json::from_slice(row).map_err(internal)?))
    };
    rows.iter().map(decode).collect()
}

fn load_rows<T: DeserializeOwned>(records: &Records, kind: u8) -> Result<Rows<T>, ApiError> {
    Ok(load(records, kind)?.into_iter().map(|(id, row)| (id, Arc::new(row))).collect())
}

fn put(batch: &mut RecordBatch, kind: u8, name: &str, row: &impl Serialize) {
    let row = serde_json::to_vec(row).expect("a row has only plain fields");
    batch.put(CREDIT_STATE, &[&[kind], name.as_bytes()].concat(), &row);
}

fn put_changed<T: Serialize>(batch: &mut RecordBatch, kind: u8, before: &Rows<T>, after: &Rows<T>) {
    for (id, row) in after.iter().filter(|(id, row)| !before.get(*id).is_some_and(|old| Arc::ptr_eq(old, row))) {
        put(batch, kind, id, &**row);
    }
    for id in before.keys().filter(|id| !after.contains_key(*id)) {
        batch.delete(CREDIT_STATE, &[&[kind], id.as_bytes()].concat());
    }
}

fn decode_entry(row: &[u8]) -> Result<Entry, ApiError> {
    codec::decode(VERSION, row, FRAME_BYTES_MAX).map_err(internal)
}

/// Up to `limit` entries about `subject` with their numbers, from `newest` downwards.
pub(crate) fn entries(
    records: &Records,
    subject: &Subject,
    newest: u64,
    limit: usize,
) -> Result<Vec<(u64, Entry)>, ApiError> {
    let prefix = subject_key(subject);
    let rows = records.scan_back(CREDIT_HISTORY, &entry_key(subject, newest), limit).map_err(internal)?;
    let own = rows.iter().map_while(|(key, row)| Some((key.strip_prefix(&prefix[..])?.try_into().ok()?, row)));
    own.map(|(number, row)| Ok((u64::from_be_bytes(number), decode_entry(row)?))).collect()
}

/// Whether an entry counts against its subject.
pub(crate) fn is_adverse(entry: &Entry) -> bool {
    entry.evidence.kind.points().0 != Effect::Good
}

impl State {
    /// Blocking.
    pub fn load(records: &Records, federation: &[u8; 32], now: Timestamp) -> Result<Self, ApiError> {
        let mut ratings = RatingTable::default();
        for (_, signed) in load::<SignedRatings>(records, RATINGS)? {
            // The key was checked on arrival. Ratings that have expired since are skipped.
            let _ = signed.open(federation, |_, _| true).and_then(|opened| ratings.accept(now, opened));
        }
        Ok(Self {
            ledger: load::<(Subject, Tally)>(records, TALLY)?.into_iter().map(|(_, row)| row).collect(),
            ratings: Arc::new(ratings),
            appeals: load_rows(records, APPEAL)?,
            probes: load_rows(records, PROBE)?,
            last_number: load(records, LAST_NUMBER)?.pop().map_or(0, |(_, number)| number),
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
    seen: BTreeSet<Vec<u8>>,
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
            if self.seen.contains(&key) || self.records.get(CREDIT_SEEN, &key).map_err(internal)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether [`Self::mark_offered`] was called for this work order.
    pub fn was_offered(&self, order: &str, opened: Timestamp) -> Result<bool, ApiError> {
        let key = offered_key(order, opened);
        Ok(self.seen.contains(&key) || self.records.get(CREDIT_SEEN, &key).map_err(internal)?.is_some())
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

    /// Reads a stored entry.
    pub fn entry(&self, subject: &Subject, number: u64) -> Result<Option<Entry>, ApiError> {
        let row = self.records.get(CREDIT_HISTORY, &entry_key(subject, number)).map_err(internal)?;
        row.map(|row| decode_entry(&row)).transpose()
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
            put(&mut self.batch, RATINGS, &rater.to_string(), signed);
        }
        Ok(())
    }

    /// Removes what is too old to count. Open appeals, and probes that still dispute an identifier, stay.
    pub fn prune(&mut self) -> Result<(), ApiError> {
        let now = self.now;
        let is_old = |at: Timestamp| age_days(now, at) > HORIZON_DAYS;
        for subject in self.before.ledger.subjects() {
            let (first, end) = (entry_key(subject, 0), entry_key(subject, u64::MAX));
            let mut until = first.clone();
            'scan: loop {
                let rows = self.records.scan(CREDIT_HISTORY, &until, Some(&end), PRUNE_ROWS).map_err(internal)?;
                for (key, row) in &rows {
                    if !is_old(decode_entry(row)?.evidence.at) {
                        break 'scan;
                    }
                    until = [key, &[0][..]].concat();
                }
                if rows.len() < PRUNE_ROWS {
                    break;
                }
            }
            if until != first {
                self.batch.delete_range(CREDIT_HISTORY, &first, &until);
            }
        }
        let kept_from = (now.0 / DAY_MS).saturating_sub(HORIZON_DAYS + 1).to_be_bytes();
        if !self.records.scan(CREDIT_SEEN, &[], Some(&kept_from), 1).map_err(internal)?.is_empty() {
            self.batch.delete_range(CREDIT_SEEN, &[], &kept_from);
        }
        self.state.appeals.retain(|_, appeal| appeal.is_at_holder_and_open() || !is_old(appeal.changed_at));
        self.state.probes.retain(|_, probe| !probe.view.disputed.is_empty() || !is_old(probe.at));
        Ok(())
    }

    /// Writes the changes atomically. Returns the new state once it is on disk, or `None` if nothing has changed.
    pub fn commit(self) -> Result<Option<State>, ApiError> {
        let Self { state, mut batch, before, .. } = self;
        for ((subject, number), entry) in &self.entries {
            let row = codec::encode(VERSION, entry).expect("an entry has only plain fields");
            batch.put(CREDIT_HISTORY, &entry_key(subject, *number), &row);
        }
        self.seen.iter().for_each(|key| batch.put(CREDIT_SEEN, key, &[]));
        for subject in &self.changed_tallies {
            let tally = state.ledger.tally(subject).cloned().unwrap_or_default();
            put(&mut batch, TALLY, &subject.to_string(), &(subject, tally));
        }
        if state.last_number != before.last_number {
            put(&mut batch, LAST_NUMBER, "", &state.last_number);
        }
        put_changed(&mut batch, APPEAL, &before.appeals, &state.appeals);
        put_changed(&mut batch, PROBE, &before.probes, &state.probes);
        if batch.is_empty() {
            return Ok(None);
        }
        self.records.write_blocking(batch).map_err(internal)?;
        Ok(Some(state))
    }
}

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
        assert_eq!(records.scan(CREDIT_SEEN, &[], None, 10).unwrap().len(), 1);
        change(&records, day(90), |draft| draft.prune().unwrap());
        change(&records, day(90), |draft| {
            draft.record(fact(SUBJECT, Kind::PaymentOverdue, 1, day(0))).unwrap();
            draft.record(fact(SUBJECT, Kind::RunFailed, 2, day(90))).unwrap();
        });
        assert_eq!(counts(&records), [(3, 1)]);
    }
}
