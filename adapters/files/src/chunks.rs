//! Content-defined chunks (FastCDC). A boundary depends only on the bytes before it, so an insertion changes only the
//! chunks that it touches.
//!
//! Source: Xia et al., "The Design of Fast Content-Defined Chunking for Data Deduplication Based Storage Systems",
//! IEEE TPDS 2020.

use crate::buffers;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use fastcdc::v2020::FastCDC;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::sync::mpsc;
use std::thread::JoinHandle;

/// Smaller content travels whole.
pub const CHUNKED_BYTES_MIN: u64 = 8 << 20;
/// Only the last chunk may be shorter.
pub const CHUNK_BYTES_MIN: usize = 256 << 10;
/// No chunk is longer.
pub const CHUNK_BYTES_MAX: usize = 4 << 20;
/// The length of a list's entry: the chunk's SHA-256, and its length as a big-endian 32-bit number.
pub const ENTRY_BYTES: usize = 36;
pub(crate) const AVERAGE_BYTES: usize = 1 << 20;
/// Enough for about 8 TiB.
const LIST_BYTES_MAX: u64 = 256 << 20;

/// Writes queued for a [`BackgroundChunker`].
const WRITES_WAITING: usize = 32;

/// One entry of a [`ChunkList`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Chunk {
    /// The digest of its bytes.
    pub digest: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
}

impl Chunk {
    pub fn new(digest: ContentDigest, size_bytes: u64) -> Self {
        Self { digest, size_bytes }
    }

    /// Hashes `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
        Self::new(ContentDigest(digest.as_ref().try_into().expect("SHA-256 has 32 bytes")), bytes.len() as u64)
    }

    /// Fails with `InvalidData` unless `bytes` are this chunk.
    pub fn verify(&self, bytes: &[u8]) -> io::Result<()> {
        if Self::of(bytes) == *self {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, format!("chunk {} does not match its digest", self.digest)))
    }

    /// Whether a chunk can have this size.
    pub fn is_valid(&self) -> bool {
        (1..=CHUNK_BYTES_MAX as u64).contains(&self.size_bytes)
    }

    pub fn to_entry(self) -> [u8; ENTRY_BYTES] {
        let mut entry = [0; ENTRY_BYTES];
        entry[..32].copy_from_slice(&self.digest.0);
        entry[32..].copy_from_slice(&u32::try_from(self.size_bytes).unwrap_or(u32::MAX).to_be_bytes());
        entry
    }

    pub fn of_entry(entry: &[u8; ENTRY_BYTES]) -> Self {
        let [digest @ .., a, b, c, d] = *entry;
        Self { digest: ContentDigest(digest), size_bytes: u32::from_be_bytes([a, b, c, d]).into() }
    }
}

/// Why a chunk list is invalid.
#[derive(Debug, thiserror::Error)]
#[error("invalid chunk list: {0}")]
pub struct ChunkListError(String);

/// The chunks of some content, in order, as they are stored and sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkList(Vec<u8>);

impl ChunkList {
    /// The longest list that is accepted for content of `size_bytes`.
    pub fn bytes_max(size_bytes: u64) -> u64 {
        (size_bytes.div_ceil(CHUNK_BYTES_MIN as u64) * ENTRY_BYTES as u64).min(LIST_BYTES_MAX)
    }

    /// Validates the list of content of `size_bytes`. Any boundaries are accepted.
    pub fn parse(bytes: Vec<u8>, size_bytes: u64) -> Result<Self, ChunkListError> {
        if !bytes.len().is_multiple_of(ENTRY_BYTES) {
            return Err(ChunkListError(format!("its length is not a multiple of {ENTRY_BYTES}")));
        }
        let (list, mut total) = (Self(bytes), 0);
        for (index, chunk) in list.iter().enumerate() {
            let shortest = if index + 1 == list.len() { 1 } else { CHUNK_BYTES_MIN as u64 };
            if !(shortest..=CHUNK_BYTES_MAX as u64).contains(&chunk.size_bytes) {
                let found = chunk.size_bytes;
                let why = format!("chunk {index} has {found} bytes; expected {shortest} to {CHUNK_BYTES_MAX}");
                return Err(ChunkListError(why));
            }
            total += chunk.size_bytes;
        }
        if total != size_bytes {
            return Err(ChunkListError(format!("its chunks have {total} bytes; expected {size_bytes}")));
        }
        Ok(list)
    }

    /// A list of `chunks`, which may be shorter than [`Self::parse`] allows.
    pub fn of(chunks: &[Chunk]) -> Self {
        Self(chunks.iter().flat_map(|chunk| chunk.to_entry()).collect())
    }

    fn add(&mut self, chunk: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(&Chunk::of(chunk).to_entry());
        Ok(())
    }

    /// The *list name* of content that has these chunks, and whose SHA-256 is stated to be `sha256`.
    ///
    /// Checking the chunks proves this name, but not the statement. The hash function differs from those of other
    /// names, so that no upload and no folder can get the same one.
    pub fn name(&self, sha256: ContentDigest) -> ContentDigest {
        let mut hash = ring::digest::Context::new(&ring::digest::SHA384);
        hash.update(&sha256.0);
        hash.update(&self.0);
        ContentDigest(*hash.finish().as_ref().first_chunk().expect("SHA-384 has 48 bytes"))
    }

    /// The encoded list.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The number of chunks.
    pub fn len(&self) -> usize {
        self.0.len() / ENTRY_BYTES
    }

    /// Whether the content is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The chunk at `index`.
    pub fn get(&self, index: usize) -> Option<Chunk> {
        self.0.as_chunks::<ENTRY_BYTES>().0.get(index).map(Chunk::of_entry)
    }

    /// The chunks in order.
    pub fn iter(&self) -> impl Iterator<Item = Chunk> + '_ {
        self.0.as_chunks::<ENTRY_BYTES>().0.iter().map(Chunk::of_entry)
    }
}

/// Content that waits to be cut. Whoever cuts chunks uses this, so all get the same boundaries.
#[derive(Debug)]
pub(crate) struct Uncut {
    average_bytes: usize,
    pub bytes: Vec<u8>,
}

impl Default for Uncut {
    fn default() -> Self {
        Self { average_bytes: AVERAGE_BYTES, bytes: Vec::new() }
    }
}

impl Uncut {
    /// It is cut once it has this much.
    pub const FULL_BYTES: usize = 3 * CHUNK_BYTES_MAX;

    /// Appends content, and passes each chunk whose end is certain to `emit`.
    pub fn append<E>(&mut self, bytes: &[u8], emit: &mut dyn FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        for part in bytes.chunks(CHUNK_BYTES_MAX) {
            self.bytes.extend_from_slice(part);
            if self.bytes.len() >= Self::FULL_BYTES {
                self.cut(CHUNK_BYTES_MAX, emit)?;
            }
        }
        Ok(())
    }

    /// Cuts chunks until at most `kept` bytes are left.
    pub fn cut<E>(&mut self, kept: usize, emit: &mut dyn FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let boundaries = FastCDC::new(&self.bytes, CHUNK_BYTES_MIN, self.average_bytes, CHUNK_BYTES_MAX);
        let mut at = 0;
        while self.bytes.len() - at > kept {
            let (_, end) = boundaries.cut(at, self.bytes.len() - at);
            emit(&self.bytes[at..end])?;
            at = end;
        }

        self.bytes.copy_within(at.., 0);
        self.bytes.truncate(self.bytes.len() - at);
        Ok(())
    }
}

/// Builds the [`ChunkList`] of what is written to it.
#[derive(Debug, Default)]
pub struct Chunker {
    uncut: Uncut,
    list: ChunkList,
}

impl Chunker {
    /// Aims at chunks of `bytes`, within the limits. Lists made with different averages share few chunks.
    pub fn with_average(bytes: usize) -> Self {
        let average_bytes = bytes.clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX).next_power_of_two();
        Self { uncut: Uncut { average_bytes, bytes: Vec::new() }, list: ChunkList::default() }
    }

    /// Appends content.
    pub fn update(&mut self, bytes: &[u8]) {
        let Ok(()) = self.uncut.append(bytes, &mut |chunk| self.list.add(chunk));
    }

    /// Ends the content.
    pub fn finish(mut self) -> ChunkList {
        let Ok(()) = self.uncut.cut(0, &mut |chunk| self.list.add(chunk));
        self.list
    }
}

impl io::Write for Chunker {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Computes a chunk list on a second thread, once the content is known to be large.
#[derive(Debug, Default)]
pub struct BackgroundChunker {
    /// The writes before the thread has started.
    start: Vec<Bytes>,
    start_bytes: u64,
    thread: Option<(mpsc::SyncSender<Bytes>, JoinHandle<ChunkList>)>,
}

impl BackgroundChunker {
    /// Appends content. Blocking.
    pub fn update(&mut self, bytes: &[u8]) -> io::Result<()> {
        let bytes = buffers::share(buffers::copy_of(bytes));
        if let Some((writes, _)) = &self.thread {
            return writes.send(bytes).map_err(io::Error::other);
        }

        self.start_bytes += bytes.len() as u64;
        self.start.push(bytes);
        if self.start_bytes >= CHUNKED_BYTES_MIN {
            let (writes, received) = mpsc::sync_channel::<Bytes>(WRITES_WAITING);
            let start = std::mem::take(&mut self.start);
            let thread = std::thread::Builder::new().spawn(move || {
                let mut chunker = Chunker::default();
                start.into_iter().chain(received).for_each(|bytes| chunker.update(&bytes));
                chunker.finish()
            })?;
            self.thread = Some((writes, thread));
        }
        Ok(())
    }

    /// `None` for small content.
    pub fn finish(self) -> Option<ChunkList> {
        let (writes, thread) = self.thread?;
        drop(writes);
        thread.join().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(length: usize) -> Vec<u8> {
        let blocks = (0..length as u64 / 32).map(|number| ContentDigest::of(&number.to_be_bytes()).0);
        blocks.collect::<Vec<_>>().concat()
    }

    fn list_of(content: &[u8], step: usize) -> ChunkList {
        let mut chunker = Chunker::default();
        content.chunks(step).for_each(|part| chunker.update(part));
        chunker.finish()
    }

    #[test]
    fn boundaries_depend_only_on_the_content_near_them() {
        let content = content(16 << 20);
        let list = list_of(&content, 70_001);
        assert_eq!(list, list_of(&content, usize::MAX));
        assert_eq!(ChunkList::parse(list.as_bytes().to_vec(), 16 << 20).unwrap(), list);
        let changed = list_of(&[&content[..5 << 20], b"in".as_slice(), &content[5 << 20..]].concat(), 1 << 20);
        let new = changed.iter().filter(|chunk| list.iter().all(|known| known != *chunk)).count();
        assert!(list.len() > 8 && (1..=2).contains(&new), "{new} of {} chunks changed", list.len());
    }

    #[test]
    fn invalid_lists_are_refused() {
        let entry = |size: u32| [[0; 32].as_slice(), &size.to_be_bytes()].concat();
        for (bytes, size_bytes, cause) in [
            (vec![0; 35], 1, "not a multiple"),
            (entry(0), 0, "chunk 0 has 0 bytes"),
            (entry(u32::MAX), u32::MAX.into(), "chunk 0 has"),
            ([entry(5), entry(5)].concat(), 10, "chunk 0 has 5 bytes"),
            (entry(5), 6, "expected 6"),
        ] {
            let error = ChunkList::parse(bytes, size_bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
