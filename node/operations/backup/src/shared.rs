//! The folder in which scheduled backups share users' files: `REGION.chunks/<key>/<2>/<name>`, next to the backups.
//!
//! The files have the encrypted format of artifacts, under a key that each backup which refers to them contains.
//!
//! A file is durable before it gets its name, and has that before a backup which refers to it gets its own. It is deleted
//! only while no backup in the folder refers to it (`rotation`). So a kill at any moment leaves at most files that nothing
//! needs.

use crate::error::{BackupError, at};
use cpi::ids::ContentDigest;
use hmac::{Hmac, KeyInit as _, Mac as _};
use node_storage::encrypted::cipher::{PIECE_BYTES, Seal, content_length};
use node_storage::encrypted::content::Source;
use node_storage::encrypted::keys::NodeKeys;
use sha2::Sha256;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

const LOCK: &str = "lock";
/// One backup reads about this much of the files that it reuses, and replaces the damaged ones.
const VERIFIED_BYTES: u64 = 64 << 30;
/// It reads at least one in this many.
const VERIFIED_ONE_IN_MAX: u64 = 16;

/// Names and encrypts shared files.
#[derive(Clone)]
pub(crate) struct SharedKey(pub [u8; 32]);

fn mac(key: &[u8], label: &str, message: &[u8]) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("any length is valid");
    mac.chain_update(label).chain_update(message).finalize().into_bytes().into()
}

impl SharedKey {
    pub fn derive(secret: &[u8]) -> Self {
        Self(mac(secret, "causeway shared files", &[]))
    }

    fn folder_in(&self, root: &Path) -> PathBuf {
        root.join(&ContentDigest(mac(&self.0, "folder", &[])).hex()[..16])
    }

    fn cipher(&self) -> NodeKeys {
        NodeKeys::single(mac(&self.0, "content", &[]))
    }
}

/// The shared files of one region that have the same key.
#[derive(Clone)]
pub(crate) struct SharedFiles {
    /// `REGION.chunks`.
    pub root: PathBuf,
    pub key: SharedKey,
}

impl SharedFiles {
    pub fn root_in(backups: &Path, region: &str) -> PathBuf {
        backups.join(format!("{region}.chunks"))
    }

    /// The name under which an item is stored. It cannot be computed from a guess of the content.
    pub fn name_of(&self, item: &ContentDigest) -> ContentDigest {
        ContentDigest(mac(&self.key.0, "name", &item.0))
    }

    fn path(&self, name: &ContentDigest) -> PathBuf {
        let hex = name.hex();
        self.key.folder_in(&self.root).join(&hex[..2]).join(&hex)
    }

    /// Copies a file's content to `to`. After [`BackupError::SharedFile`], what was written is not to be used.
    pub fn read(&self, name: &ContentDigest, to: &mut impl Write, target: &Path) -> Result<(), BackupError> {
        let path = self.path(name);
        let unusable = |source| BackupError::SharedFile { path: path.clone(), source };

        let file = File::open(&path).map_err(unusable)?;
        let source = Source::sealed(file, &self.key.cipher(), name).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => unusable(io::Error::new(error.kind(), "it is damaged")),
            _ => unusable(error),
        })?;

        for offset in (0..source.size_bytes()).step_by(PIECE_BYTES as usize) {
            to.write_all(&source.read(offset).map_err(unusable)?).map_err(at(target))?;
        }
        Ok(())
    }

    /// Creates the folder, and keeps other nodes from changing it.
    pub fn lock(self) -> Result<SharedWriter, BackupError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.root).map_err(at(&self.root))?;

        let path = self.root.join(LOCK);
        let lock = File::options().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let lock = lock.map_err(at(&path))?;

        // Some network file systems have no locks.
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(BackupError::Busy(self.root));
        }
        Ok(SharedWriter { files: self, lock, free_bytes_min: Cell::new(0), verified_one_in: Cell::new(1) })
    }
}

/// The right to add and delete shared files. They are given by the keys of their items.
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
        self.files.path(&self.files.name_of(key)).metadata().is_ok_and(|file| content_length(file.len()) == Some(size))
    }

    /// Whether a backup can refer to the stored file.
    pub fn has(&self, key: &ContentDigest, size: u64) -> bool {
        let is_sampled = rand::random_range(0..self.verified_one_in.get()) == 0;
        let is_intact = || self.files.read(&self.files.name_of(key), &mut io::sink(), &self.files.root).is_ok();
        self.has_size(key, size) && (!is_sampled || is_intact())
    }

    fn has_room(&self, size: u64) -> Result<bool, BackupError> {
        Ok(crate::target::free_bytes(&self.files.root)? >= self.free_bytes_min.get().saturating_add(size))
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

        let name = self.files.name_of(key);
        let path = self.files.path(&name);
        let folder = path.parent().unwrap_or(&self.files.root);
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(at(folder))?;

        let mut draft = tempfile::NamedTempFile::new_in(folder).map_err(at(folder))?;
        let cipher = Seal::new(&self.files.key.cipher());
        draft.write_all(&cipher.head(&name)).map_err(BackupError::Write)?;

        let pieces = size.div_ceil(PIECE_BYTES).max(1);
        let mut piece = Vec::new();
        for number in 0..pieces {
            piece.resize((size - number * PIECE_BYTES).min(PIECE_BYTES) as usize, 0);
            content.read_exact(&mut piece).map_err(at(source))?;
            cipher.close(number, number + 1 == pieces, &mut piece).map_err(BackupError::Write)?;
            draft.write_all(&piece).map_err(BackupError::Write)?;
        }

        draft.as_file().sync_data().map_err(BackupError::Write)?;
        draft.persist(&path).map_err(|failure| at(&path)(failure.error))?;

        self.files.read(&name, &mut io::sink(), &path).map(|()| true)
    }

    /// Makes the names of all files durable.
    pub fn sync(&self) -> Result<(), BackupError> {
        nix::unistd::syncfs(&self.lock).map_err(|error| BackupError::Write(error.into()))
    }

    /// Deletes drafts, and the files of `keys` that are not among `names`. The files of other keys belong to backups that
    /// this node cannot read.
    pub fn keep_only(&self, keys: &[SharedKey], names: &BTreeSet<ContentDigest>) -> Result<(), BackupError> {
        for folder in keys.iter().map(|key| key.folder_in(&self.files.root)) {
            for first in 0..=u8::MAX {
                keep_only_in(&folder.join(format!("{first:02x}")), names)?;
            }
            // It fails unless the folder is empty.
            let _ = std::fs::remove_dir(folder);
        }
        Ok(())
    }
}

fn keep_only_in(folder: &Path, names: &BTreeSet<ContentDigest>) -> Result<(), BackupError> {
    let entries = match folder.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(at(folder))?,
    };

    for entry in entries {
        let entry = entry.map_err(at(folder))?;
        let name = format!("sha256:{}", entry.file_name().to_string_lossy()).parse::<ContentDigest>();
        if !name.is_ok_and(|name| names.contains(&name)) {
            std::fs::remove_file(entry.path()).map_err(at(&entry.path()))?;
        }
    }

    let _ = std::fs::remove_dir(folder);
    Ok(())
}
