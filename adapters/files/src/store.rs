//! What ranks and the region's store share: folders as manifests of chunks, the encryption of one chunk, and the store
//! as a run sees it. All calls block. docs/internals/file-store.md describes the whole.

mod cipher;
mod read_error;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use crate::chunks::Chunk;
pub use crate::folder::Hasher;
pub use crate::tree::{Content, Entry, FolderManifest, MANIFEST_BYTES_MAX, decode_chunks, encode_chunks};
pub use cipher::{ChunkKey, OBJECT_OVERHEAD_BYTES};
pub use read_error::{ReadError, ReadFault};
pub use reader::read_archive;
pub use writer::{Cutter, FolderWriter, cut};

use crate::tree::invalid;
use cpi::ids::ContentDigest;
use std::fmt::Debug;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Takes chunks.
pub trait ChunkSink: Sync {
    /// May be called from several threads, and more than once for a chunk.
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()>;
}

/// Provides chunks.
pub trait ChunkSource: Sync {
    /// Callers check only the length of the result.
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>>;
}

/// Access to one object of the region's storage engine.
#[derive(Clone)]
pub struct Direct {
    /// A presigned URL, or a path on a shared file system.
    pub address: String,
    pub key: ChunkKey,
}

impl Debug for Direct {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Direct").finish_non_exhaustive()
    }
}

/// How a stored folder gets its digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Naming {
    /// The SHA-256 of its tar stream, for which the node reads every chunk.
    Content,
    /// A hash of its manifest. A folder below 8 MiB is named by its content all the same.
    Manifest,
}

/// The region's store as one run sees it. `put` and `get` pass through the node, and are always available.
///
/// Errors are `StorageFull` if there is no room, `NotFound` if a chunk is absent or not the run's, and `InvalidData` if
/// it is damaged. Others may pass.
pub trait RunStore: ChunkSink + ChunkSource + Send + Debug {
    /// Returns those of `chunks` that must be sent, and reserves space for all of them or fails. The others are kept
    /// until they are committed. After a restart of the node, chunks that were not committed must be offered again.
    fn offer(&self, chunks: &[Chunk]) -> io::Result<Vec<Chunk>>;

    /// Like `put`. The chunk is encrypted where it is.
    fn put_owned(&self, chunk: &Chunk, bytes: Vec<u8>) -> io::Result<()> {
        self.put(chunk, &bytes)
    }

    /// Where to write each chunk, or `None` to use `put`.
    fn upload_addresses(&self, chunks: &[Chunk]) -> io::Result<Vec<Option<Direct>>>;

    /// Records that `chunks` were durably written to their addresses.
    fn confirm(&self, chunks: &[Chunk]) -> io::Result<()>;

    /// Where to read each chunk, or `None` to use `get`. Also use `get` after a failure, so that damage is recorded.
    fn download_addresses(&self, chunks: &[Chunk]) -> io::Result<Vec<Option<Direct>>>;

    /// A chunk's encrypted object and its key, if decrypting it proves the content. Otherwise, or if that fails, use `get`.
    fn get_object(&self, chunk: &Chunk) -> Option<(Vec<u8>, ChunkKey)>;

    /// Makes a folder a durable artifact, which is not pinned yet. Returns its digest and the size of its tar stream.
    fn commit_folder(&self, manifest: &FolderManifest, naming: Naming) -> io::Result<(ContentDigest, u64)>;

    /// Like [`Self::commit_folder`], for one file.
    fn commit_file(&self, chunks: &[Chunk]) -> io::Result<(ContentDigest, u64)>;

    /// Whether the run has committed this artifact, and it is still stored.
    fn has_committed(&self, digest: &ContentDigest) -> bool;

    /// Frees those of `chunks` that are not committed, and their reserved space.
    fn discard(&self, chunks: &[Chunk]);
}

/// Calls `work` for each item on up to `threads` threads, the caller's included. Stops at the first error.
pub fn for_each<T: Sync>(items: &[T], threads: usize, work: &(dyn Fn(&T) -> io::Result<()> + Sync)) -> io::Result<()> {
    for_each_index(items.len(), threads, &|index| work(&items[index]))
}

fn for_each_index(count: usize, threads: usize, work: &(dyn Fn(usize) -> io::Result<()> + Sync)) -> io::Result<()> {
    let next = AtomicUsize::new(0);
    let failure = OnceLock::new();
    let run = || {
        while failure.get().is_none() {
            let index = next.fetch_add(1, Ordering::Relaxed);
            if index >= count {
                break;
            }
            if let Err(error) = work(index) {
                let _ = failure.set(error);
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 1..threads.min(count) {
            // If no thread can be started, this one does all the work.
            let _ = std::thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
    failure.into_inner().map_or(Ok(()), Err)
}
