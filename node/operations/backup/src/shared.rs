//! The folder in which scheduled backups share users' files: `REGION.chunks/<2>/<key>`, next to the backups.
//!
//! Each file has its content, and then the SHA-256 of its key and content. It is durable before it gets its name, and
//! has that before a backup which refers to it gets its own. A file is deleted only while no backup in the folder refers
//! to it (`rotation`). So a kill at any moment leaves at most files that nothing needs.

use crate::archive::copy;
use crate::error::{BackupError, at};
use adapter_files::store::Hasher;
use cpi::ids::ContentDigest;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const CHECKSUM_BYTES: u64 = 32;
const LOCK: &str = "lock";
/// One backup reads about this much of the files that it reuses, and replaces the damaged ones.
const VERIFIED_BYTES: u64 = 64 << 30;
/// It reads at least one in this many.
const VERIFIED_ONE_IN_MAX: u64 = 16;

/// The shared files of one region.
#[derive(Debug, Clone)]
pub(crate) struct SharedFiles(pub PathBuf);

fn hasher_of(key: &ContentDigest) -> Hasher {
    let mut hash = Hasher::default();
    hash.update(&key.0);
    hash
}

impl SharedFiles {
    pub fn of_region(backups: &Path, region: &str) -> Self {
        Self(backups.join(format!("{region}.chunks")))
    }

    fn path(&self, key: &ContentDigest) -> PathBuf {
        let hex = key.hex();
        self.0.join(&hex[..2]).join(&hex)
    }

    /// Copies a file's content to `to`. After [`BackupError::SharedFile`], what was written is not to be used.
    pub fn read(&self, key: &ContentDigest, to: &mut impl Write, target: &Path) -> Result<(), BackupError> {
        let path = self.path(key);
        let unusable = |source| BackupError::SharedFile { path: path.clone(), source };

        let mut file = File::open(&path).map_err(unusable)?;
        let size = file.metadata().map_err(unusable)?.len().saturating_sub(CHECKSUM_BYTES);
        let mut hash = hasher_of(key);
        copy(&mut file, to, size, &mut hash, (unusable, at(target)))?;

        let mut checksum = [0; CHECKSUM_BYTES as usize];
        file.read_exact(&mut checksum).map_err(unusable)?;
        if checksum != hash.finish().0 {
            return Err(unusable(io::Error::new(io::ErrorKind::InvalidData, "its checksum does not match")));
        }
        Ok(())
    }

    /// Creates the folder, and keeps other nodes from changing it.
    pub fn lock(self) -> Result<SharedWriter, BackupError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0).map_err(at(&self.0))?;

        let path = self.0.join(LOCK);
        let lock = File::options().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let lock = lock.map_err(at(&path))?;

        // Some network file systems have no locks.
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(BackupError::Busy(self.0));
        }
        Ok(SharedWriter { files: self, lock, free_bytes_min: Cell::new(0), verified_one_in: Cell::new(1) })
    }
}

/// The right to add and delete shared files.
pub(crate) struct SharedWriter {
    pub files: SharedFiles,
    lock: File,
    free_bytes_min: Cell<u64>,
    verified_one_in: Cell<u64>,
}

impl SharedWriter {
    /// Begins a backup of `size_bytes`, whose new files must leave `free_bytes_min` free.
    pub fn begin(&self, size_bytes: u64, free_bytes_min: u64) {
        self.free_bytes_min.set(free_bytes_min);
        self.verified_one_in.set(size_bytes.div_ceil(VERIFIED_BYTES).clamp(1, VERIFIED_ONE_IN_MAX));
    }

    fn has_size(&self, key: &ContentDigest, size: u64) -> bool {
        self.files.path(key).metadata().is_ok_and(|file| file.len() == size + CHECKSUM_BYTES)
    }

    /// Whether a backup can refer to the stored file.
    pub fn has(&self, key: &ContentDigest, size: u64) -> bool {
        let is_sampled = rand::random_range(0..self.verified_one_in.get()) == 0;
        self.has_size(key, size) && (!is_sampled || self.files.read(key, &mut io::sink(), &self.files.0).is_ok())
    }

    fn has_room(&self, size: u64) -> Result<bool, BackupError> {
        Ok(crate::target::free_bytes(&self.files.0)? >= self.free_bytes_min.get().saturating_add(size))
    }

    /// Whether there is room for those of the files, given by key and size, that are not stored yet.
    pub fn has_room_for(&self, files: impl Iterator<Item = (ContentDigest, u64)>) -> Result<bool, BackupError> {
        let size: u64 = files.filter(|(key, size)| !self.has_size(key, *size)).map(|(_, size)| size).sum();
        Ok(size == 0 || self.has_room(size)?)
    }

    /// Stores a file and reads it back. Returns false if there is no room for it.
    pub fn put(
        &self,
        key: &ContentDigest,
        size: u64,
        content: &mut impl Read,
        source: &Path,
    ) -> Result<bool, BackupError> {
        if !self.has_room(size)? {
            return Ok(false);
        }

        let path = self.files.path(key);
        let folder = path.parent().unwrap_or(&self.files.0);
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(at(folder))?;

        let mut draft = tempfile::NamedTempFile::new_in(folder).map_err(at(folder))?;
        let mut hash = hasher_of(key);
        copy(content, &mut draft, size, &mut hash, (at(source), BackupError::Write))?;
        draft.write_all(&hash.finish().0).and_then(|()| draft.as_file().sync_data()).map_err(BackupError::Write)?;
        draft.persist(&path).map_err(|failure| at(&path)(failure.error))?;

        self.files.read(key, &mut io::sink(), &path).map(|()| true)
    }

    /// Makes the names of all files durable.
    pub fn sync(&self) -> Result<(), BackupError> {
        nix::unistd::syncfs(&self.lock).map_err(|error| BackupError::Write(error.into()))
    }

    /// Deletes all other files, and drafts.
    pub fn keep_only(&self, keys: &BTreeSet<ContentDigest>) -> Result<(), BackupError> {
        for first in 0..=u8::MAX {
            let folder = self.files.0.join(format!("{first:02x}"));
            let entries = match folder.read_dir() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries.map_err(at(&folder))?,
            };

            for entry in entries {
                let entry = entry.map_err(at(&folder))?;
                let key = format!("sha256:{}", entry.file_name().to_string_lossy()).parse::<ContentDigest>();
                if !key.is_ok_and(|key| keys.contains(&key)) {
                    std::fs::remove_file(entry.path()).map_err(at(&entry.path()))?;
                }
            }
        }
        Ok(())
    }
}
