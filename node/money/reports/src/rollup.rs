//! The stored rollups: one row of sums for each series, interval, period and combination of labels.

use crate::Error;
use crate::calendar::{Calendar, DAY_S};
use consensus_base::codec;
use consensus_base::codec::FRAME_BYTES_MAX;
use consensus_store::{RecordBatch, Records};
use node_api::reports::Interval;
use node_storage::{Key, Rows, Table, tables};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const ROLLUPS: Table<RollupKey, Sums> = Table::bincode::<1>(tables::ROLLUPS);
/// The parts of [`Series::Bought`] whose user is known, by period, user and the other labels.
const BY_USER: Table<(Slot, (String, Labels)), Sums> = Table::bincode::<1>(tables::USER_ROLLUPS);
/// How many days the fine rollups are kept.
const RETENTION_DAYS: [(Interval, u64); 2] = [(Interval::Hour, 62), (Interval::Day, 1_100)];
/// Every time zone's hours begin at a multiple of this.
const SLOT_S: u64 = 900;

/// A family of rows. Its number is the first byte of their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Series {
    /// The time that was sampled, without labels.
    Sampled = 1,
    Capacity = 2,
    Tasks = 3,
    Bought = 4,
    Sold = 5,
}

/// What a row is about. A label that does not apply is empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct Labels {
    pub region: SmolStr,
    pub city: SmolStr,
    pub enterprise: SmolStr,
    pub pool: SmolStr,
    pub class: SmolStr,
    pub chip: SmolStr,
    pub project: SmolStr,
    pub buyer: SmolStr,
    pub currency: SmolStr,
    pub access_mode: SmolStr,
    /// The partner that owned the pool; only in sales.
    pub partner: SmolStr,
    /// The user who submitted; only in purchases. The released key has no room for it, so see [`BY_USER`].
    #[serde(skip)]
    pub user: SmolStr,
}

/// A sum in a row. Stored by position: only append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Figure {
    SampledMs,
    // Thousandths, bytes or GFLOPS, times milliseconds.
    Cores,
    CoresPooled,
    CoresAllocated,
    Chips,
    ChipsPooled,
    ChipsAllocated,
    Memory,
    PeakFp16,
    // Tasks and runs.
    Succeeded,
    Failed,
    Cancelled,
    Started,
    WaitMs,
    /// A maximum instead of a sum.
    WaitMaxMs,
    Runs,
    // Millionths.
    NormalisedCoreHours,
    PflopsHours,
    TflopsHours,
    WattHours,
    Co2Grams,
    Amount,
}

/// The figures of a row.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Sums {
    known: BTreeMap<Figure, i128>,
    /// One bit for each figure of which a part is missing.
    missing: u64,
}

impl Sums {
    pub fn add(&mut self, figure: Figure, value: i128) {
        let sum = self.known.entry(figure).or_default();
        *sum = if figure == Figure::WaitMaxMs { value.max(*sum) } else { sum.saturating_add(value) };
    }

    /// Adds `value`, or marks the figure as incomplete.
    pub fn add_or_miss(&mut self, figure: Figure, value: Option<i128>) {
        match value {
            Some(value) => self.add(figure, value),
            None => self.missing |= 1 << figure as u8,
        }
    }

    pub fn merge(&mut self, other: &Self) {
        other.known.iter().for_each(|(figure, value)| self.add(*figure, *value));
        self.missing |= other.missing;
    }

    /// The known part of a figure.
    pub fn get(&self, figure: Figure) -> i128 {
        self.known.get(&figure).copied().unwrap_or_default()
    }

    pub fn is_complete(&self, figure: Figure) -> bool {
        self.missing & (1 << figure as u8) == 0
    }
}

impl Key for Labels {
    fn write_key(&self, out: &mut Vec<u8>) {
        out.extend(codec::encode(1, self).expect("labels are plain text"));
    }

    fn read_key(bytes: &[u8]) -> Option<Self> {
        codec::decode(1, bytes, FRAME_BYTES_MAX).ok()
    }
}

/// Series and interval, and period.
type Slot = ([u8; 2], u64);
/// Empty labels sort first.
type RollupKey = (Slot, Labels);

fn key(series: Series, interval: Interval, period: u64, labels: Labels) -> RollupKey {
    (([series as u8, interval as u8], period), labels)
}

/// Additions that are not stored yet.
#[derive(Default)]
pub(crate) struct Additions(BTreeMap<(Series, u64, Labels), Sums>);

impl Additions {
    /// The sums to add to for something that happened at the Unix time `at_ms`.
    pub fn at(&mut self, series: Series, at_ms: u64, labels: Labels) -> &mut Sums {
        self.0.entry((series, at_ms / 1000 / SLOT_S, labels)).or_default()
    }
}

/// The table of rollups. Its methods block.
#[derive(Clone)]
pub(crate) struct Rollups {
    pub records: Records,
    pub calendar: Calendar,
}

impl Rollups {
    /// Writes `additions` atomically with `batch`. Calls must not overlap.
    pub fn add(&self, additions: Additions, mut batch: RecordBatch) -> Result<(), Error> {
        let mut rows: BTreeMap<RollupKey, Sums> = BTreeMap::new();
        let mut of_users: BTreeMap<_, Sums> = BTreeMap::new();
        for ((series, slot, mut labels), sums) in additions.0 {
            let user = std::mem::take(&mut labels.user);
            for interval in [Interval::Hour, Interval::Day, Interval::Month] {
                let period = self.calendar.period(interval, slot * SLOT_S);
                let key = key(series, interval, period, labels.clone());
                if !user.is_empty() {
                    of_users.entry((key.0, (user.to_string(), labels.clone()))).or_default().merge(&sums);
                }
                rows.entry(key).or_default().merge(&sums);
            }
        }
        for (key, mut sums) in rows {
            sums.merge(&ROLLUPS.get(&self.records, &key)?.unwrap_or_default());
            ROLLUPS.put(&mut batch, &key, &sums);
        }
        for (key, mut sums) in of_users {
            sums.merge(&BY_USER.get(&self.records, &key)?.unwrap_or_default());
            BY_USER.put(&mut batch, &key, &sums);
        }
        Ok(self.records.commit_blocking(batch)?)
    }

    fn periods(&self, series: Series, interval: Interval, from: u64, until: u64) -> Rows<'_, RollupKey, Sums> {
        let [from, until] = [from, until].map(|period| key(series, interval, period, Labels::default()));
        ROLLUPS.rows(&self.records).from(&from).before(&until)
    }

    fn user_periods(&self, interval: Interval, from: u64, until: u64) -> Rows<'_, (Slot, (String, Labels)), Sums> {
        let first = |period| (([Series::Bought as u8, interval as u8], period), Default::default());
        let [from, until]: [(Slot, (String, Labels)); 2] = [from, until].map(first);
        BY_USER.rows(&self.records).from(&from).before(&until)
    }

    /// The first period that is still kept at the Unix time `now_s`.
    pub fn first_kept(&self, interval: Interval, now_s: u64) -> u64 {
        let kept = RETENTION_DAYS.iter().find(|(fine, _)| *fine == interval);
        kept.map_or(0, |(_, days)| self.calendar.period(interval, now_s.saturating_sub(days * DAY_S)))
    }

    /// Adds the removal of expired rows to `batch`.
    pub fn prune(&self, now_s: u64, batch: &mut RecordBatch) -> Result<(), Error> {
        for series in [Series::Sampled, Series::Capacity, Series::Tasks, Series::Bought, Series::Sold] {
            for (interval, _) in RETENTION_DAYS {
                self.periods(series, interval, 0, self.first_kept(interval, now_s)).delete(batch)?;
            }
        }
        for (interval, _) in RETENTION_DAYS {
            self.user_periods(interval, 0, self.first_kept(interval, now_s)).delete(batch)?;
        }
        Ok(())
    }

    /// Like [`Self::each`] for purchases, with their users. What no user accounts for has an empty one, so the totals are
    /// the same as without users.
    pub fn each_by_user(
        &self,
        interval: Interval,
        periods: &RangeInclusive<u64>,
        mut visit: impl FnMut(u64, Labels, Sums) -> bool,
    ) -> Result<(), Error> {
        let (from, until) = (*periods.start(), periods.end() + 1);
        // The users' snapshot is taken first, so a write between the two is counted once, without its user.
        let mut of_users = self.user_periods(interval, from, until).peekable();
        of_users.peek();
        let mut rows = self.periods(Series::Bought, interval, from, until).peekable();
        while let Some(first) = rows.next() {
            let ((slot, labels), sums) = first?;
            let mut rest = BTreeMap::from([(labels, sums)]);
            while let Some(row) = rows.next_if(|row| row.as_ref().is_ok_and(|(key, _)| key.0 == slot)) {
                let ((_, labels), sums) = row?;
                rest.insert(labels, sums);
            }
            while let Some(row) = of_users.next_if(|row| row.as_ref().map_or(true, |(key, _)| key.0 <= slot)) {
                let ((own_slot, (user, labels)), sums) = row?;
                let Some(whole) = rest.get_mut(&labels).filter(|_| own_slot == slot) else { continue };
                sums.known.iter().for_each(|(figure, value)| whole.add(*figure, -value));
                if !visit(slot.1, Labels { user: user.into(), ..labels }, sums) {
                    return Ok(());
                }
            }
            rest.retain(|_, sums| sums.known.values().any(|value| *value != 0));
            if !rest.into_iter().all(|(labels, sums)| visit(slot.1, labels, sums)) {
                break;
            }
        }
        Ok(())
    }

    /// Visits the rows of some periods, oldest first, until `visit` returns false.
    pub fn each(
        &self,
        series: Series,
        interval: Interval,
        periods: &RangeInclusive<u64>,
        mut visit: impl FnMut(u64, Labels, Sums) -> bool,
    ) -> Result<(), Error> {
        for row in self.periods(series, interval, *periods.start(), periods.end() + 1) {
            let (((_, period), labels), sums) = row?;
            if !visit(period, labels, sums) {
                break;
            }
        }
        Ok(())
    }
}

node_storage::stored_tables!(binary: ROLLUPS, BY_USER);
