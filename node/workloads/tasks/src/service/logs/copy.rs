//! The holder's copy of the logs of one run: segments in the artifact store, followed by bytes that are only in memory.

use super::Chunk;
use crate::service::TaskError;
use adapter_contract::contract::RunKey;
use adapter_files::log::{Mark, Part, gap_marker};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use node_artifacts::ArtifactStore;
use serde::{Deserialize, Serialize};
use std::io;

/// The last segment is rewritten with new bytes until it has this size. No more than this is added in memory.
const SEGMENT_BYTES: u64 = 512 << 10;
/// A long log keeps this many segments of its beginning, and as many of its end.
const END_SEGMENTS: usize = 32;

/// A row of `LOG_COPIES`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LogCopy {
    pub key: RunKey,
    /// The run's number within its task.
    pub run: u32,
    parts: [PartCopy; 3],
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct PartCopy {
    segments: Vec<Segment>,
    /// Whether segments were dropped after the first [`END_SEGMENTS`].
    is_cut: bool,
    /// Contiguous ranges after the segments, each with its offset.
    #[serde(skip)]
    unsaved: Vec<(u64, Vec<u8>)>,
}

/// The artifact has random bytes after `length`, so that releasing it cannot delete a result with the same content.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Segment {
    offset: u64,
    length: u64,
    digest: ContentDigest,
}

/// A contiguous range of a copy.
enum Piece<'a> {
    Stored(Segment),
    Memory(u64, std::borrow::Cow<'a, [u8]>),
}

impl Piece<'_> {
    fn range(&self) -> std::ops::Range<u64> {
        match self {
            Self::Stored(segment) => segment.offset..segment.end(),
            Self::Memory(offset, bytes) => *offset..offset + bytes.len() as u64,
        }
    }
}

impl Segment {
    fn end(self) -> u64 {
        self.offset + self.length
    }

    async fn write(store: &ArtifactStore, offset: u64, bytes: Vec<u8>) -> Result<Self, TaskError> {
        let length = bytes.len() as u64;
        let content = [bytes, rand::random::<[u8; 16]>().to_vec()].map(|bytes| Ok::<_, io::Error>(Bytes::from(bytes)));
        Ok(Self { offset, length, digest: store.put(futures::stream::iter(content), None, u64::MAX).await?.digest })
    }

    async fn read(self, store: &ArtifactStore) -> Result<Vec<u8>, TaskError> {
        let gone = || TaskError::Unnamed("the log is no longer kept".to_owned());
        let mut content = store.open_content(&self.digest).await?.ok_or_else(gone)?;
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < self.length {
            bytes.extend_from_slice(&content.read().await?.ok_or_else(gone)?);
        }
        bytes.truncate(self.length as usize);
        Ok(bytes)
    }
}

impl LogCopy {
    pub(super) fn new(key: RunKey, run: u32) -> Self {
        Self { key, run, parts: Default::default() }
    }

    fn pieces(&self, part: Part) -> Vec<Piece<'_>> {
        let PartCopy { segments, is_cut, unsaved } = &self.parts[part.number()];
        let mut pieces: Vec<Piece<'_>> = segments.iter().copied().map(Piece::Stored).collect();
        if *is_cut && part != Part::Index {
            let tail = segments[END_SEGMENTS].offset;
            let gap = tail - segments[END_SEGMENTS - 1].end();
            let mut marker = gap_marker(gap).into_bytes();
            marker.truncate(usize::try_from(gap).unwrap_or(usize::MAX));
            pieces.insert(END_SEGMENTS, Piece::Memory(tail - marker.len() as u64, marker.into()));
        }
        pieces.extend(unsaved.iter().map(|(offset, bytes)| Piece::Memory(*offset, bytes.into())));
        pieces
    }

    /// The offset, as written, after the last byte.
    pub(super) fn end(&self, part: Part) -> u64 {
        self.pieces(part).last().map_or(0, |piece| piece.range().end)
    }

    /// The length without the gaps.
    pub(super) fn size(&self, part: Part) -> u64 {
        self.pieces(part).iter().map(Piece::range).map(|range| range.end - range.start).sum()
    }

    /// Converts an offset that does not count the gaps to one as written.
    pub(super) fn as_written(&self, part: Part, mut offset: u64) -> u64 {
        for range in self.pieces(part).iter().map(Piece::range) {
            match offset.checked_sub(range.end - range.start) {
                Some(rest) => offset = rest,
                None => return range.start + offset,
            }
        }
        self.end(part)
    }

    pub(super) fn is_empty(&self) -> bool {
        Part::ALL.into_iter().all(|part| self.end(part) == 0)
    }

    pub(super) fn is_saved(&self) -> bool {
        self.parts.iter().all(|part| part.unsaved.is_empty())
    }

    /// Whether it must be saved before [`Self::append`] accepts more.
    pub(super) fn is_full(&self, part: Part) -> bool {
        let unsaved = &self.parts[part.number()].unsaved;
        unsaved.len() >= END_SEGMENTS
            || unsaved.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>() >= SEGMENT_BYTES
    }

    pub(super) fn digests(&self) -> Vec<ContentDigest> {
        self.parts.iter().flat_map(|part| &part.segments).map(|segment| segment.digest).collect()
    }

    /// Adds the new bytes of a provider's response to a read at offset `requested`. Returns false if it has new bytes
    /// that cannot be added now.
    pub(super) fn append(&mut self, part: Part, requested: u64, chunk: &Chunk) -> bool {
        let end = self.end(part);
        let unit = if part == Part::Index { Mark::BYTES as u64 } else { 1 };
        let (from, to) = (chunk.offset.max(end), chunk.end() - chunk.end() % unit);
        if from >= to {
            return true;
        }
        if requested > end || self.is_full(part) {
            return false;
        }
        let new = &chunk.bytes[(from - chunk.offset) as usize..(to - chunk.offset) as usize];
        let unsaved = &mut self.parts[part.number()].unsaved;
        match unsaved.last_mut().filter(|_| from == end) {
            Some((_, bytes)) => bytes.extend_from_slice(new),
            None => unsaved.push((from, new.to_vec())),
        }
        true
    }

    /// Reads from an offset as written, up to the end of a piece.
    pub(super) async fn read(
        &self,
        store: &ArtifactStore,
        part: Part,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Chunk, TaskError> {
        let found = self.pieces(part).into_iter().find(|piece| piece.range().end > offset);
        let (start, bytes) = match found {
            Some(Piece::Stored(segment)) => (segment.offset, segment.read(store).await?),
            Some(Piece::Memory(start, bytes)) => (start, bytes.into_owned()),
            None => (offset, Vec::new()),
        };
        let mut bytes = Bytes::from(bytes).slice(offset.saturating_sub(start) as usize..);
        bytes.truncate(bytes_max.max(1));
        Ok(Chunk { offset: offset.max(start), bytes })
    }

    /// Writes the unsaved bytes to the store, and returns the copy that has them as segments. They are not pinned yet.
    pub(super) async fn stored(&self, store: &ArtifactStore) -> Result<Self, TaskError> {
        let mut next = self.clone();
        for PartCopy { segments, is_cut, unsaved } in &mut next.parts {
            for (mut offset, mut bytes) in std::mem::take(unsaved) {
                if let Some(last) = segments.pop_if(|last| last.end() == offset && last.length < SEGMENT_BYTES) {
                    (offset, bytes) = (last.offset, [last.read(store).await?, bytes].concat());
                }
                segments.push(Segment::write(store, offset, bytes).await?);
                if segments.len() > 2 * END_SEGMENTS {
                    segments.remove(END_SEGMENTS);
                    *is_cut = true;
                }
            }
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::contract::LogStream;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};

    const STDOUT: Part = Part::Stream(LogStream::Stdout);

    fn chunk(offset: u64, text: &str) -> Chunk {
        Chunk { offset, bytes: text.to_owned().into() }
    }

    async fn text(copy: &LogCopy, store: &ArtifactStore) -> String {
        let mut all = Vec::new();
        while (all.len() as u64) < copy.size(STDOUT) {
            let offset = copy.as_written(STDOUT, all.len() as u64);
            all.extend(copy.read(store, STDOUT, offset, 5).await.unwrap().bytes);
        }
        String::from_utf8(all).unwrap()
    }

    #[tokio::test]
    async fn a_copy_has_each_byte_once_and_keeps_both_ends_of_a_long_log() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().join("store"), &dir.path().join("key"), 0).unwrap();
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let mut copy = LogCopy::new(RunKey { task: TaskId([1; 16]), fence }, 1);
        assert!(!copy.append(STDOUT, 4, &chunk(4, "two ")), "a reader of the last lines leaves no hole");
        assert!(copy.append(STDOUT, 0, &chunk(0, "one ")));
        copy = copy.stored(&store).await.unwrap();
        assert_ne!(copy.digests(), [ContentDigest::of(b"one ")]);
        assert!(copy.append(STDOUT, 0, &chunk(0, "one two ")));
        assert_eq!(text(&copy, &store).await, "one two ");
        copy = copy.stored(&store).await.unwrap();
        assert_eq!((copy.digests().len(), text(&copy, &store).await.as_str()), (1, "one two "));

        // Each response follows a gap at the provider, and so begins a segment.
        for number in 1..=64 {
            assert!(copy.append(STDOUT, copy.end(STDOUT), &chunk(number * 1000, &format!("{number} "))));
            copy = copy.stored(&store).await.unwrap();
        }
        let kept = text(&copy, &store).await;
        assert!(kept.starts_with("one two 1 2 ") && kept.ends_with("63 64 "), "{kept}");
        assert!(kept.contains(&format!("31 {}33 ", gap_marker(1997))), "{kept}");

        assert!(copy.append(Part::Index, 0, &chunk(0, &"m".repeat(Mark::BYTES + 5))));
        assert_eq!(copy.end(Part::Index), Mark::BYTES as u64);
    }
}
