//! Reads the entries of a backup, and puts each where it belongs.

use crate::archive::{CONTENTS, Contents, DATA, ENGINE, Entry, Reader, VAULT, VAULT_KEY, VOLUMES};
use crate::engine::EngineReader;
use crate::error::{BackupError, at};
use crate::shared::SharedFiles;
use crate::volumes::VolumeUnpacker;
use node_config::StorageSection;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// One pass over a backup. By default it only verifies the archive's checksum.
#[derive(Default)]
pub(crate) struct Unpacker<'a> {
    /// Where files are written.
    pub folder: Option<&'a Path>,
    /// Without them, references are skipped.
    pub shared: Option<SharedFiles>,
    /// Whether to continue without the shared files and volumes that cannot be read.
    pub allows_missing: bool,
    /// Without it, a volume's chunks are ordinary files.
    pub volumes: Option<&'a mut VolumeUnpacker>,
    /// Without it, the chunks from an engine are ordinary files.
    pub engine: Option<EngineListing<'a>>,
}

impl Unpacker<'_> {
    /// Returns the backup's list of contents, with a gap for whatever could not be read.
    pub fn run(mut self, mut reader: Reader<impl Read>) -> Result<Contents, BackupError> {
        let mut contents = Contents::default();
        let mut first_failure = None;
        let mut failures = 0_u64;

        while let Some(entry) = reader.next_entry()? {
            if entry.name == Path::new(CONTENTS) {
                contents = reader.contents(&entry)?;
                continue;
            }

            match self.unpack(&mut reader, &entry) {
                Err(error @ (BackupError::SharedFile { .. } | BackupError::Volume { .. })) if self.allows_missing => {
                    first_failure = first_failure.or(Some(error.with_causes()));
                    failures += 1;
                }
                result => result?,
            }
        }

        contents
            .gaps
            .extend(first_failure.map(|first| format!("{failures} files were not restored; the first: {first}")));
        Ok(contents)
    }

    fn unpack(&mut self, reader: &mut Reader<impl Read>, entry: &Entry) -> Result<(), BackupError> {
        let shared = self.shared.as_ref();
        let Some(folder) = self.folder else { return read(reader, entry, shared, &mut io::sink(), &entry.name) };

        if let (Ok(name), Some(volumes)) = (entry.name.strip_prefix(VOLUMES), self.volumes.as_deref_mut()) {
            if !volumes.wants(name)? {
                return reader.content(entry, &mut io::sink(), &entry.name);
            }
            let mut chunk = Bounded(Vec::new());
            read(reader, entry, shared, &mut chunk, &entry.name)?;
            return volumes.add(name, chunk.0, &folder.join(DATA));
        }

        let mut path = folder.join(&entry.name);
        if let (Ok(name), Some(engine)) = (entry.name.strip_prefix(ENGINE), self.engine.as_mut()) {
            if engine.has(folder, &name.to_string_lossy()) {
                return reader.content(entry, &mut io::sink(), &entry.name);
            }
            // The node reads a chunk from its disk first, and moves it to the engine when it can.
            path = folder.join(DATA).join("artifacts/objects").join(name);
        }

        let parent = path.parent().unwrap_or(folder);
        DirBuilder::new().recursive(true).mode(0o700).create(parent).map_err(at(parent))?;
        let file = OpenOptions::new().write(true).create_new(true).mode(entry.mode & 0o755).open(&path);
        read(reader, entry, shared, &mut file.map_err(at(&path))?, &path).inspect_err(|_| {
            let _ = std::fs::remove_file(&path);
        })
    }
}

fn read(
    reader: &mut Reader<impl Read>,
    entry: &Entry,
    shared: Option<&SharedFiles>,
    to: &mut impl Write,
    target: &Path,
) -> Result<(), BackupError> {
    reader.content(entry, to, target)?;
    match entry.shared.zip(shared) {
        Some((key, shared)) => shared.read(&key, to, target),
        None => Ok(()),
    }
}

/// A buffer that no chunk overflows.
struct Bounded(Vec<u8>);

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > 2 * adapter_files::chunks::CHUNK_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The chunks that the storage engine still has. They are not restored, because they may not fit on the node's disk.
pub(crate) struct EngineListing<'a> {
    storage: &'a StorageSection,
    /// Opened at the first request, when the vault has been unpacked. `Some(None)` if it is unavailable.
    engine: Option<Option<EngineReader>>,
    folders: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> EngineListing<'a> {
    pub fn new(storage: &'a StorageSection) -> Self {
        Self { storage, engine: None, folders: BTreeMap::new() }
    }

    fn has(&mut self, unpacked: &Path, name: &str) -> bool {
        let storage = self.storage;
        let opened = self.engine.get_or_insert_with(|| {
            let vault = unpacked.join(VAULT);
            let vault_key = unpacked.join(VAULT_KEY);
            EngineReader::open(&unpacked.join(DATA), storage, &vault, &vault_key).ok().flatten()
        });
        let (Some(engine), Some((folder, _))) = (opened.as_ref(), name.split_once('/')) else { return false };

        if !self.folders.contains_key(folder) {
            let Ok(names) = engine.store().list(folder) else {
                *opened = None;
                return false;
            };
            self.folders.insert(folder.to_owned(), names.into_iter().collect());
        }
        self.folders[folder].contains(name)
    }
}
