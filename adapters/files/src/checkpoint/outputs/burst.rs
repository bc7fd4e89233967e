//! Decides which changes of the outputs came after a save. Sans-IO.
//!
//! A program may write an epoch's row and its best model just after the checkpoint, and the run that restores the
//! checkpoint will not write them again. Such a *burst* therefore belongs to the save. It differs from the work of the
//! next steps in its rhythm: it follows the save at once, and a much longer pause follows it. Files whose paths differ
//! only in their numbers have one rhythm.
//!
//! ```text
//! row  row  row|save  row  row      each step writes its row and then saves: the next row is later work
//! row  row  save|row  row  row      the row follows the save, and belongs to it
//! ```

use crate::ranks::series_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// A burst follows the save within this time, not counting the time in which its files are written.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// After a longer delay than this, the files must also have rested before.
const IMMEDIATE: Duration = Duration::from_millis(50);
/// A pause is this many times as long as the delay, and longer than a tick of the clock of file times.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A program that ends this soon after the save which a signal asked for has done no further work.
const EXIT_WITHIN: Duration = Duration::from_secs(30);

/// A change of one entry of the outputs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Change {
    pub path: PathBuf,
    pub at: SystemTime,
    /// `None` if the entry did not exist, or was an input.
    pub earlier_bytes: Option<u64>,
    pub is_append: bool,
    /// The file is still being written, and is useless until it is closed.
    pub is_unfinished: bool,
}

/// The time in which the changes were observed.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Period {
    pub began: Option<SystemTime>,
    /// The end of the last pause. `None` if the program was not interrupted in it.
    pub until: Option<SystemTime>,
    /// When the command was asked to stop, and when it did so by itself.
    pub stopping: Option<(SystemTime, SystemTime)>,
}

/// The changes that follow a save.
#[derive(Debug, Default)]
pub(super) struct Later {
    /// For each path, the indices of its changes that do not belong to the save, oldest first.
    pub changes: BTreeMap<PathBuf, Vec<usize>>,
    /// Some of them may yet turn out to belong to it.
    pub is_undecided: bool,
}

/// The changes of one series since the save.
#[derive(Default)]
struct Series {
    indices: Vec<usize>,
    /// Its last change before them.
    previous: Option<SystemTime>,
}

fn between(earlier: SystemTime, later: SystemTime) -> Duration {
    later.duration_since(earlier).unwrap_or_default()
}

/// `changes` are in the order of their observation. Without a save, all are later.
pub(super) fn later_than(saved_at: Option<SystemTime>, changes: &[&Change], period: Period) -> Later {
    let mut later = Later::default();
    let is_last_save = saved_at.zip(period.stopping).is_some_and(|(saved_at, (signalled, exited))| {
        saved_at >= signalled && between(saved_at, exited) <= EXIT_WITHIN
    });
    if is_last_save {
        return later;
    }

    let mut by_name = HashMap::<String, Series>::new();
    for (index, change) in changes.iter().enumerate() {
        let series = by_name.entry(series_of(&change.path)).or_default();
        if Some(change.at) > saved_at {
            series.indices.push(index);
        } else {
            series.previous = series.previous.max(Some(change.at));
        }
    }

    let mut all: Vec<Series> = by_name.into_values().filter(|series| !series.indices.is_empty()).collect();
    all.iter_mut().for_each(|series| series.indices.sort_by_key(|index| changes[*index].at));
    all.sort_by_key(|series| (changes[series.indices[0]].at, series.indices[0]));

    let mut burst_end = saved_at;
    for series in all {
        let (count, is_undecided) = burst_end.map_or((0, false), |end| series.burst(changes, end, period));
        let (burst, rest) = series.indices.split_at(count);

        burst_end = burst_end.max(burst.last().map(|index| changes[*index].at));
        later.is_undecided |= is_undecided;
        for index in rest {
            later.changes.entry(changes[*index].path.clone()).or_default().push(*index);
        }
    }
    later
}

impl Series {
    /// How many of its changes continue a burst that has lasted until `end`, and whether more may.
    fn burst(&self, changes: &[&Change], end: SystemTime, period: Period) -> (usize, bool) {
        let first = changes[self.indices[0]].at;
        let rested = self.previous.or(period.began).map_or(Duration::MAX, |previous| between(previous, first));
        let delay_max = (rested / PAUSE_FACTOR).clamp(IMMEDIATE, DELAY_MAX);

        let mut count = 0;
        let mut delay = Duration::ZERO;
        let mut last = end;
        let mut being_written = HashSet::<&Path>::new();
        for (position, index) in self.indices.iter().enumerate() {
            let change = changes[*index];
            if being_written.is_empty() {
                delay += between(last, change.at);
            }
            if delay > delay_max {
                return (count, false);
            }
            last = last.max(change.at);

            if !change.is_unfinished {
                being_written.remove(change.path.as_path());
            } else if !change.is_append {
                being_written.insert(&change.path);
            }

            let next = self.indices.get(position + 1).map(|index| changes[*index].at).or(period.until);
            let pause = next.map_or(Duration::MAX, |next| between(change.at, next));
            if being_written.is_empty() && pause >= (delay * PAUSE_FACTOR).max(PAUSE_MIN) {
                count = position + 1;
            }
        }
        (count, count < self.indices.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(ms: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
    }

    fn rows(times_ms: &[u64]) -> Vec<Change> {
        let row =
            |at| Change { path: "rows".into(), at, earlier_bytes: Some(1), is_append: true, is_unfinished: false };
        times_ms.iter().map(|ms| row(time(*ms))).collect()
    }

    fn write(path: &str, at_ms: u64, is_unfinished: bool) -> Change {
        Change { path: path.into(), at: time(at_ms), earlier_bytes: None, is_append: false, is_unfinished }
    }

    /// The times of the changes that are later than a save at 10 s, and whether that is undecided.
    fn later(changes: &[Change], period: Period) -> (Vec<u64>, bool) {
        let found = later_than(Some(time(10_000)), &changes.iter().collect::<Vec<_>>(), period);
        let ms = |index: &usize| between(time(0), changes[*index].at).as_millis() as u64;
        (found.changes.values().flatten().map(ms).collect(), found.is_undecided)
    }

    fn until(ms: u64) -> Period {
        Period { began: Some(time(0)), until: Some(time(ms)), stopping: None }
    }

    #[test]
    fn a_row_belongs_to_the_save_that_it_adjoins() {
        assert_eq!(later(&rows(&[9980, 9999, 10_020, 10_040, 10_060]), until(10_070)).0, [10_020, 10_040, 10_060]);
        assert_eq!(later(&rows(&[9980, 10_001, 10_021, 10_041]), until(10_050)).0, [10_021, 10_041]);

        // The next step's row is no burst, however long the program then hangs.
        assert_eq!(later(&rows(&[9999, 10_200]), until(99_000)), (vec![10_200], false));
        assert_eq!(later(&rows(&[5000, 10_200]), until(99_000)), (vec![], false));
        assert_eq!(later(&rows(&[5000, 10_200]), until(10_300)), (vec![10_200], true));
        assert_eq!(later(&rows(&[5000, 12_000]), until(99_000)), (vec![12_000], false));
    }

    #[test]
    fn a_burst_lasts_while_its_files_are_written() {
        let mut changes = vec![write("best", 10_002, true)];
        assert_eq!(later(&changes, until(20_000)), (vec![10_002], true));

        changes.push(write("best", 30_000, false));
        changes.extend(rows(&[30_001, 31_200]));
        assert_eq!(later(&changes, until(31_500)), (vec![31_200], false));
    }

    #[test]
    fn numbered_files_have_one_rhythm() {
        let parts = [9999, 10_100, 10_200].map(|ms| write(&format!("part-{ms}"), ms, false));
        assert_eq!(later(&parts, until(99_000)).0, [10_100, 10_200]);
    }

    #[test]
    fn all_that_a_program_writes_while_it_stops_belongs_to_the_save_that_the_signal_asked_for() {
        let stopping =
            |signalled_ms| Period { stopping: Some((time(signalled_ms), time(14_000))), ..until(signalled_ms) };
        assert!(later(&rows(&[9000, 13_000]), stopping(9500)).0.is_empty());
        assert_eq!(later(&rows(&[9000, 13_000]), stopping(12_000)).0, [13_000]);
    }
}
