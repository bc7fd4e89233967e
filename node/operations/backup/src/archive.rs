//! The backup file: an uncompressed tar archive.
//!
//! ```text
//! backup.json         the manifest; always first
//! node.toml           the configuration; always second
//! shared.key          the key of the `shared` files; third in format 2
//! registry/           a snapshot of the registry
//! vault, vault.key    wherever the configuration keeps them
//! data/               the data folder
//! engine/             chunks from the storage engine
//! volumes/ID/N        the chunks of a volume, in order
//! contents.json       what the backup has and lacks
//! checksum            SHA-256 over the name, size and content of all entries before it; always last
//! ```
//!
//! All entries are regular files, except in format 2: there an entry may be a link whose target is the name of a `shared`
//! file. The whole archive may have an `encryption`.

use crate::error::{BackupError, at};
use adapter_files::store::Hasher;
use cpi::ids::{ContentDigest, TaskId};
use node_api::time::timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

pub(crate) const FORMAT: u32 = 1;
pub(crate) const SHARED_FORMAT: u32 = 2;
pub(crate) const MANIFEST: &str = "backup.json";
pub(crate) const CONFIG: &str = "node.toml";
pub(crate) const SHARED_KEY: &str = "shared.key";
pub(crate) const REGISTRY: &str = "registry";
pub(crate) const VAULT: &str = "vault";
pub(crate) const VAULT_KEY: &str = "vault.key";
pub(crate) const DATA: &str = "data";
pub(crate) const ENGINE: &str = "engine";
pub(crate) const VOLUMES: &str = "volumes";
pub(crate) const CONTENTS: &str = "contents.json";
const CHECKSUM: &str = "checksum";
/// The most bytes of an entry that is read into memory.
const SMALL_ENTRY_BYTES_MAX: u64 = 16 << 20;
const BLOCK_BYTES: u64 = 512;

/// What a backup holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the archive's layout.
    pub format: u32,
    /// When the backup was taken.
    pub created_at: jiff::Timestamp,
    /// The federation's name.
    pub federation: String,
    /// The node's region.
    pub region: String,
    /// The node's member id.
    pub member: String,
    /// The last log index in the registry snapshot.
    pub applied_index: u64,
    /// Whether it has tasks' files and datasets.
    pub artifacts: bool,
    /// Where the files that it shares with other backups were when it was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_folder: Option<String>,
    /// About what it needs on a disk, without volumes and the chunks of a storage engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_bytes: Option<u64>,
}

/// What is known about a backup only once it is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    /// The volumes that it has.
    pub volumes: BTreeSet<TaskId>,
    /// The pins of the datasets' versions that it leaves to other regions.
    pub copied_datasets: BTreeSet<TaskId>,
    /// Why it lacks files that another attempt could take.
    pub gaps: Vec<String>,
    /// What else it lacks, such as files that are damaged.
    pub warnings: Vec<String>,
}

impl Contents {
    pub(crate) fn leave_to_other_regions(&mut self, pins: &BTreeSet<TaskId>) {
        self.copied_datasets.clone_from(pins);
        self.warnings.push("for lack of room, it relies on other regions' copies of datasets".to_owned());
    }
}

/// The room that a file takes in an archive.
pub(crate) fn entry_bytes(size: u64) -> u64 {
    BLOCK_BYTES + size.next_multiple_of(BLOCK_BYTES)
}

fn begin_entry(hash: &mut Hasher, name: &Path, size: u64) {
    hash.update(name.as_os_str().as_bytes());
    hash.update(&[0]);
    hash.update(&size.to_be_bytes());
}

fn hex(hash: Hasher) -> String {
    data_encoding::HEXLOWER.encode(&hash.finish().0)
}

/// Copies and hashes exactly `size` bytes.
fn copy(
    from: &mut impl Read,
    to: &mut impl Write,
    size: u64,
    hash: &mut Hasher,
    (read_error, write_error): (impl Fn(io::Error) -> BackupError, impl Fn(io::Error) -> BackupError),
) -> Result<(), BackupError> {
    let mut buffer = vec![0; size.min(256 << 10) as usize];
    let mut left = size;
    while left > 0 {
        let length = left.min(buffer.len() as u64) as usize;
        from.read_exact(&mut buffer[..length]).map_err(&read_error)?;
        hash.update(&buffer[..length]);
        to.write_all(&buffer[..length]).map_err(&write_error)?;
        left -= length as u64;
    }
    Ok(())
}

fn padding(size: u64) -> usize {
    (size.next_multiple_of(BLOCK_BYTES) - size) as usize
}

/// Writes an archive.
pub(crate) struct Writer<W> {
    out: W,
    hash: Hasher,
    pub files: u64,
    pub bytes: u64,
}

impl<W: Write> Writer<W> {
    pub fn new(out: W) -> Self {
        Self { out, hash: Hasher::default(), files: 0, bytes: 0 }
    }

    fn add_header(&mut self, mut header: tar::Header, name: &Path, size: u64, mode: u32) -> Result<(), BackupError> {
        // Plain ustar names need no extension records, which a reader would have to buffer.
        header.set_path(name).map_err(at(name))?;
        header.set_size(size);
        header.set_mode(mode);
        header.set_mtime(timestamp().as_second().unsigned_abs());
        header.set_cksum();
        self.out.write_all(header.as_bytes()).map_err(BackupError::Write)
    }

    /// Adds an entry whose `size` bytes are in the shared file `key`.
    pub fn add_reference(&mut self, name: &Path, key: &ContentDigest, size: u64) -> Result<(), BackupError> {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_link_name(key.hex()).map_err(at(name))?;
        self.add_header(header, name, 0, 0o600)?;

        begin_entry(&mut self.hash, name, 0);
        self.hash.update(&key.0);
        self.files += 1;
        self.bytes += size;
        Ok(())
    }

    pub fn add(
        &mut self,
        name: &Path,
        size: u64,
        mode: u32,
        mut content: impl Read,
        source: &Path,
    ) -> Result<(), BackupError> {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        self.add_header(header, name, size, mode)?;

        begin_entry(&mut self.hash, name, size);
        copy(&mut content, &mut self.out, size, &mut self.hash, (at(source), BackupError::Write))?;
        self.out.write_all(&[0; BLOCK_BYTES as usize][..padding(size)]).map_err(BackupError::Write)?;
        self.files += 1;
        self.bytes += size;
        Ok(())
    }

    pub fn add_bytes(&mut self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        self.add(name.as_ref(), bytes.len() as u64, 0o600, bytes, name.as_ref())
    }

    /// Adds a file up to its current length; data that a running node appends later is left out.
    pub fn add_file(&mut self, name: &Path, file: &File, source: &Path) -> Result<(), BackupError> {
        let metadata = file.metadata().map_err(at(source))?;
        self.add(name, metadata.len(), metadata.mode() & 0o777, file, source)
    }

    pub fn finish(mut self) -> Result<(), BackupError> {
        self.add_bytes(CHECKSUM, hex(self.hash.clone()).as_bytes())?;
        self.out.write_all(&[0; 2 * BLOCK_BYTES as usize]).and_then(|()| self.out.flush()).map_err(BackupError::Write)
    }
}

pub(crate) fn damaged(error: io::Error) -> BackupError {
    let truncated = error.kind() == io::ErrorKind::UnexpectedEof;
    BackupError::Damaged(if truncated { "it is truncated".to_owned() } else { error.to_string() })
}

/// The header of an entry.
pub(crate) struct Entry {
    pub name: PathBuf,
    size: u64,
    pub mode: u32,
    /// The key of the shared file that has its content.
    pub shared: Option<ContentDigest>,
}

fn shared_key(header: &tar::Header) -> Option<ContentDigest> {
    let target = header.link_name().ok()?.filter(|_| header.entry_type().is_symlink())?;
    format!("sha256:{}", target.to_str()?).parse().ok()
}

/// Reads an archive in bounded memory.
pub(crate) struct Reader<R> {
    input: R,
    hash: Hasher,
}

impl<R: Read> Reader<R> {
    pub fn new(input: R) -> Self {
        Self { input, hash: Hasher::default() }
    }

    fn next(&mut self) -> Result<Entry, BackupError> {
        let mut header = tar::Header::new_ustar();
        self.input.read_exact(header.as_mut_bytes()).map_err(damaged)?;
        let name = header.path().map_err(damaged)?.into_owned();
        let stays_inside = name.components().all(|part| matches!(part, Component::Normal(_)));
        let shared = shared_key(&header);
        if !(header.entry_type().is_file() || shared.is_some()) || !stays_inside || name.as_os_str().is_empty() {
            return Err(BackupError::Damaged(format!("it has the unexpected entry {name:?}")));
        }
        // The backup's checksum does not cover modes; this one does.
        let stored = header.cksum().map_err(damaged)?;
        header.set_cksum();
        if header.cksum().map_err(damaged)? != stored {
            return Err(BackupError::Damaged(format!("the header of {name:?} does not match its checksum")));
        }
        Ok(Entry { name, size: header.entry_size().map_err(damaged)?, mode: header.mode().map_err(damaged)?, shared })
    }

    /// Reads what the archive itself has of `entry`.
    pub fn content(&mut self, entry: &Entry, to: &mut impl Write, target: &Path) -> Result<(), BackupError> {
        begin_entry(&mut self.hash, &entry.name, entry.size);
        if let Some(key) = &entry.shared {
            self.hash.update(&key.0);
        }
        copy(&mut self.input, to, entry.size, &mut self.hash, (damaged, at(target)))?;
        self.input.read_exact(&mut [0; BLOCK_BYTES as usize][..padding(entry.size)]).map_err(damaged)
    }

    fn small_content(&mut self, entry: &Entry) -> Result<Vec<u8>, BackupError> {
        if entry.size > SMALL_ENTRY_BYTES_MAX {
            return Err(BackupError::Damaged(format!("{:?} is too large", entry.name)));
        }
        let mut bytes = Vec::new();
        self.content(entry, &mut bytes, &entry.name)?;
        Ok(bytes)
    }

    /// Reads the next entry, which must be `name`.
    pub fn expect(&mut self, name: &str) -> Result<Vec<u8>, BackupError> {
        let entry = self.next()?;
        if entry.name != Path::new(name) {
            return Err(BackupError::Damaged(format!("it has {:?} in place of {name}", entry.name)));
        }
        self.small_content(&entry)
    }

    /// Reads the entry [`CONTENTS`].
    pub fn contents(&mut self, entry: &Entry) -> Result<Contents, BackupError> {
        serde_json::from_slice(&self.small_content(entry)?).map_err(|error| BackupError::Damaged(error.to_string()))
    }

    /// The next entry, whose content the caller must read. At the end, verifies the checksum and returns `None`.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, BackupError> {
        let entry = self.next()?;
        if entry.name != Path::new(CHECKSUM) {
            return Ok(Some(entry));
        }

        let expected = hex(self.hash.clone());
        let matches = self.small_content(&entry)? == expected.as_bytes();
        matches.then_some(None).ok_or_else(|| BackupError::Damaged("its checksum does not match".to_owned()))
    }
}

/// For a pass that skips entries, and so cannot verify the checksum.
impl<R: Read + Seek> Reader<R> {
    pub fn next_header(&mut self) -> Result<Option<Entry>, BackupError> {
        self.next().map(|entry| Some(entry).filter(|entry| entry.name != Path::new(CHECKSUM)))
    }

    pub fn skip(&mut self, entry: &Entry) -> Result<(), BackupError> {
        let length = entry.size.min(1 << 62).next_multiple_of(BLOCK_BYTES);
        self.input.seek_relative(length.cast_signed()).map_err(damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unpack::Unpacker;

    impl<R: Read> Reader<R> {
        fn unpack(self, folder: Option<&Path>) -> Result<Contents, BackupError> {
            Unpacker { folder, ..Unpacker::default() }.run(self)
        }
    }

    fn sample() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes);
        writer.add_bytes("data/empty", b"").expect("added");
        writer.add_bytes(&format!("data/artifacts/{}/{}", "a".repeat(64), "b".repeat(80)), &[7; 700]).expect("added");
        writer.finish().expect("finished");
        bytes
    }

    #[test]
    fn files_come_back_and_the_archive_is_ordinary_tar() {
        let (bytes, folder) = (sample(), tempfile::tempdir().expect("a folder"));
        Reader::new(bytes.as_slice()).unpack(Some(folder.path())).expect("unpacked");
        let long = folder.path().join("data/artifacts").join("a".repeat(64)).join("b".repeat(80));
        assert_eq!(std::fs::read(long).expect("restored"), [7; 700]);
        let mut archive = tar::Archive::new(bytes.as_slice());
        assert_eq!(
            archive.entries().expect("tar").map(|entry| entry.expect("valid").size()).collect::<Vec<_>>(),
            [0, 700, 64]
        );
    }

    #[test]
    fn truncation_and_changed_content_are_detected() {
        let bytes = sample();
        for length in 0..bytes.len() - 1024 {
            assert!(Reader::new(&bytes[..length]).unpack(None).is_err(), "cut at {length}");
        }
        for position in [0, 104, 512, 1024, 1723] {
            let mut changed = bytes.clone();
            changed[position] ^= 1;
            assert!(Reader::new(changed.as_slice()).unpack(None).is_err(), "changed at {position}");
        }
    }

    #[test]
    fn a_name_that_leaves_the_folder_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut bytes = sample();
        bytes[..10].copy_from_slice(b"../outside");
        let error = Reader::new(bytes.as_slice()).unpack(Some(&folder.path().join("inner"))).expect_err("refused");
        assert!(error.to_string().contains("unexpected entry"), "{error}");
        assert!(!folder.path().join("outside").exists());
    }
}
