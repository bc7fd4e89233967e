//! A bundle that is encrypted as it is read, from the plain artifacts in the store.

use super::{CHUNKED_BUNDLE_BYTES_MIN, PlainFile};
use crate::chunked::assembly::{Assembly, Receiver};
use crate::error::PutError;
use crate::layout::{Name, View};
use crate::sealed::{cut, cut_bytes};
use crate::store::ArtifactStore;
use adapter_files::buffers;
use adapter_files::chunks::{CHUNK_BYTES_MIN, Chunk, ChunkList};
use adapter_files::sealed::{BundleIndex, BundledArtifact, BundledChunk, FRAME_OVERHEAD_BYTES, SealKey};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use data_encoding::BASE64;
use std::io;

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

/// Divides frames into groups that are long enough for a chunk. The last few may be left over.
///
/// An artifact's short last frame joins the one before it. With the one after it, a changed part of a folder would change
/// its neighbours' chunks too.
fn groups_of(frames: &[Frame]) -> Vec<&[Frame]> {
    let mut groups = Vec::new();
    let mut first = 0;

    for (index, frame) in frames.iter().enumerate() {
        let is_long_enough = frame.end() - frames[first].offset >= CHUNK_BYTES_MIN as u64;
        let mut following = frames[index + 1..].iter().take_while(|next| next.artifact == frame.artifact);
        let precedes_short_frame = following.next().is_some_and(|next| next.chunk.size_bytes < CHUNK_BYTES_MIN as u64)
            && following.next().is_none();

        if is_long_enough && !precedes_short_frame {
            groups.push(&frames[first..=index]);
            first = index + 1;
        }
    }
    groups
}

/// Cuts consecutive frames into chunks. A frame's key determines its bytes, and a digest of keys reveals none of them.
fn aliases_of(frames: &[Frame]) -> impl Iterator<Item = Chunk> {
    let keys: String = frames.iter().map(|frame| frame.key.to_text()).collect();
    let length = (frames[frames.len() - 1].end() - frames[0].offset) as usize;
    let chunk_bytes = cut_bytes(length);

    (0..length).step_by(chunk_bytes).map(move |offset| {
        let alias = ContentDigest::of(format!("{keys} {offset}").as_bytes());
        Chunk::new(alias, chunk_bytes.min(length - offset) as u64)
    })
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
            let part = overlap(frame.offset, buffers::share(frame.key.encrypt_verified(&frame.chunk.digest, &content)));
            if part.len() as u64 == length {
                return Ok(part);
            }
            joined.extend_from_slice(&part);
        }

        joined.extend_from_slice(&overlap(self.frames_bytes(), self.end.clone()));
        Ok(joined.into())
    }

    /// The aliases of its chunks. Those end where frames do, so that unchanged frames give unchanged chunks. It reads only
    /// the last few frames. Blocking.
    pub fn aliases(&self) -> io::Result<ChunkList> {
        let groups = groups_of(&self.frames);
        let rest = groups.last().map_or(0, |group| group[group.len() - 1].end());

        let mut chunks: Vec<_> = groups.into_iter().flat_map(aliases_of).collect();
        chunks.extend(cut(&self.read(rest, self.size_bytes() - rest)?));
        Ok(ChunkList::of(&chunks))
    }

    /// Stores it, for a provider that is also a custodian. Blocking.
    pub fn store_as(&self, name: ContentDigest) -> Result<(), PutError> {
        if self.size_bytes() < CHUNKED_BUNDLE_BYTES_MIN {
            let bytes = self.read(0, self.size_bytes()).map_err(PutError::Source)?;
            return self.store.put_file_or_bundle(&bytes, name).map(drop);
        }

        let list = self.aliases().map_err(PutError::Source)?;
        let receiver = Receiver { name: Name::Aliases, ..Receiver::new("bundle".to_owned(), &|_| false) };
        let mut assembly = Assembly::open(&self.store, name, list, receiver)?;
        assembly.reserve()?;

        while let Some(chunk) = assembly.chunk() {
            assembly.push(self.read(assembly.offset, chunk.size_bytes).map_err(PutError::Source)?)?;
        }
        assembly.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_parts_chunks_do_not_depend_on_its_neighbours() {
        let sizes: [&[u64]; 5] =
            [&[900], &[1_000_000, 100_000], &[600_000, 500_000], &[900_000, 200_000], &[1_100_000]];

        let mut frames = Vec::new();
        for (artifact, sizes) in sizes.into_iter().enumerate() {
            for (row, size) in sizes.iter().enumerate() {
                let offset = frames.last().map_or(0, Frame::end);
                let chunk = Chunk::new(ContentDigest::of(b""), *size);
                frames.push(Frame { offset, artifact, row, chunk, key: SealKey::from([0; 32]) });
            }
        }

        let artifacts_of = |group: &[Frame]| Vec::from_iter(group.iter().map(|frame| frame.artifact));
        let groups: Vec<_> = groups_of(&frames).into_iter().map(artifacts_of).collect();
        assert_eq!(groups, [vec![0, 1, 1], vec![2], vec![2], vec![3, 3], vec![4]]);
    }
}
