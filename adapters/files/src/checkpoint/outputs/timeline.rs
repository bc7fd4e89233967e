//! The present state of a run's outputs, and an undo log that leads back to their state at a save.

use super::burst::{Change, Later, Period, later_than};
use super::places::{Places, Reach};
use super::version::{SMALL_BYTES, Version};
use crate::checkpoint::open_files::has_log_extension;
use crate::checkpoint::tree::{Entry, Writers};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The older half of a longer log is dropped.
const CHANGES_MAX: usize = 20_000;
/// Of more entries than this, the small ones are not copied as they change.
const COPIED_ENTRIES_MAX: usize = 4096;
/// The most that is copied at a save. The copies are in memory, outside the run's limit.
const COPIED_BYTES_MAX: u64 = 32 << 20;
/// An unfinished file that grows in such steps is no history, so its changes are merged.
const BULK_BYTES: u64 = 64 << 10;

/// The entries that have changed since some time, as they were then.
type Earlier = BTreeMap<PathBuf, Option<Version>>;

#[derive(Debug)]
struct Logged {
    change: Change,
    before: Option<Version>,
    noticed: SystemTime,
}

#[derive(Debug)]
pub(super) struct Timeline {
    pub places: Places,
    pub period: Period,
    /// Why the last scan missed some entries.
    pub problem: Option<String>,
    current: BTreeMap<PathBuf, Version>,
    inputs: Vec<PathBuf>,
    log: VecDeque<Logged>,
    /// When the last change that the log lacks was noticed.
    dropped: Option<SystemTime>,
    /// The saves that are still needed, and older than the log.
    frozen: BTreeMap<Option<SystemTime>, Earlier>,
}

impl Timeline {
    /// Takes what the outputs hold now for inputs.
    pub fn of_inputs(mut places: Places) -> Self {
        let entries = if places.is_empty() { Vec::new() } else { places.list(&Writers::new()).entries };
        let current: BTreeMap<PathBuf, Version> =
            entries.into_iter().map(|entry| (entry.path.clone(), Version::of_input(entry))).collect();

        Self {
            places,
            period: Period::default(),
            problem: None,
            inputs: current.keys().cloned().collect(),
            current,
            log: VecDeque::new(),
            dropped: None,
            frozen: BTreeMap::new(),
        }
    }

    /// Takes what has been restored since for the state before any change. Returns the folders to watch.
    pub fn begin(&mut self) -> Vec<PathBuf> {
        let folders = self.scan(&Writers::new());
        self.dropped = self.log.back().map(|last| last.noticed);
        self.log.clear();
        self.period.began = Some(SystemTime::now());
        folders
    }

    /// Records all changes. Returns the folders to watch.
    pub fn scan(&mut self, writers: &Writers) -> Vec<PathBuf> {
        self.scan_with(writers, &HashSet::new())
    }

    /// Like [`Self::scan`], and takes the files `open` to have a writer too.
    pub fn scan_with(&mut self, writers: &Writers, open: &HashSet<PathBuf>) -> Vec<PathBuf> {
        let found = self.places.list(writers);
        if found.problem.is_none() {
            let present: HashSet<&Path> = found.entries.iter().map(|entry| entry.path.as_path()).collect();
            let gone: Vec<PathBuf> =
                self.current.keys().filter(|path| !present.contains(path.as_path())).cloned().collect();
            gone.iter().for_each(|path| self.remove(path));
        }

        for entry in found.entries {
            let is_open = entry.writer.is_some() || open.contains(&entry.path);
            self.update(entry, is_open);
        }
        self.problem = found.problem;
        found.folders
    }

    /// Records a change of one path. `is_open` means that it was last written to, and not closed.
    pub fn refresh(&mut self, path: &Path, is_open: bool) {
        match self.places.entry(path) {
            Some(entry) if self.places.reach(path, entry.is_folder()) == Reach::Inside => {
                let is_open = is_open && entry.kind.is_file();
                self.update(entry, is_open);
            }
            Some(_) => {}
            None => self.remove(path),
        }
    }

    fn update(&mut self, entry: Entry, is_open: bool) {
        let missed = self.current.get(&entry.path).and_then(|before| before.missed_until(&self.places, &entry));
        for entry in missed.into_iter().flatten().chain([entry]) {
            self.replace(entry, is_open);
        }
    }

    fn replace(&mut self, entry: Entry, is_open: bool) {
        let before = self.current.get(&entry.path);
        if before.is_some_and(|before| before.is(&entry)) {
            return self.set_open(&entry.path, is_open);
        }

        let growth_bytes = entry.size.saturating_sub(before.map_or(0, |before| before.entry.size));
        let (mut version, is_append) = Version::observe(&self.places, entry, is_open, before);
        let is_small = version.entry.kind.is_file() && version.entry.size <= SMALL_BYTES;
        if is_small && self.current.len() < COPIED_ENTRIES_MAX {
            version.content = version.read(&self.places);
        }

        let path = version.entry.path.clone();
        let at = version.entry.changed;
        let is_unfinished = is_open && !has_log_extension(&path);
        let before = self.current.insert(path.clone(), version);

        let is_bulk = is_append && is_unfinished && growth_bytes >= BULK_BYTES;
        let is_same = |last: &Logged| last.change.path == path && last.change.is_append && last.change.is_unfinished;
        match self.log.back_mut() {
            Some(last) if is_bulk && is_same(last) => {
                last.change.at = at;
                last.noticed = SystemTime::now();
            }
            _ => self.record(Change { path, at, earlier_bytes: None, is_append, is_unfinished }, before),
        }
    }

    /// Opening and closing a file leave its times as they are.
    fn set_open(&mut self, path: &Path, is_open: bool) {
        let Some(version) = self.current.get_mut(path).filter(|version| version.is_open != is_open) else { return };
        version.is_open = is_open;
        if is_open {
            return;
        }

        version.closed_bytes = version.entry.size;
        if let Some(last) = self.log.iter_mut().rfind(|logged| logged.change.path == path) {
            last.change.is_unfinished = false;
        }
    }

    fn remove(&mut self, path: &Path) {
        let Some(before) = self.current.remove(path) else { return };
        let at = SystemTime::now();
        let change = Change { path: path.to_owned(), at, earlier_bytes: None, is_append: false, is_unfinished: false };
        self.record(change, Some(before));
    }

    fn record(&mut self, mut change: Change, before: Option<Version>) {
        for earlier in self.frozen.values_mut() {
            earlier.entry(change.path.clone()).or_insert_with(|| before.clone());
        }

        change.earlier_bytes = before.as_ref().filter(|before| !before.is_input).map(|before| before.entry.size);
        self.log.push_back(Logged { change, before, noticed: SystemTime::now() });
    }

    /// Once the run's processes have ended: marks the files whose writing that has cut off.
    pub fn mark_cut_off(&mut self, was_open: &dyn Fn(&Version) -> bool) {
        let mut seen = HashSet::new();
        for logged in self.log.iter_mut().rev().filter(|logged| seen.insert(logged.change.path.clone())) {
            let Some(version) = self.current.get_mut(&logged.change.path) else { continue };
            if !has_log_extension(&version.entry.path) && (was_open(version) || version.is_truncated(&self.places)) {
                version.is_open = true;
                version.closed_bytes = logged.before.as_ref().map_or(0, |before| before.closed_bytes);
                logged.change.is_unfinished = true;
            }
        }
    }

    pub fn current(&self, path: &Path) -> Option<&Version> {
        self.current.get(path)
    }

    pub fn open_paths(&self) -> HashSet<PathBuf> {
        self.current.iter().filter(|(_, version)| version.is_open).map(|(path, _)| path.clone()).collect()
    }

    pub fn changes(&self) -> Vec<&Change> {
        self.log.iter().map(|logged| &logged.change).collect()
    }

    /// Whether the run has any outputs of its own.
    pub fn has_changed(&self) -> bool {
        self.dropped.is_some() || !self.log.is_empty()
    }

    /// The time of the earliest change that was noticed after `time`.
    pub fn first_change_after(&self, time: Option<SystemTime>) -> Option<SystemTime> {
        if self.dropped > time {
            return Some(SystemTime::UNIX_EPOCH);
        }
        self.log.iter().rev().take_while(|logged| Some(logged.noticed) > time).map(|logged| logged.change.at).min()
    }

    pub fn later_than(&self, saved_at: Option<SystemTime>, period: Period) -> Later {
        if self.frozen.contains_key(&saved_at) {
            return Later::default();
        }
        later_than(saved_at, &self.changes(), period)
    }

    /// The entries that have changed since a save, as they were then.
    pub fn earlier(&self, saved_at: Option<SystemTime>, period: Period) -> Earlier {
        if let Some(frozen) = self.frozen.get(&saved_at) {
            return frozen.clone();
        }

        let later = self.later_than(saved_at, period).changes;
        later.into_iter().map(|(path, indices)| (path, self.log[indices[0]].before.clone())).collect()
    }

    /// The run's own entries and the inputs that it has deleted, with `earlier` in place of their present state.
    pub fn state_with(&self, earlier: &Earlier) -> (Vec<Version>, Vec<PathBuf>) {
        let unchanged = self.current.values().filter(|version| !earlier.contains_key(&version.entry.path));
        let all = unchanged.chain(earlier.values().flatten());
        let mut own: Vec<Version> = all.filter(|version| !version.is_input).cloned().collect();
        own.sort_unstable_by(|one, other| one.entry.path.cmp(&other.entry.path));

        let is_absent = |path: &&PathBuf| earlier.get(*path).map_or(!self.current.contains_key(*path), Option::is_none);
        (own, self.inputs.iter().filter(is_absent).cloned().collect())
    }

    /// Copies the files that the program may overwrite before they are packed, newest first. Returns whether some that
    /// have changed since `packed` are too large for that.
    pub fn copy_files(&mut self, packed: Option<SystemTime>) -> bool {
        let is_wanted = |version: &&mut Version| {
            version.entry.kind.is_file() && !version.is_input && !version.is_open && version.entry.size > SMALL_BYTES
        };
        let mut files: Vec<&mut Version> = self.current.values_mut().filter(is_wanted).collect();
        files.sort_by_key(|version| Reverse(version.entry.changed));

        let mut bytes_left = COPIED_BYTES_MAX;
        let mut is_exposed = false;
        for version in files {
            if let Some(left) = bytes_left.checked_sub(version.entry.size) {
                bytes_left = left;
                version.content = version.content.take().or_else(|| version.read(&self.places));
            } else {
                version.content = None;
                is_exposed |= Some(version.entry.changed) > packed;
            }
        }
        is_exposed
    }

    /// Bounds the memory of the log. The state at each of `saves` stays available.
    pub fn trim(&mut self, saves: &[Option<SystemTime>], period: Period) {
        let mut bytes_left = COPIED_BYTES_MAX;
        for before in self.log.iter_mut().rev().filter_map(|logged| logged.before.as_mut()) {
            if before.content.is_some() && before.entry.size > SMALL_BYTES {
                match bytes_left.checked_sub(before.entry.size) {
                    Some(left) => bytes_left = left,
                    None => before.content = None,
                }
            }
        }

        self.frozen.retain(|saved_at, _| saves.contains(saved_at));
        if self.log.len() <= CHANGES_MAX {
            return;
        }

        let count = self.log.len() - CHANGES_MAX / 2;
        let newest = self.log.iter().take(count).map(|logged| logged.change.at).max();
        for saved_at in saves.iter().filter(|saved_at| **saved_at < newest) {
            let earlier = self.earlier(*saved_at, period);
            self.frozen.insert(*saved_at, earlier);
        }
        self.dropped = self.log.drain(..count).next_back().map(|last| last.noticed);
    }
}
