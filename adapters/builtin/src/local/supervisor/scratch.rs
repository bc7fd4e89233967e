//! Counts a run's disk usage incrementally, so that no number of files can stall its supervisor.

use super::image::UPPER;
use super::layers::WRITTEN;
use super::unlinked::{self, Unlinked};
use super::view;
use crate::local::container::OVERLAY;
use crate::local::folder;
use crate::local::folder::{RunFolder, RunRecord};
use adapter_contract::contract::RunRequest;
use std::collections::BTreeSet;
use std::fs::{Metadata, ReadDir};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// Interval between counting steps.
pub(super) const SCAN_INTERVAL_MS: u64 = 1000;
/// Time budget of one step; the next step resumes from there.
const SCAN_BUDGET: Duration = Duration::from_millis(10);
/// Maximum nested open folders, each of which holds a descriptor. Deeper folders are deferred.
const DEPTH_MAX: usize = 64;
/// Maximum number of deferred folders.
const DEEP_MAX: usize = 10_000;

/// Minimum disk allowance, even for a run that requests less or nothing.
const ALLOWANCE_MIN_BYTES: u64 = 16 << 20;

/// The run's disk allowance, in bytes.
pub(super) fn allowance(request: &RunRequest) -> u64 {
    request.need.storage_bytes.max(ALLOWANCE_MIN_BYTES)
}

/// The limit on the size of one file, in bytes. It also applies to shared memory, so it is at least the run's memory.
pub(super) fn file_bytes_max(request: &RunRequest) -> u64 {
    allowance(request).max(request.need.memory_bytes)
}

/// A resumable walk over a run's folders and then its unlinked files, with their size limit.
pub(super) struct Scratch {
    /// `work` comes first, so a file moved into it from `tmp` during a walk is missed rather than counted twice.
    folders: Vec<PathBuf>,
    bytes_max: u64,
    created: SystemTime,
    /// Which of `folders` comes next.
    next: usize,
    /// The stack of folders being read.
    open: Vec<ReadDir>,
    /// Folders deferred because they are too deep.
    deep: Vec<PathBuf>,
    /// A folder that could not be counted; `warned` records whether one has been reported.
    unread: Option<PathBuf>,
    warned: bool,
    /// The search for unlinked files, once the folders are done.
    unlinked: Option<Box<dyn Iterator<Item = Option<Unlinked>>>>,
    /// The unlinked files counted in this walk, by `in_memory` and inode.
    counted: BTreeSet<(bool, u64)>,
    /// Bytes in memory files: in this walk so far, and in the last complete one.
    memory_bytes: u64,
    memory_files: u64,
    bytes: u64,
    /// The result of the last complete walk.
    counted_bytes: Option<u64>,
    /// The previous walk exceeded the limit.
    over: bool,
    /// The result of the last complete walk, until it is taken.
    total: Option<u64>,
}

/// A file's disk usage. Excludes XFS's speculative preallocation, which can double a growing file and is reclaimed
/// later. A much larger allocation must have been requested by the run, and counts.
pub(super) fn on_disk(meta: &Metadata) -> u64 {
    let (taken, length) = (meta.blocks().saturating_mul(512), meta.len());
    if taken / 4 > length { taken } else { taken.min(length.saturating_add(4095)) }
}

impl Scratch {
    /// Call this after the inputs are in place and before the program starts.
    pub fn of(run: &RunFolder, record: &RunRecord) -> Self {
        let request = &record.request;
        let work = run.path(folder::WORK);
        let inputs = request.inputs.iter().filter_map(|input| std::fs::symlink_metadata(work.join(&input.path)).ok());
        let inputs = inputs.fold(record.unpacked_bytes, |sum, meta| sum.saturating_add(on_disk(&meta).max(meta.len())));
        let asked = allowance(request).saturating_add(inputs);
        // Allow for file system overhead.
        let bytes_max = asked.saturating_add(asked / 16);
        let folders = vec![
            work,
            run.path(folder::TMP),
            run.path(folder::VAR_TMP),
            run.path(OVERLAY).join(UPPER),
            run.path(WRITTEN),
        ];
        Self::new(folders, bytes_max)
    }

    /// A walk over one folder, without a limit.
    pub fn of_folder(folder: PathBuf) -> Self {
        Self::new(vec![folder], u64::MAX)
    }

    /// Returns the bytes in the folders, once after each complete walk.
    pub fn take_total(&mut self) -> Option<u64> {
        self.total.take()
    }

    fn new(folders: Vec<PathBuf>, bytes_max: u64) -> Self {
        Self {
            folders,
            bytes_max,
            created: SystemTime::now(),
            next: 0,
            open: Vec::new(),
            deep: Vec::new(),
            unread: None,
            warned: false,
            unlinked: None,
            counted: BTreeSet::new(),
            memory_bytes: 0,
            memory_files: 0,
            bytes: 0,
            counted_bytes: None,
            over: false,
            total: None,
        }
    }

    /// Returns the bytes in the run's memory files (`memfd_create`), once after each complete walk.
    pub fn take_memory_files(&mut self) -> u64 {
        std::mem::take(&mut self.memory_files)
    }

    /// Examines the next descriptor or mapping. Returns `false` after the last.
    fn count_unlinked(&mut self, pids: &impl Fn() -> Vec<i32>) -> bool {
        let search = self.unlinked.get_or_insert_with(|| {
            let inside = [view::WORK, view::TMP, view::VAR_TMP].into_iter().map(PathBuf::from);
            Box::new(unlinked::find(pids(), inside.chain(self.folders.clone()).collect()))
        });
        let Some(found) = search.next() else { return false };
        if let Some(file) = found.filter(|file| self.counted.insert((file.in_memory, file.inode))) {
            let sum = if file.in_memory { &mut self.memory_bytes } else { &mut self.bytes };
            *sum = sum.saturating_add(file.bytes);
        }
        true
    }

    fn restart(&mut self, over: bool) {
        self.open.clear();
        self.deep.clear();
        self.counted.clear();
        self.counted_bytes = Some(self.bytes);
        self.memory_files = std::mem::take(&mut self.memory_bytes);
        (self.unlinked, self.next, self.bytes, self.over) = (None, 0, 0, over);
    }

    /// The bytes that the last complete walk found.
    pub fn counted_bytes(&self) -> Option<u64> {
        self.counted_bytes
    }

    /// How much of the run's allowance the last complete walk found used. Inputs use none.
    pub fn own_bytes(&self, request: &RunRequest) -> u64 {
        // The limit is the allowance, the inputs, and a sixteenth of both.
        let input_bytes = (self.bytes_max - self.bytes_max / 17).saturating_sub(allowance(request));
        self.counted_bytes.unwrap_or(0).saturating_sub(input_bytes)
    }

    /// The folders that are counted.
    pub fn folders(&self) -> &[PathBuf] {
        &self.folders
    }

    /// The size limit for all folders together.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Searches, for at most `budget`, for a file that the run wrote up to the limit of file sizes.
    pub fn has_full_file(&self, request: &RunRequest, budget: Duration) -> bool {
        let (until, mut folders) = (Instant::now() + budget, self.folders.clone());
        while let Some(folder) = folders.pop() {
            for entry in folder.read_dir().into_iter().flatten().flatten() {
                match entry.metadata() {
                    _ if Instant::now() >= until => return false,
                    Ok(meta) if meta.is_dir() => folders.push(entry.path()),
                    Ok(meta)
                        if meta.len() == file_bytes_max(request)
                            && meta.modified().is_ok_and(|at| at > self.created) =>
                    {
                        return true;
                    }
                    _ => {}
                }
            }
        }
        false
    }

    fn enter(&mut self, folder: PathBuf) {
        if self.open.len() >= DEPTH_MAX {
            if self.deep.len() < DEEP_MAX {
                self.deep.push(folder);
            } else {
                self.unread = Some(folder);
            }
            return;
        }
        match std::fs::read_dir(&folder) {
            Ok(entries) => self.open.push(entries),
            // deleted meanwhile
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(_) => self.unread = Some(folder),
        }
    }

    /// Returns a folder that could not be counted (no permission, or its path is too long), at most once per run.
    pub fn unread(&mut self) -> Option<PathBuf> {
        let folder = self.unread.take()?;
        (!std::mem::replace(&mut self.warned, true)).then_some(folder)
    }

    /// Performs one step of a walk that goes on beyond the limit. Returns the used bytes and the size once it is complete.
    pub fn count_whole_step(&mut self, pids: impl Fn() -> Vec<i32>) -> Option<(u64, u64)> {
        let bytes_max = std::mem::replace(&mut self.bytes_max, u64::MAX);
        self.count_step(pids);
        self.bytes_max = bytes_max;

        // The limit is the size and a sixteenth.
        Some((self.take_total()?, bytes_max - bytes_max / 17))
    }

    /// Performs one counting step. Returns the usage once two consecutive walks exceed the limit; a single walk may
    /// have counted a moved file twice. `pids` lists the run's processes.
    pub fn count_step(&mut self, pids: impl Fn() -> Vec<i32>) -> Option<u64> {
        let until = Instant::now() + SCAN_BUDGET;
        while self.bytes <= self.bytes_max {
            let entry = self.open.last_mut().map(Iterator::next);
            match entry {
                Some(Some(Ok(entry))) => {
                    if let Ok(meta) = entry.metadata() {
                        // Count a hard-linked file once in total.
                        let names = if meta.is_dir() { 1 } else { meta.nlink().max(1) };
                        self.bytes = self.bytes.saturating_add(on_disk(&meta) / names);
                        if meta.is_dir() {
                            self.enter(entry.path());
                        }
                    }
                }
                Some(Some(Err(_)) | None) => drop(self.open.pop()),
                None => {
                    if let Some(folder) = self.deep.pop() {
                        self.enter(folder);
                    } else if let Some(folder) = self.folders.get(self.next).cloned() {
                        self.next += 1;
                        self.enter(folder);
                    } else if !self.count_unlinked(&pids) {
                        self.total = Some(self.bytes);
                        self.restart(false);
                        return None;
                    }
                }
            }
            if Instant::now() >= until {
                return None;
            }
        }
        let found = self.over.then_some(self.bytes);
        self.restart(true);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    /// Creates `work` and `tmp` with the given limit.
    fn scratch(dir: &Path, bytes_max: u64) -> (Scratch, PathBuf) {
        let folders = ["work", "tmp"].map(|name| dir.join(name));
        folders.iter().for_each(|folder| std::fs::create_dir(folder).unwrap());
        let work = folders[0].clone();
        (Scratch::new(folders.to_vec(), bytes_max), work)
    }

    /// Performs enough steps for complete walks, even on a slow machine.
    fn finish_walks(scratch: &mut Scratch) -> Option<u64> {
        (0..100).find_map(|_| scratch.count_step(Vec::new))
    }

    #[test]
    fn all_files_count_together_and_symlinks_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (mut scratch, work) = scratch(dir.path(), 1 << 20);
        std::fs::create_dir_all(work.join("deep/er")).unwrap();
        std::os::unix::fs::symlink("/", work.join("all")).unwrap();
        std::fs::write(work.join("deep/a"), vec![1_u8; 600 << 10]).unwrap();
        // Preallocate past the end, as XFS does; other file systems may refuse.
        let a = std::fs::File::options().write(true).open(work.join("deep/a")).unwrap();
        let _ = nix::fcntl::fallocate(&a, nix::fcntl::FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, 1200 << 10);
        std::fs::hard_link(work.join("deep/a"), work.join("b")).unwrap();
        assert_eq!(finish_walks(&mut scratch), None);
        std::fs::write(work.join("deep/er/c"), vec![1_u8; 600 << 10]).unwrap();
        assert!(finish_walks(&mut scratch).is_some_and(|bytes| bytes > 1 << 20));
    }

    #[test]
    fn thousands_of_files_and_the_deepest_ones_count_as_well() {
        let dir = tempfile::tempdir().unwrap();
        let (mut scratch, work) = scratch(dir.path(), 30 << 20);
        for number in 0..6000 {
            std::fs::write(work.join(number.to_string()), [1_u8; 4096]).unwrap();
        }
        assert_eq!(finish_walks(&mut scratch), None);
        let deep = work.join(["d"; 2 * DEPTH_MAX + 10].join("/"));
        std::fs::create_dir_all(&deep).unwrap();
        // This exceeds the limit only if all the other files are counted too.
        std::fs::write(deep.join("large"), vec![1_u8; 8 << 20]).unwrap();
        assert!(finish_walks(&mut scratch).is_some_and(|bytes| bytes > 30 << 20));
        assert_eq!(scratch.unread(), None);
    }

    #[test]
    fn an_unreadable_folder_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let (mut scratch, work) = scratch(dir.path(), 1 << 20);
        std::fs::write(work.join("file"), "").unwrap();
        // A plain file stands in for an unreadable folder, since root can read any folder.
        scratch.enter(work.join("file"));
        assert_eq!(scratch.unread(), Some(work.join("file")));
        scratch.enter(work.join("file"));
        assert_eq!(scratch.unread(), None);
        scratch.enter(work.join("gone"));
        assert_eq!(scratch.unread, None);
    }
}
