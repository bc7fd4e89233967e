//! Makes a folder hold exactly one version of a dataset, without deleting the user's own files.
//!
//! `$XDG_STATE_HOME/causeway/datasets` remembers what the last download of a dataset wrote into a folder. The next one
//! removes those entries that its version lacks, unless they have changed since.

use super::names::Names;
use super::partial::FOLDER;
use crate::installed::user_folder;
use adapter_files::portable::{local_path, modified};
use cpi::ids::ContentDigest;
use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Seek as _};
use std::path::{Component, Path, PathBuf};

/// A hash of an entry's path and, unless it is a folder, its size and modification time.
type Stamp = [u8; 32];

/// One download into a folder. All calls block.
pub(crate) struct Checkout {
    pub(super) folder: PathBuf,
    pub(super) names: Names,
    record: Option<PathBuf>,
    earlier: HashSet<Stamp>,
    /// The version's entries so far, with the folders above them.
    wanted: BTreeSet<PathBuf>,
    deletes_all: bool,
    removed: Vec<PathBuf>,
}

/// The entries of the folder that the version lacks.
pub(super) struct Leftovers {
    pub removed: Vec<PathBuf>,
    pub kept: Vec<PathBuf>,
}

impl Checkout {
    /// Creates `folder`. With `deletes_all`, everything that the version lacks is removed, whoever wrote it.
    pub fn begin(folder: &Path, dataset: &str, deletes_all: bool) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let folder = folder.canonicalize()?;

        let name = ContentDigest::of(format!("{dataset} {folder:?}").as_bytes()).hex();
        let record =
            user_folder("XDG_STATE_HOME", ".local/state").map(|state| state.join("causeway/datasets").join(name));
        Ok(Self::with_record(folder, record, deletes_all))
    }

    fn with_record(folder: PathBuf, record: Option<PathBuf>, deletes_all: bool) -> Self {
        let stored = record.as_ref().and_then(|record| fs::read(record).ok()).unwrap_or_default();
        let earlier = stored.as_chunks::<32>().0.iter().copied().collect();
        Self {
            names: Names::of_folder(&folder),
            folder,
            record,
            earlier,
            wanted: BTreeSet::new(),
            deletes_all,
            removed: Vec::new(),
        }
    }

    /// Notes an entry of the version before it is written, and makes way if a file becomes a folder or the reverse.
    pub(super) fn expect(&mut self, path: &Path, is_folder: bool) -> io::Result<()> {
        let mut parts = path.components().filter(|part| *part != Component::CurDir).peekable();
        let mut reached = PathBuf::new();

        // Unpacking refuses a path with other components.
        while let Some(Component::Normal(name)) = parts.next() {
            reached.push(name);
            let needs_folder = is_folder || parts.peek().is_some();
            if self.wanted.contains(&reached) {
                continue;
            }

            let found = self.folder.join(&reached).symlink_metadata();
            if found.is_ok_and(|metadata| metadata.is_dir() != needs_folder) && !self.is_behind_link(&reached) {
                self.prune(&reached, &mut Vec::new())?;
            }
            self.wanted.insert(reached.clone());
        }
        Ok(())
    }

    /// Calls [`Self::expect`] with each entry, and rewinds the archive.
    pub(super) fn expect_archive(&mut self, mut archive: &File) -> io::Result<()> {
        archive.rewind()?;
        for entry in tar::Archive::new(archive).entries_with_seek()? {
            let entry = entry?;
            self.names.add_entry(b"", &entry)?;
            self.expect(&local_path(&entry.path_bytes()), entry.header().entry_type().is_dir())?;
        }
        archive.rewind()
    }

    /// Removes what the version lacks, and records what it has.
    pub(super) fn finish(mut self) -> io::Result<Leftovers> {
        let mut kept = Vec::new();
        self.prune_contents(Path::new(""), &mut kept)?;

        let stamp = |path: &PathBuf| Some(stamp_of(path, &self.folder.join(path).symlink_metadata().ok()?));
        let stamps: Vec<u8> = self.wanted.iter().filter_map(stamp).flatten().collect();
        if let Some(record) = &self.record {
            // Without the record, the next download names these files instead of removing them.
            let _ = record.parent().map(fs::create_dir_all);
            let _ = fs::write(record, stamps);
        }

        kept.sort();
        self.removed.sort();
        Ok(Leftovers { removed: self.removed, kept })
    }

    fn is_behind_link(&self, path: &Path) -> bool {
        path.ancestors().skip(1).any(|above| self.folder.join(above).is_symlink())
    }

    fn prune_contents(&mut self, path: &Path, kept: &mut Vec<PathBuf>) -> io::Result<()> {
        let entries: Vec<_> = self.folder.join(path).read_dir()?.collect::<io::Result<_>>()?;
        for entry in entries {
            let path = path.join(entry.file_name());
            if path != Path::new(FOLDER) && path != Path::new(".git") {
                self.prune(&path, kept)?;
            }
        }
        Ok(())
    }

    /// Removes what the version lacks at or below `path`, or adds it to `kept`. Follows no link.
    fn prune(&mut self, path: &Path, kept: &mut Vec<PathBuf>) -> io::Result<()> {
        let place = self.folder.join(path);
        let metadata = place.symlink_metadata()?;
        if self.wanted.contains(path) {
            return if metadata.is_dir() { self.prune_contents(path, kept) } else { Ok(()) };
        }
        if !self.deletes_all && !self.earlier.contains(&stamp_of(path, &metadata)) {
            kept.push(path.to_owned());
            return Ok(());
        }
        if !metadata.is_dir() {
            self.removed.push(path.to_owned());
            return fs::remove_file(place);
        }

        let kept_before = kept.len();
        self.prune_contents(path, kept)?;
        if kept.len() == kept_before { fs::remove_dir(place) } else { Ok(()) }
    }
}

fn stamp_of(path: &Path, metadata: &Metadata) -> Stamp {
    let mut bytes = path.as_os_str().as_encoded_bytes().to_vec();
    if !metadata.is_dir() {
        let (seconds, nanos) = modified(metadata);
        bytes.extend(format!("\0{} {seconds} {nanos}", metadata.len()).bytes());
    }
    ContentDigest::of(&bytes).0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(dir: &Path, files: &[&str], deletes_all: bool) -> Leftovers {
        let mut checkout = Checkout::with_record(dir.join("data"), Some(dir.join("record")), deletes_all);
        for file in files {
            checkout.expect(Path::new(file), false).unwrap();
            let place = checkout.folder.join(file);
            fs::create_dir_all(place.parent().unwrap()).unwrap();
            fs::write(place, "rows").unwrap();
        }
        checkout.finish().unwrap()
    }

    #[test]
    fn only_unchanged_files_of_the_last_version_are_removed_unasked() {
        let dir = tempfile::tempdir().unwrap();
        get(dir.path(), &["both", "edited", "old/shard", "file", "folder/a"], false);
        for own in ["data/edited", "data/notes"] {
            fs::write(dir.path().join(own), "the user's").unwrap();
        }

        let next = ["./both", "file/a", "folder"];
        let leftovers = get(dir.path(), &next, false);
        assert_eq!(leftovers.removed, ["file", "folder/a", "old/shard"].map(Path::new));
        assert_eq!(leftovers.kept, ["edited", "notes"].map(Path::new));
        assert!(!dir.path().join("data/old").exists());

        assert_eq!(get(dir.path(), &next, true).removed, leftovers.kept);
    }

    #[test]
    fn nothing_outside_the_folder_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        get(dir.path(), &["a"], false);
        fs::write(dir.path().join("outside"), "").unwrap();
        std::os::unix::fs::symlink("..", dir.path().join("data/link")).unwrap();

        let mut checkout = Checkout::with_record(dir.path().join("data"), None, true);
        for path in ["link", "link/outside/a", "../outside/a"] {
            checkout.expect(Path::new(path), false).unwrap();
        }
        assert_eq!(checkout.finish().unwrap().removed, [Path::new("a")]);
        assert!(dir.path().join("outside").exists());
    }
}
