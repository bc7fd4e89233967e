//! Makes a copy: names its parts, and reads any range of them by encrypting the stored chunks.

use super::index::{Body, Frame, INDEX_BYTES_MAX, Index};
use crate::layout::View;
use crate::store::ArtifactStore;
use adapter_files::chunks::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, CHUNKED_BYTES_MIN, ChunkList};
use adapter_files::folder::{FilePart, Manifest};
use adapter_files::sealed::SealKey;
use adapter_files::store::Chunk;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

const PART_BYTES: u64 = 2 << 30;
/// Takes the place of the SHA-256 in a part's list name, which would cost another pass.
pub(crate) const UNSTATED: ContentDigest = ContentDigest([0; 32]);

/// One artifact of an encrypted copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedPart {
    pub digest: ContentDigest,
    pub size_bytes: u64,
}

/// A copy that can be offered to a peer. It keeps the chunks of its artifacts, even if those are deleted.
pub struct SealedCopy {
    cipher: ChunkCipher,
    /// The parts, and then the manifest.
    pub(super) files: Vec<SealedFile>,
}

pub(super) struct SealedFile {
    pub name: SealedPart,
    pub list: ChunkList,
    content: FileContent,
}

enum FileContent {
    InMemory(Bytes),
    Frames(Vec<Frame>),
}

struct ChunkCipher {
    store: ArtifactStore,
    key: SealKey,
    /// For each artifact of the index. A small one has none.
    views: Vec<Option<View>>,
}

impl ChunkCipher {
    fn encrypt(&self, frame: &Frame) -> io::Result<Vec<u8>> {
        let content = self.store.read_chunk(self.views[frame.artifact].as_ref(), frame.row, &frame.chunk)?;
        Ok(self.key.encrypt_verified(&frame.chunk.digest, &content))
    }

    fn name_part(&self, frames: Vec<Frame>, is_cancelled: &dyn Fn() -> bool) -> io::Result<SealedFile> {
        let size_bytes = frames.last().map_or(0, Frame::end);
        let mut chunks = Vec::new();
        let mut pending = Vec::new();

        // Chunks end where frames do, so that an unchanged frame gives an unchanged chunk.
        for frame in &frames {
            if is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            pending.extend_from_slice(&self.encrypt(frame)?);
            if pending.len() >= CHUNK_BYTES_MIN && size_bytes >= CHUNKED_BYTES_MIN {
                chunks.extend(cut(&pending));
                pending.clear();
            }
        }
        if size_bytes < CHUNKED_BYTES_MIN {
            return Ok(SealedFile::in_memory(pending));
        }

        chunks.extend(cut(&pending));
        let list = ChunkList::of(&chunks);
        let name = SealedPart { digest: list.name(UNSTATED), size_bytes };
        Ok(SealedFile { name, list, content: FileContent::Frames(frames) })
    }
}

/// Cuts `bytes` into as few chunks as possible, of about equal length.
pub(crate) fn cut(bytes: &[u8]) -> impl Iterator<Item = Chunk> {
    bytes.chunks(cut_bytes(bytes.len())).map(Chunk::of)
}

/// The length of the chunks into which [`cut`] divides this many bytes. The last may be shorter.
pub(crate) fn cut_bytes(length: usize) -> usize {
    let count = length.div_ceil(CHUNK_BYTES_MAX).max(1);
    length.div_ceil(count).max(1)
}

impl SealedFile {
    fn in_memory(bytes: Vec<u8>) -> Self {
        let size_bytes = bytes.len() as u64;
        let list = ChunkList::of(&Vec::from_iter(cut(&bytes)));
        let digest = if size_bytes < CHUNKED_BYTES_MIN { Chunk::of(&bytes).digest } else { list.name(UNSTATED) };
        Self { name: SealedPart { digest, size_bytes }, list, content: FileContent::InMemory(bytes.into()) }
    }
}

impl SealedCopy {
    /// The parts, in order.
    pub fn parts(&self) -> Vec<SealedPart> {
        self.files[..self.files.len() - 1].iter().map(|file| file.name).collect()
    }

    /// The copy as a folder: the digest of its manifest, and the size of that and of the parts.
    pub fn folder(&self) -> SealedPart {
        let digest = self.files[self.files.len() - 1].name.digest;
        SealedPart { digest, size_bytes: self.files.iter().map(|file| file.name.size_bytes).sum() }
    }

    /// Reads a range that lies within one of the files. Blocking.
    pub(super) fn read(&self, file: usize, at: u64, length: u64) -> io::Result<Bytes> {
        let end = at + length;
        let frames = match &self.files[file].content {
            FileContent::InMemory(bytes) => return Ok(bytes.slice(at as usize..end as usize)),
            FileContent::Frames(frames) => &frames[frames.partition_point(|frame| frame.end() <= at)..],
        };

        let mut joined = Vec::new();
        for frame in frames.iter().take_while(|frame| frame.offset < end) {
            let within = |offset: u64| (offset.clamp(frame.offset, frame.end()) - frame.offset) as usize;
            let wanted = Bytes::from(self.cipher.encrypt(frame)?).slice(within(at)..within(end));
            if wanted.len() as u64 == length {
                return Ok(wanted);
            }
            joined.extend_from_slice(&wanted);
        }
        Ok(joined.into())
    }
}

impl ArtifactStore {
    /// An artifact that is stored whole, as one chunk.
    pub(crate) fn whole_chunk(&self, digest: &ContentDigest) -> io::Result<Chunk> {
        match self.size(digest) {
            Some(size_bytes) if size_bytes < CHUNKED_BYTES_MIN => Ok(Chunk::new(*digest, size_bytes)),
            Some(_) => Err(io::Error::other(format!("{digest} has yet to be converted to chunks"))),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The verified content of a row of `view` or, without one, of the artifact `chunk`. Blocking.
    pub(crate) fn read_chunk(&self, view: Option<&View>, row: usize, chunk: &Chunk) -> io::Result<Bytes> {
        if let Some(view) = view {
            return self.objects().read(view.layout.table.rows[row].1, chunk).map(adapter_files::buffers::share);
        }

        // A file of an early release is not authenticated on the disk.
        let read = || {
            let source = self.source(&chunk.digest)?.ok_or(io::ErrorKind::NotFound)?;
            let content = source.read_range(0, chunk.size_bytes)?;
            chunk.verify(&content).map(|()| content)
        };
        read().inspect_err(|error| self.note_failure(&chunk.digest, error))
    }

    /// Makes the copy of `digests`, which reads all of them. Blocking.
    pub fn seal(
        &self,
        key: SealKey,
        digests: &[ContentDigest],
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Arc<SealedCopy>> {
        self.seal_in_parts(key, digests, PART_BYTES, is_cancelled)
    }

    pub(crate) fn seal_in_parts(
        &self,
        key: SealKey,
        digests: &[ContentDigest],
        part_bytes: u64,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Arc<SealedCopy>> {
        let mut index = Index { part_bytes, artifacts: Vec::new() };
        let mut views = Vec::new();
        let mut seen = BTreeSet::new();
        for digest in digests.iter().filter(|digest| seen.insert(**digest)) {
            let view = self.view(digest)?;
            let body = match &view {
                Some(view) => Body::Chunked(Arc::clone(&view.layout)),
                None => Body::Whole { size_bytes: self.whole_chunk(digest)?.size_bytes },
            };
            index.artifacts.push((*digest, body));
            views.push(view);
        }

        let first = key.encrypt(&index.encode());
        if first.len() as u64 > INDEX_BYTES_MAX {
            return Err(io::Error::other("the content has too many chunks for one encrypted copy"));
        }

        let cipher = ChunkCipher { store: self.clone(), key, views };
        let mut files = vec![SealedFile::in_memory(first)];
        for frames in index.parts() {
            files.push(cipher.name_part(frames, is_cancelled)?);
        }

        let listed = files.iter().enumerate().map(|(number, file)| {
            let SealedPart { digest, size_bytes } = file.name;
            FilePart { path: format!("{number:08}"), digest, size_bytes, executable: false }
        });
        let manifest = Manifest::new(Vec::new(), listed.collect());
        files.push(SealedFile::in_memory(manifest.to_bytes()));
        Ok(Arc::new(SealedCopy { cipher, files }))
    }
}
