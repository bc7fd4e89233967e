//! The folder in which a part waits until the store has it. The process that writes it may not be the one that sends it.
//!
//! ```text
//! descriptor    the part's manifest
//! origin.json   where and when its files were written
//! index         for each chunk here: its list entry, its file in `data` (u32), its offset (u64) and its CRC-32C;
//!               locked while it is sent
//! data/0        copied chunks
//! data/N        a clone of a large file, or a link to one that no longer changes
//! delivered     the store has the part, and `data` is deleted
//! ```

use super::{Descriptor, invalid};
use crate::chunks::ENTRY_BYTES;
use crate::space::Claim;
use crate::store::{Chunk, ChunkSink};
use adapter_contract::chunks::PartName;
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

const ORIGIN: &str = "origin.json";
const INDEX: &str = "index";
const DATA: &str = "data";
const DELIVERED: &str = "delivered";
const RECORD_BYTES: usize = ENTRY_BYTES + 16;
/// The file in `data` that has the copied chunks.
const COPIES: u32 = 0;

/// Where a part comes from.
#[derive(Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The run's folder.
    pub root: PathBuf,
    /// The checkpoint folder in it.
    pub folder: PathBuf,
    pub written: SystemTime,
    /// Identifies the large files that need not be read again while they stay as they are.
    pub versions: HashSet<ContentDigest>,
}

impl Origin {
    pub fn of_output(root: &Path) -> Self {
        Self { root: root.to_owned(), folder: PathBuf::new(), written: SystemTime::now(), versions: HashSet::new() }
    }
}

/// Where a chunk is in `data`.
#[derive(Clone, Copy)]
pub(super) struct Location {
    pub file: u32,
    pub offset: u64,
    /// Only a disk can change the file, so this replaces SHA-256 as the check before it is sent.
    pub crc: u32,
}

#[derive(Debug, Clone)]
pub(crate) struct Spool(pub PathBuf);

impl Spool {
    /// `store` is a folder that the run cannot reach.
    pub fn of(store: &Path, name: PartName) -> Self {
        Self(store.join(match name {
            PartName::Checkpoint(sequence) => format!("checkpoint-{sequence}.spool"),
            PartName::Output(index) => format!("output-{index}.spool"),
            PartName::LeftBehind => "left-behind.spool".to_owned(),
        }))
    }

    /// The spools of checkpoints with their numbers, newest first.
    fn checkpoints(store: &Path) -> Vec<(u64, Self)> {
        let entries = std::fs::read_dir(store).into_iter().flatten().flatten();
        let numbered = entries.filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            Some((name.strip_prefix("checkpoint-")?.strip_suffix(".spool")?.parse().ok()?, Self(entry.path())))
        });

        let mut all: Vec<(u64, Self)> = numbered.collect();
        all.sort_by_key(|(sequence, _)| std::cmp::Reverse(*sequence));
        all
    }

    /// The newest checkpoint that the store has. The next snapshot copies only what that lacks.
    pub fn base(store: &Path) -> Option<Self> {
        Self::checkpoints(store).into_iter().map(|(_, spool)| spool).find(|spool| spool.0.join(DELIVERED).exists())
    }

    /// Makes the next snapshot copy everything.
    pub(super) fn forget_base(store: &Path) {
        for (_, spool) in Self::checkpoints(store) {
            let _ = std::fs::remove_file(spool.0.join(DELIVERED));
        }
    }

    /// Deletes the run's checkpoints before `sequence`, except for the base and one that is being sent.
    pub fn remove_before(store: &Path, sequence: u64) {
        for (_, spool) in Self::checkpoints(store).iter().filter(|(other, _)| (1..sequence).contains(other)) {
            let index = spool.open_index();
            let is_in_use = index.as_ref().is_ok_and(|index| matches!(index.try_lock(), Err(TryLockError::WouldBlock)));
            if !is_in_use && Self::base(store).is_none_or(|base| base.0 != spool.0) {
                spool.remove();
            }
        }
    }

    pub fn remove(&self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }

    pub fn descriptor_path(&self) -> PathBuf {
        self.0.join("descriptor")
    }

    /// The files in which the chunks of a part have stayed. Empty if `descriptor` is no spool's.
    pub fn linked_files(descriptor: &Path) -> Vec<PathBuf> {
        let spool = descriptor.parent().map(|folder| Self(folder.to_owned()));
        let Some(spool) = spool.filter(|spool| spool.descriptor_path() == descriptor) else { return Vec::new() };

        let entries = std::fs::read_dir(spool.0.join(DATA)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.path().read_link().ok()).collect()
    }

    pub fn descriptor(&self) -> io::Result<Descriptor> {
        Descriptor::read(&self.descriptor_path())?.ok_or_else(|| invalid("the snapshot is damaged"))
    }

    pub fn origin(&self) -> io::Result<Origin> {
        Ok(serde_json::from_slice(&std::fs::read(self.0.join(ORIGIN))?)?)
    }

    pub(super) fn data(&self, file: u32) -> PathBuf {
        self.0.join(DATA).join(file.to_string())
    }

    pub(super) fn open_index(&self) -> io::Result<File> {
        File::options().read(true).write(true).open(self.0.join(INDEX))
    }

    pub(super) fn locations(&self) -> io::Result<HashMap<Chunk, Location>> {
        let bytes = std::fs::read(self.0.join(INDEX))?;
        let records = bytes.as_chunks::<RECORD_BYTES>().0.iter().filter_map(|record| {
            let (entry, rest) = record.split_first_chunk::<ENTRY_BYTES>()?;
            let file = u32::from_be_bytes(*rest.first_chunk()?);
            let offset = u64::from_be_bytes(*rest[4..].first_chunk()?);
            let crc = u32::from_be_bytes(*rest.last_chunk()?);
            Some((Chunk::of_entry(entry), Location { file, offset, crc }))
        });
        Ok(records.collect())
    }

    pub(super) fn mark_delivered(&self) -> io::Result<()> {
        let _ = std::fs::remove_dir_all(self.0.join(DATA));
        std::fs::write(self.0.join(DELIVERED), "")
    }
}

/// Fills a spool. As a sink it copies each chunk that neither it nor the store has.
pub(crate) struct SpoolWriter {
    pub(super) spool: Spool,
    copies: File,
    claim: Claim,
    claimed_bytes: Mutex<u64>,
    index: Mutex<Index>,
}

struct Index {
    known: HashSet<Chunk>,
    records: Vec<u8>,
    copied_bytes: u64,
}

impl Index {
    fn push(&mut self, chunk: &Chunk, location: Location) {
        self.records.extend_from_slice(&chunk.to_entry());
        self.records.extend_from_slice(&location.file.to_be_bytes());
        self.records.extend_from_slice(&location.offset.to_be_bytes());
        self.records.extend_from_slice(&location.crc.to_be_bytes());
    }
}

impl SpoolWriter {
    /// Replaces whatever the spool has. The store has the chunks `stored`, and `claim` grows with each copy.
    pub fn create(spool: &Spool, stored: HashSet<Chunk>, claim: Claim) -> io::Result<Self> {
        spool.remove();
        std::fs::create_dir_all(spool.0.join(DATA))?;

        Ok(Self {
            spool: spool.clone(),
            copies: File::create(spool.data(COPIES))?,
            claim,
            claimed_bytes: Mutex::new(0),
            index: Mutex::new(Index { known: stored, records: Vec::new(), copied_bytes: 0 }),
        })
    }

    /// Claims space until the copies may have `bytes` in total.
    pub(super) fn claim_total(&self, bytes: u64) -> io::Result<()> {
        let mut claimed_bytes = lock(&self.claimed_bytes);
        if bytes > *claimed_bytes {
            self.claim.grow(bytes - *claimed_bytes)?;
            *claimed_bytes = bytes;
        }
        Ok(())
    }

    /// Records that a file in `data` consists of `chunks`.
    pub(super) fn add_file(&self, file: u32, chunks: &[Chunk], crcs: &HashMap<Chunk, u32>) {
        let mut index = lock(&self.index);
        let mut offset = 0;
        for chunk in chunks {
            index.push(chunk, Location { file, offset, crc: crcs[chunk] });
            offset += chunk.size_bytes;
        }
    }

    /// Returns the digest and the length of the descriptor.
    pub(super) fn finish(&self, descriptor: &Descriptor, origin: &Origin) -> io::Result<(ContentDigest, u64)> {
        std::fs::write(self.spool.0.join(INDEX), &lock(&self.index).records)?;
        std::fs::write(self.spool.0.join(ORIGIN), serde_json::to_vec(origin)?)?;
        descriptor.write(&self.spool.descriptor_path())
    }
}

impl ChunkSink for SpoolWriter {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        let crc = crc32c::crc32c(bytes);

        let mut index = lock(&self.index);
        if !index.known.insert(*chunk) {
            return Ok(());
        }
        let offset = index.copied_bytes;
        index.copied_bytes += chunk.size_bytes;
        index.push(chunk, Location { file: COPIES, offset, crc });
        drop(index);

        self.claim_total(offset + chunk.size_bytes)?;
        self.copies.write_all_at(bytes, offset)?;
        self.claim.written(chunk.size_bytes);
        Ok(())
    }
}
