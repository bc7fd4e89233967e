//! The holder's copy of the logs of one run: segments in the artifact store, followed by bytes that are only in memory.
//!
//! The segments between the first and the last [`END_SEGMENTS`] are merged into larger ones, so that the copy's row stays
//! small. They are dropped only if the copy exceeds the task's storage.

use super::Chunk;
use crate::service::TaskError;
use adapter_contract::contract::RunKey;
use adapter_files::log::{Mark, Part, gap_marker};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use node_artifacts::ArtifactStore;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;

/// The last segment is rewritten with new bytes until it has this size. No more than this is added in memory.
const SEGMENT_BYTES: u64 = 512 << 10;
/// A long log always keeps this many segments of its beginning, and as many of its end.
const END_SEGMENTS: usize = 32;
/// This many adjacent segments are merged if their lengths are in the same one of [`MERGED_LENGTHS`].
const MERGED_SEGMENTS: usize = 16;
const MERGED_LENGTHS: [Range<u64>; 2] = [0..4 << 20, 4 << 20..64 << 20];
/// Enough for 500 GiB. A provider could otherwise grow the row with ranges that cannot be merged.
const SEGMENTS_MAX: usize = 4096;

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
    fn range(&self) -> Range<u64> {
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

    async fn write(
        store: &ArtifactStore,
        range: Range<u64>,
        content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<Self, TaskError> {
        let salt = futures::stream::iter([Ok(Bytes::from(rand::random::<[u8; 16]>().to_vec()))]);
        let digest = store.put(content.chain(salt), None, u64::MAX).await?.digest;
        Ok(Self { offset: range.start, length: range.end - range.start, digest })
    }

    /// Reads at most `bytes_max` bytes from the position `within` it.
    async fn read(self, store: &ArtifactStore, within: u64, bytes_max: u64) -> Result<Vec<u8>, TaskError> {
        let gone = || TaskError::Unnamed("the log is no longer kept".to_owned());
        let mut content = store.open_content(&self.digest).await?.ok_or_else(gone)?;
        content.skip_to(within);

        let count = (self.length - within).min(bytes_max) as usize;
        let mut bytes = Vec::new();
        while bytes.len() < count {
            bytes.extend_from_slice(&content.read().await?.ok_or_else(gone)?);
        }
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Writes adjacent segments as one.
    async fn merge(store: &ArtifactStore, segments: &[Self]) -> Result<Self, TaskError> {
        const READ_BYTES: u64 = 2 << 20;

        let mut reads = Vec::new();
        for segment in segments {
            reads.extend((0..segment.length).step_by(READ_BYTES as usize).map(|within| (*segment, within)));
        }
        let content = futures::stream::iter(reads).then(move |(segment, within)| async move {
            let read = segment.read(store, within, READ_BYTES).await;
            read.map(Bytes::from).map_err(|error| io::Error::other(error.to_string()))
        });
        Self::write(store, segments[0].offset..segments[segments.len() - 1].end(), content.boxed()).await
    }
}

impl PartCopy {
    /// The positions of the first segments that are due to be merged.
    fn mergeable(&self) -> Option<Range<usize>> {
        let middle = self.segments.get(END_SEGMENTS..self.segments.len().saturating_sub(END_SEGMENTS))?;
        let first = middle.windows(MERGED_SEGMENTS).position(|group| {
            let are_all_in = |lengths: &Range<u64>| group.iter().all(|segment| lengths.contains(&segment.length));
            MERGED_LENGTHS.iter().any(are_all_in) && group.windows(2).all(|pair| pair[0].end() == pair[1].offset)
        })?;
        Some(END_SEGMENTS + first..END_SEGMENTS + first + MERGED_SEGMENTS)
    }

    /// Drops segments of the middle until the rest fits in `bytes_max`.
    fn cut(&mut self, bytes_max: u64) {
        let mut bytes: u64 = self.segments.iter().map(|segment| segment.length).sum();
        while self.segments.len() > 2 * END_SEGMENTS && (bytes > bytes_max || self.segments.len() > SEGMENTS_MAX) {
            bytes -= self.segments.remove(END_SEGMENTS).length;
            self.is_cut = true;
        }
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
        let Some(piece) = found else { return Ok(Chunk { offset, bytes: Bytes::new() }) };

        let start = piece.range().start;
        let within = offset.saturating_sub(start);
        let bytes_max = bytes_max.max(1);
        let bytes = match piece {
            Piece::Stored(segment) => segment.read(store, within, bytes_max as u64).await?,
            Piece::Memory(_, bytes) => {
                let rest = &bytes[within as usize..];
                rest[..rest.len().min(bytes_max)].to_vec()
            }
        };
        Ok(Chunk { offset: offset.max(start), bytes: bytes.into() })
    }

    /// Writes the unsaved bytes to the store, and returns the copy that has them as segments. They are not pinned yet.
    /// A log that exceeds `bytes_max` loses its middle.
    pub(super) async fn stored(&self, store: &ArtifactStore, bytes_max: u64) -> Result<Self, TaskError> {
        let mut next = self.clone();
        for part in &mut next.parts {
            for (mut offset, mut bytes) in std::mem::take(&mut part.unsaved) {
                if let Some(last) = part.segments.pop_if(|last| last.end() == offset && last.length < SEGMENT_BYTES) {
                    (offset, bytes) = (last.offset, [last.read(store, 0, last.length).await?, bytes].concat());
                }
                let range = offset..offset + bytes.len() as u64;
                let content = futures::stream::iter([Ok(Bytes::from(bytes))]).boxed();
                part.segments.push(Segment::write(store, range, content).await?);
            }

            part.cut(bytes_max);
            while let Some(group) = part.mergeable() {
                let merged = Segment::merge(store, &part.segments[group.clone()]).await?;
                part.segments.splice(group, [merged]);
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
        copy = copy.stored(&store, 0).await.unwrap();
        assert_ne!(copy.digests(), [ContentDigest::of(b"one ")]);
        assert!(copy.append(STDOUT, 0, &chunk(0, "one two ")));
        assert_eq!(text(&copy, &store).await, "one two ");
        copy = copy.stored(&store, 0).await.unwrap();
        assert_eq!((copy.digests().len(), text(&copy, &store).await.as_str()), (1, "one two "));

        // Each response follows a gap at the provider, and so begins a segment.
        for number in 1..=64 {
            assert!(copy.append(STDOUT, copy.end(STDOUT), &chunk(number * 1000, &format!("{number} "))));
            copy = copy.stored(&store, 0).await.unwrap();
        }
        let kept = text(&copy, &store).await;
        assert!(kept.starts_with("one two 1 2 ") && kept.ends_with("63 64 "), "{kept}");
        assert!(kept.contains(&format!("31 {}33 ", gap_marker(1997))), "{kept}");

        assert!(copy.append(Part::Index, 0, &chunk(0, &"m".repeat(Mark::BYTES + 5))));
        assert_eq!(copy.end(Part::Index), Mark::BYTES as u64);
    }

    #[tokio::test]
    async fn a_copy_that_fits_the_storage_is_whole_in_few_segments() {
        let dir = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(dir.path().join("store"), &dir.path().join("key"), 0).unwrap();
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let mut copy = LogCopy::new(RunKey { task: TaskId([1; 16]), fence }, 1);

        for number in 0..82 {
            let offset = copy.end(STDOUT);
            assert!(copy.append(STDOUT, offset, &Chunk { offset, bytes: vec![number; SEGMENT_BYTES as usize].into() }));
            copy = copy.stored(&store, 1 << 30).await.unwrap();
        }
        assert_eq!((copy.size(STDOUT), copy.digests().len()), (82 * SEGMENT_BYTES, 82 - MERGED_SEGMENTS + 1));

        for number in 0..82 {
            let last = (u64::from(number) + 1) * SEGMENT_BYTES - 1;
            assert_eq!(copy.read(&store, STDOUT, last, 1).await.unwrap().bytes[..], [number]);
        }
    }
}
