//! Unpacked images, shared by runs as the lower layer of their root.
//!
//! ```text
//! images/ID/       the files
//! images/ID.json   locked while the files are written or deleted; its modification time is the last use
//! ```
//!
//! The files are synced before the record is written, so an image is unpacked only once, also across reboots.

use super::engine::Cancel;
use super::{IMAGE_ID, IMAGES};
use crate::local::prepare::remove_tree;
use crate::local::{clock, folder};
use adapter_files::space::{Claim, Ledger, Occupant};
use serde::{Deserialize, Serialize};
use std::fs::{File, Permissions, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};
use tar::EntryType;

/// The group of [`Access::Group`]. It is just below the runs' own ids.
pub(crate) const IMAGE_GID: u32 = 1_999_999_999;
/// Counted for each entry, so that the limit also bounds the number of files.
const ENTRY_BYTES: u64 = 1024;
const LOCK_POLL: Duration = Duration::from_millis(50);

/// How a run gets to change the files of its image. The changes go to its own overlay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Access {
    /// It owns them, and they have the image's modes.
    #[default]
    Owner,
    /// They are root's, and writable for [`IMAGE_GID`]. For a node that is root and has no id-mapped mounts.
    Group,
}

impl Access {
    /// The permissions of the file or folder `name`, which has `mode` in the image.
    fn mode(self, name: &Path, is_folder: bool, mode: u32) -> u32 {
        let shared = if is_folder || mode & 0o111 != 0 { 0o775 } else { 0o664 };
        match self {
            // Images are built for root, which may write in any folder.
            Self::Owner if is_folder => (mode & 0o777) | 0o700,
            Self::Owner => mode & 0o777,
            // ssh and others refuse configuration files that a group may write.
            Self::Group if !is_folder && name.starts_with("etc") => shared & 0o755,
            Self::Group => shared,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    boot_id: String,
    bytes: u64,
    /// Files that are not synced count as complete only in the boot that wrote them.
    #[serde(default)]
    is_synced: bool,
}

/// The size of the image whose record is `path`, if it is complete.
fn complete_bytes(path: &Path) -> Option<u64> {
    folder::read_json::<Record>(path)
        .ok()
        .filter(|record| record.is_synced || record.boot_id == clock::boot_id())
        .map(|record| record.bytes)
}

pub(super) struct Cache<'a> {
    pub runs_dir: &'a Path,
    pub bytes_max: u64,
}

impl Cache<'_> {
    /// Records a use of the image, if it is complete and not being evicted. Write the id to the run's folder first.
    pub fn try_use(&self, id: &str) -> bool {
        let tree = self.runs_dir.join(IMAGES).join(id);
        let path = tree.with_extension("json");
        let Ok(record) = File::options().read(true).append(true).open(&path) else { return false };

        record.try_lock_shared().is_ok()
            && complete_bytes(&path).is_some()
            && tree.is_dir()
            && record.set_modified(SystemTime::now()).is_ok()
    }

    /// Unless the image is complete, calls `fill` with an empty folder; it returns the bytes that it wrote. Write the
    /// id to the run's folder first, which keeps the image from being evicted.
    pub fn ensure(
        &self,
        id: &str,
        expected_bytes: u64,
        cancel: &Cancel,
        fill: impl FnOnce(&Path, &Claim) -> io::Result<u64>,
    ) -> io::Result<()> {
        if self.try_use(id) {
            return Ok(());
        }

        let tree = self.runs_dir.join(IMAGES).join(id);
        let path = tree.with_extension("json");
        std::fs::create_dir_all(self.runs_dir.join(IMAGES))?;
        let record = File::options().create(true).append(true).open(&path)?;
        loop {
            match record.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) => cancel.check().map(|()| std::thread::sleep(LOCK_POLL))?,
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        if complete_bytes(&path).is_some() && tree.is_dir() {
            return record.set_modified(SystemTime::now());
        }
        discard(&record, &tree)?;
        if expected_bytes > self.bytes_max {
            return Err(too_large(self.bytes_max));
        }
        self.evict(self.bytes_max - expected_bytes)?;
        let claim = Ledger::of(&tree).reserve(expected_bytes)?;
        std::fs::create_dir(&tree)?;
        // Clear an inherited setgid bit, so that the files get the node's group.
        std::fs::set_permissions(&tree, Permissions::from_mode(0o755))?;
        let bytes = fill(&tree, &claim).inspect_err(|_| drop(remove_tree(&tree)))?;
        let is_synced = nix::unistd::syncfs(&record).is_ok();
        Ok(serde_json::to_writer(&record, &Record { boot_id: clock::boot_id().to_owned(), bytes, is_synced })?)
    }

    /// Deletes incomplete images, and the least recently used until the rest take at most `bytes`. Skips those in use.
    fn evict(&self, bytes: u64) -> io::Result<()> {
        let mut records = self.records();
        records.sort_by_cached_key(|path| path.metadata().and_then(|meta| meta.modified()).ok());
        let mut total: u64 = records.iter().filter_map(|path| complete_bytes(path)).sum();
        for path in records {
            let (tree, record) = (path.with_extension(""), File::options().append(true).open(&path)?);
            if !tree.exists() || record.try_lock().is_err() {
                continue;
            }
            let size = complete_bytes(&path);
            if (size.is_none() || total > bytes) && !self.is_in_use(&tree)? {
                discard(&record, &tree)?;
                total = total.saturating_sub(size.unwrap_or(0));
            }
        }
        Ok(())
    }

    /// Deletes the unused images that `must_go`, least recently used first.
    fn evict_if(&self, must_go: &dyn Fn(&Path) -> bool) -> io::Result<()> {
        let mut records = self.records();
        records.sort_by_cached_key(|path| path.metadata().and_then(|meta| meta.modified()).ok());

        for path in records {
            let tree = path.with_extension("");
            if self.is_in_use(&tree)? || !must_go(&tree) {
                continue;
            }
            // A run may have begun to use it before the lock is held.
            let record = File::options().append(true).open(&path)?;
            if record.try_lock().is_ok() && !self.is_in_use(&tree)? {
                discard(&record, &tree)?;
            }
        }
        Ok(())
    }

    fn records(&self) -> Vec<PathBuf> {
        let paths = self.runs_dir.join(IMAGES).read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        paths.filter(|path| path.extension().is_some_and(|end| end == "json")).collect()
    }

    fn is_in_use(&self, tree: &Path) -> io::Result<bool> {
        let mut runs = self.runs_dir.read_dir()?.flatten().map(|entry| entry.path());
        let uses = |run: &Path| folder::read_json::<String>(&run.join(IMAGE_ID)).is_ok_and(|id| tree.ends_with(id));
        Ok(runs.any(|run| uses(&run) && !run.join(folder::EXIT).exists()))
    }
}

/// The images in this runs folder that no run uses.
pub(crate) struct UnusedImages(pub PathBuf);

impl UnusedImages {
    fn cache(&self) -> Cache<'_> {
        Cache { runs_dir: &self.0, bytes_max: u64::MAX }
    }
}

impl Occupant for UnusedImages {
    fn reclaimable_bytes(&self) -> u64 {
        let cache = self.cache();
        let is_unused = |record: &&PathBuf| matches!(cache.is_in_use(&record.with_extension("")), Ok(false));
        cache.records().iter().filter(is_unused).filter_map(|record| complete_bytes(record)).sum()
    }

    fn reclaim(&self, bytes: u64) {
        let cache = self.cache();
        let total: u64 = cache.records().iter().filter_map(|record| complete_bytes(record)).sum();
        if let Err(error) = cache.evict(total.saturating_sub(bytes)) {
            tracing::warn!(%error, "failed to evict images");
        }
    }

    fn reclaim_folders(&self, must_go: &dyn Fn(&Path) -> bool) {
        if let Err(error) = self.cache().evict_if(must_go) {
            tracing::warn!(%error, "failed to evict images");
        }
    }

    fn is_cache(&self) -> bool {
        true
    }
}

/// Deletes an image. Its record is emptied durably first, so that a power cut leaves no record of partial files.
fn discard(record: &File, tree: &Path) -> io::Result<()> {
    record.set_len(0)?;
    record.sync_all()?;
    remove_tree(tree)
}

fn too_large(bytes_max: u64) -> io::Error {
    let why = format!("it is larger than this machine's `image_cache_bytes`, {bytes_max}");
    io::Error::new(io::ErrorKind::FileTooLarge, why)
}

/// Unpacks an image's files into `tree`, and returns their size. `progress` gets the size so far.
///
/// The files belong to this process's user and keep their permissions, but the owner may write in every folder. Setuid,
/// setgid and sticky bits and special files are dropped.
pub fn unpack(archive: &mut dyn Read, tree: &Path, bytes_max: u64, progress: &mut dyn FnMut(u64)) -> io::Result<u64> {
    unpack_for(Access::Owner, archive, tree, bytes_max, progress)
}

pub(super) fn unpack_for(
    access: Access,
    archive: &mut dyn Read,
    tree: &Path,
    bytes_max: u64,
    progress: &mut dyn FnMut(u64),
) -> io::Result<u64> {
    let mut bytes = 0_u64;
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let (kind, mode) = (entry.header().entry_type(), entry.header().mode()?);
        if !matches!(kind, EntryType::Regular | EntryType::Directory | EntryType::Symlink | EntryType::Link) {
            continue;
        }
        bytes = bytes.saturating_add(entry.size()).saturating_add(ENTRY_BYTES);
        if bytes > bytes_max {
            return Err(too_large(bytes_max));
        }
        let name: PathBuf = entry.path()?.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let path = tree.join(&name);
        // A second entry for a path could change the mode of whatever a link there leads to.
        let is_new = path.symlink_metadata().is_err();
        if is_new && entry.unpack_in(tree)? && matches!(kind, EntryType::Regular | EntryType::Directory) {
            if access == Access::Group {
                lchown(&path, None, Some(IMAGE_GID))?;
            }
            // tar also takes a file whose name ends with a slash for a folder.
            let mode = access.mode(&name, path.is_dir(), mode);
            std::fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
        progress(bytes);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_in_use_outlasts_older_and_newer_ones() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache { runs_dir: dir.path(), bytes_max: 25 };
        let ensure = |id| cache.ensure(id, 10, &Cancel::default(), |_, _| Ok(10)).unwrap();
        std::fs::create_dir(dir.path().join("run")).unwrap();
        folder::write_json(&dir.path().join("run"), IMAGE_ID, &"a").unwrap();
        ["a", "b", "c"].into_iter().for_each(ensure);
        assert_eq!(["a", "b", "c"].map(|id| dir.path().join(IMAGES).join(id).exists()), [true, false, true]);
        assert_eq!(["a", "b", "c"].map(|id| cache.try_use(id)), [true, false, true]);
        cache.ensure("c", 10, &Cancel::default(), |_, _| panic!("it is complete")).unwrap();
        assert!(cache.ensure("d", 26, &Cancel::default(), |_, _| Ok(26)).is_err());

        let unused = UnusedImages(dir.path().to_owned());
        assert_eq!(unused.reclaimable_bytes(), 10);
        unused.reclaim(u64::MAX);
        assert_eq!(["a", "c"].map(|id| dir.path().join(IMAGES).join(id).exists()), [true, false]);
    }

    #[test]
    fn only_a_synced_image_outlasts_a_reboot() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (more, expected) in [("", None), (r#","is_synced":true"#, Some(7))] {
            std::fs::write(file.path(), format!(r#"{{"boot_id":"earlier","bytes":7{more}}}"#)).unwrap();
            assert_eq!(complete_bytes(file.path()), expected);
        }
    }

    #[test]
    fn an_owner_keeps_the_modes_and_a_group_may_write() {
        for (name, is_folder, mode, expected) in [
            ("app/config.json", false, 0o640, [0o640, 0o664]),
            ("bin/su", false, 0o4755, [0o755, 0o775]),
            ("usr/lib", true, 0o555, [0o755, 0o775]),
            ("etc/ssh/ssh_config", false, 0o600, [0o600, 0o644]),
        ] {
            let modes = [Access::Owner, Access::Group].map(|access| access.mode(Path::new(name), is_folder, mode));
            assert_eq!(modes, expected, "{name}");
        }
    }

    #[test]
    fn an_entry_below_a_link_that_leaves_the_image_is_refused() {
        let (tree, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o644);
        header.set_entry_type(EntryType::Symlink);
        archive.append_link(&mut header.clone(), "link", outside.path()).unwrap();
        header.set_entry_type(EntryType::Regular);
        archive.append_data(&mut header, "link/file", io::empty()).unwrap();
        let archive = archive.into_inner().unwrap();
        assert!(unpack(&mut archive.as_slice(), tree.path(), 1 << 20, &mut |_| {}).is_err());
        assert!(tree.path().join("link").is_symlink() && !outside.path().join("file").exists());
    }
}
