//! Decides whether a run uses up the inodes of its disk, and frees them after it has ended.
//!
//! A run may have any number of files while the disk has inodes. Once those are scarce, each run counts its own files.
//! It is the cause if it holds a large part of all files, and also of those that were created since there were enough.
//! So a run that only has many files goes on, and so does one that deletes them.

use super::Inodes;
use crate::shared::remove_tree;
use crate::walk::{Step, Walk};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The time budget of one poll; the next resumes the count.
const COUNT_BUDGET: Duration = Duration::from_millis(500);
/// After a count that clears the run, the next one waits this many times as long as that took.
const PAUSE_FACTOR: u32 = 5;
/// The clock of a file system lags, or is another machine's.
const CLOCK_SLACK: Duration = Duration::from_secs(2);
/// From this age of a shortage, one part in so many is a large part. The run with the most files thus stops first.
const PARTS: [(Duration, u64); 3] = [(Duration::ZERO, 2), (Duration::from_secs(5), 8), (Duration::from_secs(15), 32)];
/// The same for a run that has ended, and cannot wait for its turn.
const PARTS_AT_END: u64 = 8;
/// With fewer free inodes, a run cannot store its result.
const WORKING_INODES: u64 = 32;
/// A run that fails this soon after the disk had no inodes may have failed for that.
const EXHAUSTION_REMEMBERED: Duration = Duration::from_secs(30);
/// The entries of a folder with a longer path may have none that the kernel accepts: 4,095 bytes, less `/` and a name.
const FOLDER_PATH_BYTES_MAX: usize = 4095 - 256;

/// A run has used up the inodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the run's files used up the inodes of the disk (it has at least {files} files and folders, and {} of {} inodes \
    were free): write fewer and larger files, such as tar shards",
    .disk.free,
    .disk.total
)]
pub struct TooManyFiles {
    files: u64,
    disk: Inodes,
}

/// Watches some folders of a run, which are on one disk.
#[derive(Debug)]
pub struct InodeWatch {
    /// A folder on that disk.
    disk: PathBuf,
    folders: Vec<PathBuf>,
    /// Raises the floor to one part in so many.
    floor_parts: Option<u64>,
    /// The floor, or the most inodes that were free in this run if that is less. A shortage begins at half of it.
    level: u64,
    /// When that many were last free. Later files are new.
    since: SystemTime,
    shortage_began: Option<Instant>,
    exhausted_at: Option<Instant>,
    count: Option<Count>,
    count_at: Instant,
    finding: Option<TooManyFiles>,
}

impl InodeWatch {
    /// Call this before the program starts. `disk` is an existing folder on the disk of `folders`.
    pub fn new(disk: &Path, folders: Vec<PathBuf>) -> Self {
        let mut watch = Self {
            disk: disk.to_owned(),
            folders,
            floor_parts: None,
            level: 0,
            since: SystemTime::now(),
            shortage_began: None,
            exhausted_at: None,
            count: None,
            count_at: Instant::now(),
            finding: None,
        };
        watch.observe(Inodes::of(disk));
        watch
    }

    /// Stops the run while about a sixteenth of the inodes is free, before a kubelet evicts pods at a twentieth.
    #[must_use]
    pub fn ahead_of_kubelet(mut self) -> Self {
        self.floor_parts = Some(8);
        self.observe(Inodes::of(&self.disk));
        self
    }

    /// Call this about once a second. It reads no folder unless inodes are scarce.
    pub fn poll(&mut self) -> Option<TooManyFiles> {
        self.poll_with(Inodes::of(&self.disk))
    }

    fn poll_with(&mut self, disk: Option<Inodes>) -> Option<TooManyFiles> {
        let disk = self.observe(disk)?;
        let age = self.shortage_began.get_or_insert_with(Instant::now).elapsed();
        if Instant::now() < self.count_at {
            return None;
        }

        let parts = PARTS.iter().rfind(|(from, _)| age >= *from).map_or(1, |(_, parts)| *parts);
        self.judge(disk, parts, Some(COUNT_BUDGET))
    }

    /// Call this once the run's processes have ended. Returns the finding of a poll, or else counts once more.
    pub fn conclude(&mut self) -> Option<TooManyFiles> {
        self.finding.or_else(|| {
            let disk = self.observe(Inodes::of(&self.disk))?;
            self.judge(disk, PARTS_AT_END, None)
        })
    }

    /// Whether a poll has recently found next to no inodes, whoever had them.
    pub fn was_exhausted(&self) -> bool {
        self.exhausted_at.is_some_and(|at| at.elapsed() < EXHAUSTION_REMEMBERED)
    }

    /// Whether too few inodes are free to store a run's result.
    pub fn is_exhausted(&self) -> bool {
        Inodes::of(&self.disk).is_some_and(|disk| disk.free < WORKING_INODES)
    }

    /// Deletes the new files and folders, except at or below `kept`. The run's processes must have ended.
    pub fn delete_new_files(&self, kept: &[PathBuf]) {
        // A run may have replaced one of its folders by a link.
        let mut folders = self.folders.clone();
        folders.retain(|folder| !kept.contains(folder) && folder.symlink_metadata().is_ok_and(|meta| meta.is_dir()));

        while let Some(folder) = folders.pop() {
            for entry in folder.read_dir().into_iter().flatten().flatten() {
                let path = entry.path();
                let Ok(meta) = entry.metadata() else { continue };

                // Old folders may hold the new ones, so what lies beyond the longest path goes as a whole.
                let is_too_deep = meta.is_dir() && path.as_os_str().len() > FOLDER_PATH_BYTES_MAX;
                let is_unwanted = is_too_deep || is_new(&meta, self.since);
                let must_go = is_unwanted && !kept.iter().any(|kept| kept.starts_with(&path));

                match (must_go, meta.is_dir()) {
                    (true, true) => drop(remove_tree(&path)),
                    (true, false) => drop(std::fs::remove_file(&path)),
                    (false, true) if !kept.contains(&path) => folders.push(path),
                    (false, _) => {}
                }
            }
        }
    }

    /// Takes a reading, and returns it during a shortage.
    fn observe(&mut self, disk: Option<Inodes>) -> Option<Inodes> {
        // Without a limit, any later shortage is measured from the floor.
        let free = disk.map_or(u64::MAX, |disk| disk.free);
        let floor = disk.map_or(u64::MAX, |disk| self.floor(disk));
        if free < WORKING_INODES {
            self.exhausted_at = Some(Instant::now());
        }

        self.level = self.level.min(floor);
        if free >= self.level {
            self.level = free.min(floor);
            self.since = SystemTime::now() - CLOCK_SLACK;
        }
        if free < self.level.div_ceil(2) {
            return disk;
        }

        self.shortage_began = None;
        self.count = None;
        None
    }

    fn floor(&self, disk: Inodes) -> u64 {
        self.floor_parts.map_or(disk.floor(), |parts| disk.total / parts)
    }

    /// Counts for at most `budget`, or until the run has one in `parts` of the files and of the new ones.
    fn judge(&mut self, disk: Inodes, parts: u64, budget: Option<Duration>) -> Option<TooManyFiles> {
        let files_min = (disk.total - disk.free) / parts;
        let new_min = (self.level - disk.free).div_ceil(parts);

        let began = Instant::now();
        let mut count = self.count.take().unwrap_or_else(|| Count::of(self.folders.clone()));
        while count.step((count.new < new_min).then_some(self.since)) {
            if count.files >= files_min && count.new >= new_min {
                self.finding = Some(TooManyFiles { files: count.files, disk });
                return self.finding;
            }
            if budget.is_some_and(|budget| began.elapsed() > budget) {
                count.time += began.elapsed();
                self.count = Some(count);
                return None;
            }
        }

        self.count_at = Instant::now() + (count.time + began.elapsed()) * PAUSE_FACTOR;
        None
    }
}

/// A resumable walk that follows no links.
#[derive(Debug)]
struct Count {
    folders: Vec<PathBuf>,
    walk: Option<Walk>,
    files: u64,
    new: u64,
    /// How long earlier polls have walked.
    time: Duration,
}

impl Count {
    fn of(folders: Vec<PathBuf>) -> Self {
        Self { folders, walk: None, files: 0, new: 0, time: Duration::ZERO }
    }

    /// Counts one entry, and with `since` also whether it is new, which is much slower. Returns `false` after the last.
    fn step(&mut self, since: Option<SystemTime>) -> bool {
        let Some(walk) = &mut self.walk else {
            let Some(folder) = self.folders.pop() else { return false };
            self.walk = Walk::open(&folder).ok();
            return true;
        };

        match walk.step() {
            Some(Ok(Step::File(name) | Step::Folder(name))) => {
                let is_recent = since.is_some_and(|since| walk.metadata(&name).is_ok_and(|meta| is_new(&meta, since)));
                self.files += 1;
                self.new += u64::from(is_recent);
            }
            Some(_) => {}
            None => self.walk = None,
        }
        true
    }
}

/// Without a time of birth this goes by the last change, which a program cannot set back.
fn is_new(meta: &Metadata, since: SystemTime) -> bool {
    let changed = || SystemTime::UNIX_EPOCH + Duration::from_secs(meta.ctime().try_into().unwrap_or(0));
    meta.created().unwrap_or_else(|_| changed()) >= since
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its floor is 10.
    fn disk(free: u64) -> Option<Inodes> {
        Some(Inodes { free, total: 200 })
    }

    /// A run that began with `free` inodes, and has since created `files`.
    fn run(free: u64, files: u32) -> (tempfile::TempDir, InodeWatch) {
        let folder = tempfile::tempdir().unwrap();
        let mut watch = InodeWatch::new(folder.path(), vec![folder.path().to_owned()]);
        watch.level = 0;
        watch.observe(disk(free));

        (0..files).for_each(|number| std::fs::write(folder.path().join(number.to_string()), "").unwrap());
        (folder, watch)
    }

    fn poll_after(watch: &mut InodeWatch, seconds: u64, free: u64) -> Option<TooManyFiles> {
        watch.shortage_began = Instant::now().checked_sub(Duration::from_secs(seconds));
        watch.count_at = Instant::now();
        watch.poll_with(disk(free))
    }

    #[test]
    fn the_run_with_most_files_stops_first_and_a_small_neighbour_never() {
        let (_folder, mut largest) = run(190, 140);
        assert_eq!(largest.poll_with(disk(50)), None, "many files do no harm while inodes are free");
        assert!(largest.poll_with(disk(4)).unwrap().to_string().contains("inodes"));

        let (_folder, mut second) = run(190, 40);
        assert_eq!(poll_after(&mut second, 0, 0), None);
        assert!(poll_after(&mut second, 5, 0).is_some());

        let (_folder, mut neighbour) = run(190, 3);
        assert_eq!(poll_after(&mut neighbour, 20, 0), None);
    }

    #[test]
    fn a_run_whose_files_are_older_than_the_shortage_is_not_its_cause() {
        let (_folder, mut watch) = run(190, 140);
        watch.since = SystemTime::now() + Duration::from_secs(60);
        assert_eq!(poll_after(&mut watch, 20, 0), None);
        assert!(watch.was_exhausted());
    }

    #[test]
    fn folders_beyond_the_longest_path_are_counted_and_deleted() {
        let (folder, mut watch) = run(190, 0);
        let name = "d".repeat(250);
        crate::walk::tests::nest(folder.path(), &name, 140);

        watch.since = SystemTime::UNIX_EPOCH;
        assert!(watch.judge(disk(4).unwrap(), 2, None).is_some());

        // No folder is new now, as the top ones of a long chain are not.
        watch.since = SystemTime::now() + Duration::from_secs(86_400);
        watch.delete_new_files(&[]);

        let mut count = Count::of(vec![folder.path().to_owned()]);
        while count.step(None) {}
        assert!((1..16).contains(&count.files), "{}", count.files);
    }

    #[test]
    fn a_run_that_starts_in_a_shortage_may_clean_up() {
        let (_folder, mut watch) = run(4, 140);
        assert_eq!(poll_after(&mut watch, 20, 3), None);
    }

    #[test]
    fn a_disk_without_a_limit_stops_nobody_until_it_has_one() {
        let (_folder, mut watch) = run(190, 140);
        assert_eq!(watch.poll_with(None), None);
        assert_eq!(watch.poll_with(disk(50)), None);

        watch.poll_with(None);
        watch.since = SystemTime::UNIX_EPOCH;
        assert!(watch.poll_with(disk(0)).is_some());
    }

    #[test]
    fn new_files_are_deleted_except_those_that_are_kept_or_behind_a_link() {
        let (folder, watch) = run(190, 3);
        let outside = tempfile::tempdir().unwrap();
        let kept = folder.path().join("out/ckpt");
        std::fs::create_dir_all(&kept).unwrap();
        std::os::unix::fs::symlink(outside.path(), folder.path().join("link")).unwrap();
        for path in [kept.join("state"), folder.path().join("out/junk"), outside.path().join("other")] {
            std::fs::write(path, "").unwrap();
        }

        watch.delete_new_files(std::slice::from_ref(&kept));
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
        assert!(!folder.path().join("out/junk").exists());
        assert!(kept.join("state").exists() && outside.path().join("other").exists());
    }
}
