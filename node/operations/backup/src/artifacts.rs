//! Copies artifacts into a backup as they are stored, encrypted: each one's file, and the chunks that it lists.

use crate::archive::{DATA, ENGINE, entry_bytes};
use crate::engine::EngineReader;
use crate::error::{BackupError, at};
use crate::output::{Item, Output};
use adapter_contract::sync::lock;
use adapter_files::store::for_each;
use cpi::ids::ContentDigest;
use node_artifacts::{StoreFiles, StoredChunk};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The chunks that are read at once. They have at most 4 MiB each.
const CHUNKS_AT_ONCE: usize = 8;
/// A file up to this size is read before its entry begins, so that a bad sector costs only that file.
const BUFFERED_BYTES_MAX: u64 = 16 << 20;

/// Where the chunks are that the disk lacks.
pub(crate) enum Elsewhere {
    Nowhere,
    /// In an engine, from which the backup takes them.
    Engine(EngineReader),
    /// In an engine, on which the backup relies.
    LeftInEngine,
}

/// The artifacts that one backup takes.
pub(crate) struct Artifacts {
    files: StoreFiles,
    digests: Vec<ContentDigest>,
    /// Those that it takes only if there is room.
    optional: Vec<ContentDigest>,
    elsewhere: Elsewhere,
    /// The chunks that the backup has, or goes without.
    handled: BTreeMap<StoredChunk, bool>,
    /// Their size in an archive, by where they are now.
    pub disk_bytes: u64,
    pub engine_bytes: u64,
}

fn name_of(chunk: &StoredChunk, is_on_disk: bool) -> PathBuf {
    let folder = if is_on_disk { Path::new(DATA).join("artifacts/objects") } else { PathBuf::from(ENGINE) };
    folder.join(chunk.name())
}

fn key_of(chunk: &StoredChunk) -> ContentDigest {
    ContentDigest::of(chunk.name().as_bytes())
}

fn item_of<'a>(chunk: &StoredChunk, name: &'a Path) -> Item<'a> {
    Item { name, key: key_of(chunk), size: chunk.object_bytes }
}

impl Artifacts {
    /// Lists and measures them. Returns `None` if the node has never opened its store.
    pub fn list(
        data_dir: &Path,
        left_out: &BTreeSet<ContentDigest>,
        optional: &BTreeSet<ContentDigest>,
        elsewhere: Elsewhere,
    ) -> Result<Option<Self>, BackupError> {
        let root = data_dir.join("artifacts");
        let Some(files) = StoreFiles::open(&root, &crate::artifacts_key(data_dir)).map_err(at(&root))? else {
            return Ok(None);
        };
        let stored = files.digests().map_err(at(&root))?;
        let digests = Vec::from_iter(stored.difference(left_out).copied());
        let optional = Vec::from_iter(stored.intersection(optional).copied());

        let mut disk_bytes = 0;
        let mut chunks = BTreeSet::new();
        for digest in digests.iter().chain(&optional) {
            let Ok(Some((name, file))) = files.open_artifact(digest) else { continue };
            disk_bytes += file.metadata().map_or(0, |file| entry_bytes(file.len()));
            chunks.extend(files.chunks_of(digest, &name, &file).unwrap_or_default());
        }

        let mut engine_bytes = 0;
        for chunk in chunks {
            if files.is_on_disk(&chunk) {
                disk_bytes += entry_bytes(chunk.object_bytes);
            } else if matches!(elsewhere, Elsewhere::Engine(_)) {
                engine_bytes += entry_bytes(chunk.object_bytes);
            }
        }
        Ok(Some(Self { files, digests, optional, elsewhere, handled: BTreeMap::new(), disk_bytes, engine_bytes }))
    }

    /// Returns those that a restore would bring back whole.
    pub fn write_needed(&mut self, output: &mut Output<'_>) -> Result<Vec<ContentDigest>, BackupError> {
        let digests = std::mem::take(&mut self.digests);
        self.write(digests, output)
    }

    /// Adds those that fit to `taken`, and returns whether all did.
    pub fn write_optional(
        &mut self,
        output: &mut Output<'_>,
        taken: &mut Vec<ContentDigest>,
    ) -> Result<bool, BackupError> {
        let digests = std::mem::take(&mut self.optional);
        let count = taken.len() + digests.len();

        output.is_optional = true;
        taken.extend(self.write(digests, output)?);
        Ok(taken.len() == count)
    }

    fn write(
        &mut self,
        digests: Vec<ContentDigest>,
        output: &mut Output<'_>,
    ) -> Result<Vec<ContentDigest>, BackupError> {
        let mut taken = Vec::new();
        for digest in digests {
            match self.write_one(&digest, output) {
                Ok(true) => taken.push(digest),
                Ok(false) => {}
                Err(BackupError::Unreadable(error)) => output.warn(format!("{digest} cannot be read: {error}")),
                Err(error) => return Err(error),
            }
        }
        Ok(taken)
    }

    fn write_one(&mut self, digest: &ContentDigest, output: &mut Output<'_>) -> Result<bool, BackupError> {
        let Some((name, file)) = self.files.open_artifact(digest).map_err(BackupError::Unreadable)? else {
            return Ok(false);
        };
        let chunks = self.files.chunks_of(digest, &name, &file).map_err(BackupError::Unreadable)?;

        let new = Vec::from_iter(chunks.iter().copied().filter(|chunk| !self.handled.contains_key(chunk)));

        // A part of it would be useless, and take the room of smaller artifacts and of volumes.
        let is_copied =
            |chunk: &&StoredChunk| !matches!(self.elsewhere, Elsewhere::LeftInEngine) || self.files.is_on_disk(chunk);
        let copied = new.iter().filter(is_copied).map(|chunk| (key_of(chunk), chunk.object_bytes));
        if output.shared.map(|shared| shared.has_room_for(copied)).transpose()? == Some(false) {
            output.note_no_room();
            return Ok(false);
        }

        let mut has_lost_chunks = false;
        for batch in new.chunks(CHUNKS_AT_ONCE) {
            has_lost_chunks |= self.write_chunks(batch, output)?;
        }

        if has_lost_chunks {
            // The node deletes an artifact's file before its chunks.
            if matches!(self.files.open_artifact(digest), Ok(None)) {
                return Ok(false);
            }
            output.warn(format!("{digest} has a missing or damaged chunk; run `causeway result verify`"));
        }

        let has_file = write_file(&Path::new(DATA).join("artifacts").join(name), &file, output)?;
        Ok(has_file && chunks.iter().all(|chunk| self.handled.get(chunk) == Some(&true)))
    }

    /// Returns whether any of them is missing or damaged.
    fn write_chunks(&mut self, batch: &[StoredChunk], output: &mut Output<'_>) -> Result<bool, BackupError> {
        let mut unread = Vec::new();
        for chunk in batch {
            let is_on_disk = self.files.is_on_disk(chunk);
            let name = name_of(chunk, is_on_disk);
            let is_left = !is_on_disk && matches!(self.elsewhere, Elsewhere::LeftInEngine);

            if output.reuse(&item_of(chunk, &name))? || is_left {
                self.handled.insert(*chunk, true);
            } else {
                unread.push((*chunk, name));
            }
        }

        let mut has_lost_chunks = false;
        for ((chunk, name), object) in unread.iter().zip(self.read_all(&unread)) {
            match object {
                Ok(object) => {
                    let is_added = output.add(&item_of(chunk, name), object.as_slice())?;
                    self.handled.insert(*chunk, is_added);
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                    has_lost_chunks = true;
                }
                Err(error) if self.files.is_on_disk(chunk) => return Err(BackupError::Unreadable(error)),
                Err(error) => {
                    // Each further request could wait for a timeout.
                    if matches!(self.elsewhere, Elsewhere::Engine(_)) {
                        output.note_gap(format!("the storage engine cannot be read: {error}"));
                        self.elsewhere = Elsewhere::LeftInEngine;
                    }
                    self.handled.insert(*chunk, true);
                }
            }
        }
        Ok(has_lost_chunks)
    }

    /// In the order of `chunks`.
    fn read_all(&self, chunks: &[(StoredChunk, PathBuf)]) -> Vec<io::Result<Vec<u8>>> {
        let engine = match &self.elsewhere {
            Elsewhere::Engine(engine) => Some(engine.store()),
            Elsewhere::Nowhere | Elsewhere::LeftInEngine => None,
        };

        let objects = Mutex::new(BTreeMap::new());
        let _ = for_each(chunks, CHUNKS_AT_ONCE, &|(chunk, _)| {
            let object = self.files.read_chunk(chunk, engine);
            lock(&objects).insert(*chunk, object);
            Ok(())
        });

        let mut objects = lock(&objects);
        let unread = || Err(io::Error::other("no thread could read it"));
        chunks.iter().map(|(chunk, _)| objects.remove(chunk).unwrap_or_else(unread)).collect()
    }
}

/// An artifact's file is replaced, but never changed.
fn write_file(name: &Path, file: &File, output: &mut Output<'_>) -> Result<bool, BackupError> {
    let metadata = file.metadata().map_err(BackupError::Unreadable)?;
    let size = metadata.len();
    let identity = format!("{} {size} {} {}", name.display(), metadata.mtime(), metadata.mtime_nsec());

    let item = Item { name, key: ContentDigest::of(identity.as_bytes()), size };
    if output.reuse(&item)? {
        return Ok(true);
    }
    if size > BUFFERED_BYTES_MAX {
        io::Seek::rewind(&mut &*file).map_err(BackupError::Unreadable)?;
        return output.add(&item, file);
    }

    let mut content = vec![0; size as usize];
    file.read_exact_at(&mut content, 0).map_err(BackupError::Unreadable)?;
    output.add(&item, content.as_slice())
}
