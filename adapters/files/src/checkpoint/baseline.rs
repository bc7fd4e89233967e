//! Compares a folder with its last checkpoint. Entries whose paths differ only in their numbers form a *series*, such as
//! `step-#/model.pt`, and are expected to be of similar size.

use super::tree::{Entry, Listing};
use super::unfinished::Outlines;
use crate::ranks::{Rank, series_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::time::SystemTime;

/// Further series are not compared.
const SERIES_MAX: usize = 10_000;
/// Files of this size hold tensors, whose size hardly varies between saves.
const LARGE_BYTES: u64 = 64 << 10;

/// The outline of a checkpoint.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Baseline {
    /// The last change of a file in it.
    pub changed: Option<SystemTime>,
    /// The number of entries in each series, and the size of the smallest. Empty if there is no checkpoint.
    pub series: BTreeMap<String, (usize, u64)>,
    bytes: u64,
    /// Its newest steps. Only a checkpoint's own baseline has them.
    #[serde(default)]
    pub steps: Outlines,
}

fn has_word(path: &Path, words: &[&str]) -> bool {
    path.to_string_lossy().split(|c: char| !c.is_ascii_alphabetic()).any(|word| words.contains(&word))
}

pub(super) fn is_temporary(path: &Path) -> bool {
    has_word(path, &["tmp", "temp", "partial", "incomplete"])
        || path.extension().is_some_and(|extension| extension == "part" || extension == "new")
        || path.iter().any(|name| name.to_string_lossy().trim_start_matches('.').starts_with("tmp"))
}

/// Whether the numbers in a path count the pieces of one save, and not the saves.
pub(super) fn is_shard(path: &Path) -> bool {
    has_word(path, &["rank", "shard", "part", "of", "distcp"])
}

impl Baseline {
    pub fn of<'a>(entries: impl Iterator<Item = &'a Entry>) -> Self {
        Self::of_rank(entries, None)
    }

    /// A rank is given the shards of all ranks and saves only its own, so it need not write as much as it has inherited.
    pub fn of_rank<'a>(entries: impl Iterator<Item = &'a Entry>, rank: Option<Rank>) -> Self {
        let is_own = |entry: &Entry| rank.is_none_or(|rank| entry.changed > rank.since);
        let entries: Vec<&Entry> = entries.collect();

        // A folder with other ranks' shards is larger than this rank's next ones, even if the rank has written into it.
        let inherited = entries.iter().copied().filter(|entry| !is_own(entry));
        let inherited_folders: HashSet<&Path> =
            inherited.flat_map(|entry| entry.path.ancestors().skip(usize::from(!entry.is_folder()))).collect();

        let mut baseline = Self::default();
        for entry in entries.into_iter().filter(|entry| !entry.is_log) {
            let is_own = is_own(entry);
            if inherited_folders.contains(entry.path.as_path()) {
                continue;
            }
            if entry.is_state() {
                baseline.changed = baseline.changed.max(Some(entry.changed));
                baseline.bytes = baseline.bytes.saturating_add(if is_own { entry.size } else { 0 });
            }
            if baseline.series.len() < SERIES_MAX && !is_temporary(&entry.path) {
                let (count, size) = baseline.series.entry(series_of(&entry.path)).or_insert((0, u64::MAX));
                *count += usize::from(is_own);
                *size = entry.size.min(*size);
            }
        }
        baseline
    }

    pub fn exists(&self) -> bool {
        !self.series.is_empty() && self.changed.is_some()
    }

    /// Whether a file is shorter, or a numbered folder has fewer entries, than all of its series.
    pub fn has_shrunk(&self, entry: &Entry) -> bool {
        let series = series_of(&entry.path);
        self.series.get(&series).is_some_and(|&(_, before)| match entry.is_state() {
            true => entry.size < before - before / if before < LARGE_BYTES { 4 } else { 100 },
            false => entry.size < before && series.contains('#'),
        })
    }

    /// Whether most of the checkpoint was deleted, as by a program that makes room before it saves.
    pub fn is_mostly_deleted(&self, listing: &Listing) -> bool {
        let now = Self::of(listing.entries.iter());
        now.bytes < self.bytes / 2 && self.series.keys().any(|series| !now.series.contains_key(series))
    }

    /// Removes the unfinished save that `path` belongs to from `listing`: a temporary name, or the latest number of a
    /// series. Returns false if there is no such save, or if what remains has less than the checkpoint had.
    pub fn leave_out(&self, listing: &mut Listing, path: &Path) -> bool {
        let number = |path: &Path| path.to_string_lossy().replace(|c: char| !c.is_ascii_digit(), "");
        let order = |path: &Path| (number(path).len(), number(path));
        let is_latest = |path: &Path| {
            let series = series_of(path);
            let others = listing.entries.iter().filter(|other| other.path != path && series_of(&other.path) == series);
            !is_shard(path) && others.map(|other| order(&other.path)).max().is_some_and(|other| other < order(path))
        };
        let Some(save) = path.ancestors().filter(|path| is_temporary(path) || is_latest(path)).last() else {
            return false;
        };
        // `model-7.pt` is useless without `optimizer-7.pt`.
        let is_numbered = save.file_name().is_some_and(|name| !number(name.as_ref()).is_empty());
        let belongs = |path: &Path| {
            path == save || (is_numbered && path.parent() == save.parent() && number(path) == number(save))
        };
        listing.entries.retain(|entry| !entry.path.ancestors().any(belongs));
        let rest = Self::of(listing.entries.iter());
        let remains = |series| rest.series.get(series).map_or(0, |(count, _)| *count);
        rest.exists() && self.series.iter().all(|(series, (count, _))| remains(series) >= *count)
    }

    /// Stands in for a checkpoint before the first: the folder without its newest file, and without shards.
    pub fn before(listing: &Listing, newest: &Entry) -> Self {
        Self::of(listing.entries.iter().filter(|entry| !newest.path.starts_with(&entry.path) && !is_shard(&entry.path)))
    }
}
