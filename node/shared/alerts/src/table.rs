//! The alerts in memory: merging of repeats, eviction, and the changes that are not stored yet.

use crate::faults::{History, Timer};
use consensus_store::{RecordBatch, Records, StoreError};
use jiff::{SignedDuration, Timestamp};
use node_api::alerts::{AlertDetails, AlertState, AlertView, NewAlert};
use node_storage::tables;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Alerts kept of each kind, so that a flood of one kind cannot evict the others.
pub(crate) const KEPT_MAX: usize = 1_000;
/// After this long without an event, the next one raises a new alert.
pub(crate) const QUIET: SignedDuration = SignedDuration::from_hours(1);
const ROWS: node_storage::Table<u64, Row> = node_storage::Table::json(tables::ALERTS).skipping_damaged();
/// The highest id used. Its key sorts after [`ID_END`].
const LAST_ID: node_storage::Table<(), u64> = node_storage::Table::json(tables::ALERTS).under(b"last");
const ID_END: u64 = 1 << 56;

/// Stored as JSON, so new fields need a default.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Row {
    subject: String,
    pub alert: AlertView,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<History>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery_error: Option<String>,
    /// The project that owns its subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}

impl Row {
    fn active_fault(&self) -> Option<&History> {
        self.fault.as_ref().filter(|fault| fault.closed_at.is_none())
    }

    pub fn details(&self) -> AlertDetails {
        let mut view = AlertDetails::default();
        (view.alert, view.delivery_error) = (self.alert.clone(), self.delivery_error.clone());
        view.project.clone_from(&self.project);
        if let Some(fault) = &self.fault {
            (view.subject, view.tasks, view.closed_at) =
                (Some(self.subject.clone()), fault.tasks.clone(), fault.closed_at.clone());
        }
        view
    }
}

#[derive(Default)]
pub(crate) struct Table {
    rows: BTreeMap<u64, Row>,
    /// The newest alert of each kind and subject.
    newest: BTreeMap<(String, String), u64>,
    last_id: u64,
    changed: BTreeSet<u64>,
    /// By kind and subject.
    pub timers: BTreeMap<String, BTreeMap<String, Timer>>,
}

/// The time from an RFC 3339 field of an alert to `now`.
pub(crate) fn age(at: &str, now: Timestamp) -> SignedDuration {
    now.duration_since(at.parse().unwrap_or_default())
}

impl Table {
    pub fn load(records: &Records) -> Result<Self, StoreError> {
        // If this row is damaged, the newest alert has the highest id.
        let mut table = Self { last_id: LAST_ID.get(records, &()).ok().flatten().unwrap_or(0), ..Self::default() };
        for row in ROWS.rows(records).before(&ID_END).values() {
            let row = row?;
            if let Some(fault) = row.active_fault() {
                let timers = table.timers.entry(row.alert.kind.clone()).or_default();
                timers.entry(row.subject.clone()).or_default().tasks.clone_from(&fault.tasks);
            }
            table.insert(row);
        }
        Ok(table)
    }

    fn insert(&mut self, row: Row) {
        self.last_id = self.last_id.max(row.alert.id);
        self.newest.insert((row.alert.kind.clone(), row.subject.clone()), row.alert.id);
        self.rows.insert(row.alert.id, row);
    }

    /// Counts an event in a new or existing alert, and returns that alert.
    pub fn record(&mut self, event: NewAlert, now: Timestamp) -> &mut AlertView {
        let NewAlert { kind, subject, summary, next_step, user, token, address } = event;
        let (key, at) = ((kind.to_owned(), subject), format!("{now:.0}"));
        let is_ongoing = |alert: &&AlertView| alert.state == AlertState::Open && age(&alert.last_at, now) < QUIET;
        let ongoing = self.newest.get(&key).and_then(|id| self.get(*id)).filter(is_ongoing).map(|alert| alert.id);
        let id = ongoing.unwrap_or_else(|| {
            self.make_room(kind);
            let alert = AlertView { id: self.last_id + 1, kind: key.0, first_at: at.clone(), ..AlertView::default() };
            self.insert(Row { subject: key.1, alert, ..Row::default() });
            self.last_id
        });
        let alert = self.get_mut(id).expect("the alert was found or inserted above");
        (alert.summary, alert.next_step, alert.user, alert.token) = (summary, next_step, user, token);
        (alert.address, alert.last_at) = (address.map(|address| address.to_string()), at);
        alert.count += 1;
        alert
    }

    /// Evicts the alert with the oldest last event, preferring acknowledged ones and sparing current faults.
    fn make_room(&mut self, kind: &str) {
        let of_kind = || self.all().filter(|row| row.alert.kind == kind);
        let oldest = of_kind()
            .min_by_key(|row| (row.active_fault().is_some(), row.alert.state == AlertState::Open, &row.alert.last_at));
        if let Some(id) = oldest.filter(|_| of_kind().count() >= KEPT_MAX).map(|row| row.alert.id) {
            self.remove(id);
        }
    }

    /// All alerts, oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Row> {
        self.rows.values()
    }

    pub fn newest_of(&self, kind: &str, subject: &str) -> Option<&Row> {
        self.rows.get(self.newest.get(&(kind.to_owned(), subject.to_owned()))?)
    }

    pub fn details(&self, id: u64) -> Option<AlertDetails> {
        self.rows.get(&id).map(Row::details)
    }

    pub fn get(&self, id: u64) -> Option<&AlertView> {
        self.rows.get(&id).map(|row| &row.alert)
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut AlertView> {
        self.row_mut(id).map(|row| &mut row.alert)
    }

    pub fn row_mut(&mut self, id: u64) -> Option<&mut Row> {
        let row = self.rows.get_mut(&id)?;
        self.changed.insert(id);
        Some(row)
    }

    pub fn remove(&mut self, id: u64) -> Option<()> {
        let Row { subject, alert, .. } = self.rows.remove(&id)?;
        let key = (alert.kind, subject);
        if self.newest.get(&key) == Some(&id) {
            self.newest.remove(&key);
        }
        self.changed.insert(id);
        Some(())
    }

    /// The writes for everything that changed since the last call.
    pub fn take_changes(&mut self) -> RecordBatch {
        let mut batch = RecordBatch::default();
        for id in std::mem::take(&mut self.changed) {
            self.write(&mut batch, id);
        }
        batch
    }

    /// Adds the write of one alert to `batch`.
    pub fn write(&mut self, batch: &mut RecordBatch, id: u64) {
        self.changed.remove(&id);
        ROWS.set(batch, &id, self.rows.get(&id));
        LAST_ID.put(batch, &(), &self.last_id);
    }
}

node_storage::stored_tables!(json: ROWS, LAST_ID);

#[cfg(test)]
mod tests {
    use super::*;

    fn record(table: &mut Table, kind: &'static str, subject: impl ToString, minute: i64) -> (u64, u64) {
        let event = NewAlert { kind, subject: subject.to_string(), ..NewAlert::default() };
        let alert = table.record(event, Timestamp::from_second(minute * 60).unwrap());
        (alert.id, alert.count)
    }

    #[test]
    fn repeats_are_merged_until_the_alert_is_quiet_or_acknowledged() {
        let mut table = Table::default();
        let events = [0, 50, 100, 160].map(|minute| record(&mut table, "a", "ann", minute));
        assert_eq!(events, [(1, 1), (1, 2), (1, 3), (2, 1)]);
        let first = table.get(1).unwrap();
        assert_eq!((&*first.first_at, &*first.last_at), ("1970-01-01T00:00:00Z", "1970-01-01T01:40:00Z"));
        table.remove(1).unwrap();
        assert_eq!(record(&mut table, "a", "ann", 160), (2, 2));
        table.get_mut(2).unwrap().state = AlertState::Acknowledged;
        assert_eq!([record(&mut table, "a", "ann", 160), record(&mut table, "a", "bob", 160)], [(3, 1), (4, 1)]);
    }

    #[test]
    fn a_flood_evicts_only_its_own_kind_and_acknowledged_alerts_first() {
        let mut table = Table::default();
        record(&mut table, "rare", "", 0);
        for subject in 0..KEPT_MAX {
            record(&mut table, "flood", subject, 1);
        }
        table.get_mut(500).unwrap().state = AlertState::Acknowledged;
        for (subject, kept) in [("x", [true, true, false]), ("y", [true, false, false])] {
            record(&mut table, "flood", subject, 2);
            assert_eq!([1, 2, 500].map(|id| table.get(id).is_some()), kept);
        }
        assert_eq!((table.rows.len(), table.newest.len()), (KEPT_MAX + 1, KEPT_MAX + 1));
    }

    #[test]
    fn merging_continues_after_a_restart_and_ids_are_not_reused() {
        let folder = tempfile::tempdir().unwrap();
        let (records, mut table) = (consensus_store::Records::open(folder.path()).unwrap(), Table::default());
        record(&mut table, "a", "ann", 0);
        record(&mut table, "a", "bob", 0);
        table.remove(2).unwrap();
        records.write_blocking(table.take_changes()).unwrap();
        let mut table = Table::load(&records).unwrap();
        assert_eq!([record(&mut table, "a", "ann", 1), record(&mut table, "a", "bob", 1)], [(1, 2), (3, 1)]);
    }
}
