//! Recognises inputs at the places of outputs, such as an earlier run's result that came along with the workdir.
//!
//! | an output that the run did not touch | a failed run | a successful run |
//! |---|---|---|
//! | came with the workdir | not returned | not returned |
//! | is named as an input too | not returned | returned, with a note |
//! | in part | returned without those files | returned whole, with a note |
//!
//! The checkpoint folder is exempt, because an earlier run of the same task wrote it.

use crate::archive::ENTRIES_MAX;
use crate::archive::tree::Folder;
use crate::folder::{Pattern, Position, is_pattern, split_pattern};
use adapter_contract::job::RunOptions;
use std::fs::Metadata;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file, next to the archives, that holds the sorted fingerprints.
const RECORD: &str = "inputs";
/// On a file system that keeps whole seconds, a file that is younger could be rewritten unnoticed.
const COARSE_TIME: Duration = Duration::from_secs(2);

/// Where a run's inputs are.
#[derive(Debug, Default)]
pub(super) struct Sources {
    has_workdir: bool,
    named: Vec<PathBuf>,
    /// The checkpoint folder, and mounted folders.
    exempt: Vec<PathBuf>,
}

/// The files and folders that were at the places of outputs before the command started.
#[derive(Default)]
pub(crate) struct Inputs {
    fingerprints: Vec<[u8; 8]>,
    pub has_run_failed: bool,
}

/// What the entries of one output are.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    pub untouched_files: u64,
    pub has_new_files: bool,
    /// Something was added to one of its folders, or removed from one.
    pub has_changed_folders: bool,
}

fn fingerprint(path: &Path, metadata: &Metadata) -> [u8; 8] {
    let version = (path, metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec(), metadata.mode());
    BuildHasherDefault::<DefaultHasher>::default().hash_one(version).to_be_bytes()
}

fn is_too_young(metadata: &Metadata) -> bool {
    let age = metadata.modified().ok().and_then(|time| time.elapsed().ok());
    metadata.mtime_nsec() == 0 && age.is_none_or(|age| age < COARSE_TIME)
}

impl Sources {
    pub fn of(options: &RunOptions) -> Self {
        let folders = options.archives.iter().map(|archive| &archive.into);
        let downloads = options.downloads.iter().map(|download| &download.path);
        let checkpoint = options.checkpoint.iter().map(|checkpoint| &checkpoint.path);
        let mounts = options.mounts.iter().map(|mount| &mount.path);

        Self {
            has_workdir: folders.clone().any(|into| into == "."),
            named: folders.filter(|into| *into != ".").chain(downloads).map(PathBuf::from).collect(),
            exempt: checkpoint.chain(mounts).map(PathBuf::from).collect(),
        }
    }

    /// Whether the inputs at the output `declared` are there only because they were in the workdir.
    pub fn is_from_workdir(&self, declared: &str) -> bool {
        let place = Path::new(if is_pattern(declared) { split_pattern(declared).0 } else { declared });
        let is_named = self.named.iter().any(|named| named.starts_with(place) || place.starts_with(named));
        self.has_workdir && !is_named
    }

    /// Records what is at the places of the outputs `declared`. Call this before the command starts.
    pub fn record(&self, work: &Path, archives: &Path, declared: &[&str]) -> io::Result<()> {
        let mut walk = Walk { work, exempt: &self.exempt, fingerprints: Vec::new() };
        for output in declared {
            let (base, rest) = if is_pattern(output) { split_pattern(output) } else { (*output, "") };
            let Ok(found) = Folder::root(work).and_then(|root| root.resolve(Path::new(base))) else { continue };

            let pattern = Pattern::new(rest);
            walk.visit(&found.path(), &pattern, Some(&pattern.start()));
        }

        let mut fingerprints = walk.fingerprints;
        if fingerprints.is_empty() {
            return Ok(());
        }
        fingerprints.sort_unstable();
        std::fs::create_dir_all(archives)?;
        std::fs::write(archives.join(RECORD), fingerprints.as_flattened())
    }
}

struct Walk<'a> {
    work: &'a Path,
    exempt: &'a [PathBuf],
    fingerprints: Vec<[u8; 8]>,
}

impl Walk<'_> {
    /// Without a `position`, a folder above `path` has matched. What cannot be read counts as new, which loses nothing.
    fn visit(&mut self, path: &Path, pattern: &Pattern, position: Option<&Position>) {
        let is_exempt = self.exempt.iter().any(|exempt| exempt == Path::new(".") || path.starts_with(exempt));
        if is_exempt || position.is_some_and(Position::is_dead_end) || self.fingerprints.len() as u64 >= ENTRIES_MAX {
            return;
        }

        let place = self.work.join(path);
        let Ok(metadata) = place.symlink_metadata() else { return };
        let position = position.filter(|position| !pattern.is_match(position, metadata.is_dir()));
        if position.is_none() && !is_too_young(&metadata) {
            self.fingerprints.push(fingerprint(path, &metadata));
        }
        if !metadata.is_dir() {
            return;
        }

        let names: Vec<_> = place.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name()).collect();
        for name in names {
            let next = position.map(|position| pattern.step(position, &name));
            self.visit(&path.join(name), pattern, next.as_ref());
        }
    }
}

impl Inputs {
    /// Without a record, every file counts as new.
    pub(super) fn load(archives: &Path, has_run_failed: bool) -> Self {
        let record = std::fs::read(archives.join(RECORD)).unwrap_or_default();
        Self { fingerprints: record.as_chunks::<8>().0.to_vec(), has_run_failed }
    }

    /// `path` is relative to the run's folder, and has no links.
    pub fn is_untouched(&self, path: &Path, metadata: &Metadata) -> bool {
        self.fingerprints.binary_search(&fingerprint(path, metadata)).is_ok()
    }
}
