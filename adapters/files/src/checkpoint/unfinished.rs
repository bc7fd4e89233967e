//! Compares the newest step of a checkpoint folder with its predecessor.
//!
//! A program may hang between two files of a save for any time, so a quiet folder proves nothing. A step that looks
//! smaller than its predecessor is *unfinished* until a later step begins or the run ends well. Until then, checkpoints
//! have it under [`UNFINISHED`], which no run is given. If the rest of the folder is of no use without the step, the
//! whole draft waits on its server instead.

use super::baseline::is_temporary;
use super::damage::{ABANDONED_AFTER, SUSPECT_WINDOW};
use super::formats::Content;
use super::schedule::BYTES_PER_MS;
use super::step_names::StepName;
use super::tree::{Entry, Listing};
use super::{Checkpoints, State};
use crate::ranks::Rank;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The folder of a checkpoint that has its unfinished steps.
pub(super) const UNFINISHED: &str = ".causeway-unfinished";
/// Orbax writes a step under a temporary name, so one that has this file and its final name is whole. The number and
/// the sizes of its other files differ between saves.
const ORBAX_METADATA: &str = "_CHECKPOINT_METADATA";
/// A hexadecimal name of this length is a hash or a random identifier.
const HASH_CHARS_MIN: usize = 16;
/// Smaller files hold settings and counters, whose size says nothing.
const LARGE_BYTES: u64 = 64 << 10;
/// Further series, and further kinds of files in a step, are not remembered.
const SERIES_MAX: usize = 64;
const KINDS_MAX: usize = 1_000;

/// The files of a step whose names differ only in numbers and hashes.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Kind {
    count: u64,
    bytes: u64,
    /// Their names are hashes, so their number and sizes may vary.
    is_open_ended: bool,
}

/// What a step's successor is compared with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Outline {
    order: Vec<u64>,
    kinds: BTreeMap<String, Kind>,
    /// The last change of its oldest entry, and of its newest.
    first: SystemTime,
    last: SystemTime,
}

/// The newest step of each series.
pub(super) type Outlines = BTreeMap<String, Outline>;

/// A step with all its entries.
struct Step<'a> {
    name: StepName,
    /// Its folder, or its first file.
    path: &'a Path,
    /// Each with its path from the step's own folder or, for a step of files, with its name.
    entries: Vec<(&'a Entry, &'a Path)>,
}

fn bytes(kinds: &BTreeMap<String, Kind>) -> u64 {
    kinds.values().fold(0, |sum, kind| sum.saturating_add(kind.bytes))
}

/// The kind of the file with this path, and whether that is open-ended.
fn kind_of(path: &Path) -> (String, bool) {
    let text = path.to_string_lossy();
    let is_hash = |word: &str| word.len() >= HASH_CHARS_MIN && word.chars().all(|c| c.is_ascii_hexdigit());
    let words = || text.split(|c: char| !c.is_alphanumeric());

    let kind = words().filter(|word| !is_hash(word)).flat_map(str::chars).filter(|c| !c.is_ascii_digit()).collect();
    (kind, words().any(is_hash))
}

/// The innermost step that an entry is or lies in, and the path of that step.
fn step_of(entry: &Entry) -> Option<(StepName, &Path)> {
    let names = entry.path.ancestors().enumerate().filter_map(|(up, path)| {
        let name = StepName::of(path, up > 0 || entry.is_folder())?;
        Some((name, path))
    });

    // `epoch-2/step-300/` is a step of its own, while DeepSpeed's `checkpoint-300/global_step300/` repeats its parent.
    names.reduce(
        |inner, outer| {
            if is_bare(inner.1) || inner.0.order.last() == outer.0.order.last() { outer } else { inner }
        },
    )
}

/// Whether a step's name is only a number, which may also be a rank's.
fn is_bare(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().parse::<u64>().is_ok())
}

/// The steps among `entries`, in order within each series. Programs ignore temporary names, so those are no steps.
fn steps<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<Step<'a>> {
    let mut steps = BTreeMap::<StepName, Step<'a>>::new();
    for entry in entries.filter(|entry| (entry.is_state() || entry.is_folder()) && !entry.is_set_aside) {
        let Some((name, path)) = step_of(entry).filter(|(_, path)| !is_temporary(path)) else { continue };
        let own_name = Path::new(path.file_name().unwrap_or_default());
        let below = if path == entry.path { own_name } else { entry.path.strip_prefix(path).unwrap_or(own_name) };

        let step = steps.entry(name.clone()).or_insert_with(|| Step { name, path, entries: Vec::new() });
        step.entries.push((entry, below));
    }

    // A folder that has other steps is not one itself.
    let mut steps: Vec<Step<'a>> = steps.into_values().collect();
    let parents: HashSet<&Path> = steps.iter().flat_map(|step| step.path.ancestors().skip(1)).collect();
    steps.retain(|step| !parents.contains(step.path));
    steps
}

/// The outlines to remember with a checkpoint of these entries.
pub(super) fn outlines<'a>(entries: impl Iterator<Item = &'a Entry>) -> Outlines {
    let mut outlines = Outlines::new();
    for step in steps(entries).iter().rev() {
        if outlines.len() < SERIES_MAX && !outlines.contains_key(&step.name.series) {
            outlines.insert(step.name.series.clone(), step.outline());
        }
    }
    outlines
}

impl Step<'_> {
    fn outline(&self) -> Outline {
        let mut kinds = BTreeMap::<String, Kind>::new();
        for (entry, below) in self.entries.iter().filter(|(entry, below)| entry.is_state() && !is_temporary(below)) {
            let (name, has_hash) = kind_of(below);
            if kinds.len() == KINDS_MAX && !kinds.contains_key(&name) {
                continue;
            }

            let kind = kinds.entry(name).or_default();
            kind.count += 1;
            kind.bytes = kind.bytes.saturating_add(entry.size);
            kind.is_open_ended |= has_hash;
        }

        let changes = || self.entries.iter().map(|(entry, _)| entry.changed);
        let first = changes().min().unwrap_or(UNIX_EPOCH);
        Outline { order: self.name.order.clone(), kinds, first, last: changes().max().unwrap_or(UNIX_EPOCH) }
    }

    /// Whether it was written after `before`, and not along with it, as the folders of ranks or trials are.
    fn may_follow(&self, before: &Outline) -> bool {
        let numbers = self.name.order.last().zip(before.order.last());
        let is_next_number = numbers.is_some_and(|(own, other)| own.abs_diff(*other) <= 1);

        before.first <= self.outline().first && !(is_bare(self.path) && is_next_number)
    }

    fn is_committed(&self) -> bool {
        self.entries.iter().any(|(_, below)| *below == Path::new(ORBAX_METADATA))
    }

    /// Whether it lacks a part of what `before` had. A resumed run may divide the same data among other ranks.
    fn is_smaller(&self, before: &Outline, is_same_run: bool, listing: &Listing) -> bool {
        let own = self.outline().kinds;

        // A step with other kinds of files, and as much data, is another sort of save.
        let has_other_kinds = own.keys().any(|name| !before.kinds.contains_key(name));
        if has_other_kinds && bytes(&own) >= bytes(&before.kinds) {
            return false;
        }

        before.kinds.iter().any(|(name, before)| {
            let Some(now) = own.get(name) else { return true };
            let has_less_data = before.bytes >= LARGE_BYTES && now.bytes < before.bytes - before.bytes / 10;
            let has_fewer_files = now.count < before.count && (is_same_run || has_less_data);

            !before.is_open_ended && (has_fewer_files || (has_less_data && !self.has_whole_files(name, listing)))
        })
    }

    fn lacks_a_kind(&self, before: &Outline) -> bool {
        let own = self.outline().kinds;
        before.kinds.keys().any(|name| !own.contains_key(name))
    }

    /// Whether their format shows that the files of a kind are whole.
    fn has_whole_files(&self, kind: &str, listing: &Listing) -> bool {
        let mut files = self.entries.iter().filter(|(entry, below)| entry.is_state() && kind_of(below).0 == kind);
        files.all(|(entry, _)| listing.content(entry) == Content::Complete)
    }
}

/// A step that looks smaller than its predecessor, and has no successor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    /// Its folder, or its first file.
    pub path: PathBuf,
    series: String,
    order: Vec<u64>,
    /// The last change of its oldest entry, and of its newest.
    pub began: SystemTime,
    pub changed: SystemTime,
    entry_count: usize,
    predecessor_bytes: u64,
    /// The folder still has its predecessor.
    has_predecessor: bool,
}

/// What has become of an unfinished step.
#[derive(PartialEq, Eq)]
pub(super) enum Fate {
    Unchanged,
    /// It was written to again, deleted or abandoned.
    Changed,
    /// The program has gone on to a later step, so this one was whole.
    Succeeded,
}

impl Unfinished {
    fn name(&self) -> StepName {
        StepName { series: self.series.clone(), order: self.order.clone() }
    }

    /// Whether more files may follow so soon that packing the folder now would be a waste.
    pub fn is_fresh(&self) -> bool {
        let wait = Duration::from_millis(self.predecessor_bytes / BYTES_PER_MS).min(SUSPECT_WINDOW);
        self.changed.elapsed().unwrap_or_default() < wait
    }

    /// Whether the program has gone on to save under other names, so that no later step may ever come.
    fn is_abandoned(&self, listing: &Listing) -> bool {
        let later = || listing.entries.iter().filter(|entry| entry.is_state() && entry.changed > self.changed);
        let later_bytes = later().fold(0, |sum: u64, entry| sum.saturating_add(entry.size));

        later_bytes > self.predecessor_bytes / 2 || later().any(|entry| entry.changed > self.changed + ABANDONED_AFTER)
    }

    pub fn fate(&self, listing: &Listing) -> Fate {
        let name = self.name();
        let steps = steps(listing.entries.iter());
        let last = steps.iter().find(|step| step.name == name).map(|step| step.outline().last);
        let has_successor = steps.iter().any(|step| step.name.follows(&name) && step.outline().last >= self.changed);

        // A program that keeps one step may delete it before the next one appears under its final name.
        let is_later = |entry: &Entry| !entry.is_log && entry.changed > self.changed && !is_temporary(&entry.path);
        let is_making_room = !self.has_predecessor && !listing.entries.iter().any(is_later);

        match last {
            Some(last) if last != self.changed => Fate::Changed,
            _ if has_successor => Fate::Succeeded,
            Some(_) if !self.is_abandoned(listing) => Fate::Unchanged,
            None if is_making_room => Fate::Unchanged,
            _ => Fate::Changed,
        }
    }

    fn contains(&self, entry: &Entry) -> bool {
        let is_own = |name: StepName| name.series == self.series && name.order == self.order;
        entry.path.starts_with(&self.path) || step_of(entry).is_some_and(|(name, _)| is_own(name))
    }

    /// Whether a file outside it was written after it. Such a file, as DeepSpeed's `latest`, may refer to it.
    fn is_followed_by(&self, entry: &Entry) -> bool {
        entry.is_state() && entry.changed >= self.changed && !self.contains(entry)
    }

    /// Whether the rest of `listing` is the folder as it was before this step.
    pub fn is_separable(&self, listing: &Listing) -> bool {
        self.has_predecessor && !listing.entries.iter().any(|entry| self.is_followed_by(entry))
    }

    /// Its entries then count as logs, so they add no work, and the run is not charged for them.
    pub fn set_aside(&self, listing: &mut Listing) {
        for entry in listing.entries.iter_mut().filter(|entry| self.contains(entry)) {
            entry.is_log = true;
            entry.is_database = false;
            entry.is_set_aside = true;
        }
    }

    /// Removes the steps after this one from `listing`, if the rest is the folder as it was when this one was saved.
    /// The step can so become a checkpoint without waiting for its successor, which may never be finished.
    fn drop_successors(&self, listing: &mut Listing) -> bool {
        let name = self.name();
        let is_in_successor = |entry: &Entry| step_of(entry).is_some_and(|(step, _)| step.follows(&name));
        let is_intact = |step: &Step<'_>| step.name == name && step.entries.len() == self.entry_count;

        let has_later_file = listing.entries.iter().any(|entry| self.is_followed_by(entry) && !is_in_successor(entry));
        if has_later_file || !steps(listing.entries.iter()).iter().any(is_intact) {
            return false;
        }

        listing.entries.retain(|entry| !is_in_successor(entry));
        true
    }
}

impl State {
    /// Finds the steps that the latest checkpoint has set aside and that have since got a successor. Removes those
    /// successors from `listing`.
    pub(super) fn take_confirmed(&self, listing: &mut Listing) -> Vec<&Unfinished> {
        let is_confirmed = |step: &&Unfinished| step.fate(listing) == Fate::Succeeded && step.drop_successors(listing);
        self.set_aside.iter().filter(is_confirmed).collect()
    }
}

impl Checkpoints {
    /// An archive's time is that of its arrival, and a rank's step is useless without those of the others.
    pub(super) fn can_set_aside(&self) -> bool {
        self.in_chunks && self.rank.is_none()
    }
}

/// The verdict on the steps that a run has written since its last checkpoint.
#[derive(Default)]
pub(super) struct StepReview<'a> {
    pub unfinished: Vec<Unfinished>,
    /// The entries that may be smaller than earlier ones without being suspect.
    pub cleared: HashSet<&'a Path>,
}

impl<'a> StepReview<'a> {
    pub fn of(listing: &'a Listing, state: &State, rank: Option<Rank>) -> Self {
        let began = state.began.max(rank.map(|rank| rank.since));
        let is_written = |at: SystemTime| Some(at) > began;

        let mut review = Self::default();
        for series in steps(listing.entries.iter()).chunk_by(|one, next| one.name.series == next.name.series) {
            // A run that went back to an earlier step may find later ones in its folder.
            let Some(at) = series.iter().rposition(|step| is_written(step.outline().last)) else { continue };
            let step = &series[at];
            let outline = step.outline();
            let saved = state.baseline.steps.get(&step.name.series);
            if saved.is_some_and(|saved| saved.order == step.name.order && saved.last == outline.last) {
                continue;
            }

            if step.is_committed() {
                review.cleared.extend(series.iter().flat_map(|it| &it.entries).map(|(it, _)| it.path.as_path()));
                continue;
            }

            let listed = at.checked_sub(1).map(|before| series[before].outline());
            let deleted = saved.filter(|saved| {
                saved.order < step.name.order && listed.as_ref().is_none_or(|listed| listed.order < saved.order)
            });
            let Some(before) = deleted.or(listed.as_ref()) else { continue };

            // A rank is given the files of all ranks, and writes only its own. Their number and sizes depend on the
            // number of ranks, which may have changed.
            let is_same_run = is_written(before.first);
            let is_inherited = rank.is_some() && !is_same_run;
            let own_part = || state.restored.as_ref()?.own_steps.get(&step.name.series);
            let Some(before) = (if is_inherited { own_part() } else { Some(before) }) else { continue };
            if before.order >= step.name.order || !step.may_follow(before) {
                continue;
            }

            let succeeded = series[..at].iter().flat_map(|it| &it.entries);
            let folders = step.entries.iter().filter(|(entry, _)| entry.is_folder());
            review.cleared.extend(succeeded.chain(folders).map(|(entry, _)| entry.path.as_path()));

            let unfinished = Unfinished {
                path: step.path.to_owned(),
                series: step.name.series.clone(),
                order: outline.order,
                began: outline.first,
                changed: outline.last,
                entry_count: step.entries.len(),
                predecessor_bytes: bytes(&before.kinds),
                has_predecessor: deleted.is_none(),
            };
            let is_smaller =
                if is_inherited { step.lacks_a_kind(before) } else { step.is_smaller(before, is_same_run, listing) };
            if is_smaller && !unfinished.is_abandoned(listing) {
                review.unfinished.push(unfinished);
            }
        }
        review
    }
}
