//! A bundle that is encrypted as it is read, from the plain artifacts in the store.

use super::{CHUNKED_BUNDLE_BYTES_MIN, PlainFile};
use crate::chunked::assembly::{Assembly, Receiver};
use crate::error::PutError;
use crate::layout::{Name, View};
use crate::sealed::{UNSTATED, cut};
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::chunks::{CHUNK_BYTES_MIN, Chunk, ChunkList};
use adapter_files::sealed::{BundleIndex, BundledArtifact, BundledChunk, FRAME_OVERHEAD_BYTES, SealKey};
use adapter_files::store::for_each;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use data_encoding::BASE64;
use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::{Mutex, OnceLock};

/// The cache is emptied at this size, which covers 400 GiB of content.
const CACHED_STRETCHES_MAX: usize = 200_000;

/// The chunks of the stretches of bundles that were listed, by the digest of their frames' keys. A checkpoint's unchanged
/// chunks are then not read for its next list.
#[derive(Debug, Default)]
pub(crate) struct FrameCache(Mutex<HashMap<ContentDigest, Vec<Chunk>>>);

struct Frame {
    offset: u64,
    /// A position in [`Bundle::views`], and the row of that layout.
    artifact: usize,
    row: usize,
    chunk: Chunk,
    key: SealKey,
}

impl Frame {
    fn end(&self) -> u64 {
        self.offset + self.chunk.size_bytes + FRAME_OVERHEAD_BYTES
    }
}

/// It keeps the chunks of its artifacts, even if those are deleted.
pub(crate) struct Bundle {
    store: ArtifactStore,
    /// For each artifact. A small one has none.
    views: Vec<Option<View>>,
    frames: Vec<Frame>,
    /// The encrypted index and the trailer.
    end: Bytes,
}

impl Bundle {
    /// Reads only layouts and a folder's manifest. Blocking.
    pub fn open(store: &ArtifactStore, name: &ContentDigest, file: &PlainFile) -> io::Result<Self> {
        let mut digests = vec![file.digest];
        if let Some(folder) = file.folder.as_ref().filter(|folder| store.has(&folder.digest)) {
            let manifest = store.folder_parts(folder).map_err(|error| io::Error::other(error.to_string()))?;
            let mut parts: Vec<_> =
                manifest.parts().map(|(digest, _)| digest).filter(|it| *it != file.digest).collect();
            parts.sort_unstable();
            parts.dedup();
            digests.extend(parts);
        }

        let mut bundle = Self { store: store.clone(), views: Vec::new(), frames: Vec::new(), end: Bytes::new() };
        let artifacts =
            digests.into_iter().map(|digest| bundle.add(digest, &file.secret)).collect::<io::Result<_>>()?;

        bundle.end = BundleIndex { artifacts }.encrypt(&file.secret.index_key(name)).into();
        Ok(bundle)
    }

    fn add(&mut self, digest: ContentDigest, secret: &SealKey) -> io::Result<BundledArtifact> {
        if !self.store.has(&digest) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let view = self.store.view(&digest)?;
        let layout = view.as_ref().map(|view| &view.layout);
        let chunks = match layout {
            Some(layout) => layout.table.chunks(),
            None => vec![self.store.whole_chunk(&digest)?],
        };
        let mut artifact = BundledArtifact {
            digest,
            layout: layout.map(|layout| BASE64.encode(&layout.head())),
            manifest: layout.and_then(|it| it.manifest.as_ref()).map(|manifest| BASE64.encode(manifest.as_bytes())),
            chunks: Vec::new(),
        };

        for (row, chunk) in chunks.into_iter().enumerate() {
            let key = secret.chunk_key(&chunk);
            artifact.chunks.push(BundledChunk::new(&chunk, &key));
            self.frames.push(Frame { offset: self.frames_bytes(), artifact: self.views.len(), row, chunk, key });
        }

        self.views.push(view);
        Ok(artifact)
    }

    fn frames_bytes(&self) -> u64 {
        self.frames.last().map_or(0, Frame::end)
    }

    pub fn size_bytes(&self) -> u64 {
        self.frames_bytes() + self.end.len() as u64
    }

    /// Reads a range that lies within it. Blocking.
    pub fn read(&self, at: u64, length: u64) -> io::Result<Bytes> {
        let wanted = at..at + length;
        let overlap = |offset: u64, bytes: Bytes| {
            let within = |position: u64| (position.saturating_sub(offset) as usize).min(bytes.len());
            bytes.slice(within(wanted.start)..within(wanted.end))
        };

        let mut joined = Vec::new();
        let frames = &self.frames[self.frames.partition_point(|frame| frame.end() <= at)..];
        for frame in frames.iter().take_while(|frame| frame.offset < wanted.end) {
            let content = self.store.read_chunk(self.views[frame.artifact].as_ref(), frame.row, &frame.chunk)?;
            let part = overlap(frame.offset, frame.key.encrypt_verified(&frame.chunk.digest, &content).into());
            if part.len() as u64 == length {
                return Ok(part);
            }
            joined.extend_from_slice(&part);
        }

        joined.extend_from_slice(&overlap(self.frames_bytes(), self.end.clone()));
        Ok(joined.into())
    }

    /// Its chunks. They end where frames do, so that unchanged frames give unchanged chunks. Blocking.
    pub fn list(&self) -> io::Result<ChunkList> {
        let mut stretches: Vec<(Range<usize>, OnceLock<Vec<Chunk>>)> = Vec::new();
        let mut first = 0;
        for (index, frame) in self.frames.iter().enumerate() {
            if frame.end() - self.frames[first].offset >= CHUNK_BYTES_MIN as u64 {
                stretches.push((first..index + 1, OnceLock::new()));
                first = index + 1;
            }
        }

        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        for_each(&stretches, threads, &|(frames, chunks)| {
            self.chunks_of(&self.frames[frames.clone()]).map(|listed| drop(chunks.set(listed)))
        })?;

        let mut chunks: Vec<_> =
            stretches.into_iter().filter_map(|(_, chunks)| chunks.into_inner()).flatten().collect();
        let rest = self.frames.get(first).map_or(self.frames_bytes(), |frame| frame.offset);
        chunks.extend(cut(&self.read(rest, self.size_bytes() - rest)?));
        Ok(ChunkList::of(&chunks))
    }

    fn chunks_of(&self, frames: &[Frame]) -> io::Result<Vec<Chunk>> {
        let cache = &self.store.inner.frame_cache.0;
        let id = ContentDigest::of(frames.iter().map(|frame| frame.key.to_text()).collect::<String>().as_bytes());
        if let Some(chunks) = lock(cache).get(&id) {
            return Ok(chunks.clone());
        }

        let start = frames[0].offset;
        let chunks: Vec<_> = cut(&self.read(start, frames[frames.len() - 1].end() - start)?).collect();

        let mut cache = lock(cache);
        if cache.len() >= CACHED_STRETCHES_MAX {
            cache.clear();
        }
        cache.insert(id, chunks.clone());
        Ok(chunks)
    }

    /// Stores it, for a provider that is also a custodian. Blocking.
    pub fn store_as(&self, name: ContentDigest) -> Result<(), PutError> {
        if self.size_bytes() < CHUNKED_BUNDLE_BYTES_MIN {
            let bytes = self.read(0, self.size_bytes()).map_err(PutError::Source)?;
            return self.store.put_file_or_bundle(&bytes, name).map(drop);
        }

        let list = self.list().map_err(PutError::Source)?;
        let receiver = Receiver { name: Name::List(UNSTATED), ..Receiver::new("bundle".to_owned(), &|_| false) };
        let mut assembly = Assembly::open(&self.store, name, list, receiver)?;
        assembly.reserve()?;

        while let Some(chunk) = assembly.chunk() {
            assembly.push(self.read(assembly.offset, chunk.size_bytes).map_err(PutError::Source)?)?;
        }
        assembly.finish()
    }
}
