//! Reads any range of an artifact that is stored in chunks. A folder's tar stream is generated from its manifest.

use super::Layout;
use crate::objects::{Hold, Loan, Objects, THREADS};
use adapter_contract::sync::lock;
use adapter_files::buffers;
use adapter_files::store::{Chunk, Content, FolderManifest, for_each};
use bytes::Bytes;
use node_storage::encrypted::content::{Access, Ranges, Source};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};

/// The chunks that a reader keeps, besides those that it has read ahead.
const CACHED_MAX: usize = 3;

/// A stretch of the content. Zeros fill it up to the next one.
pub(super) struct Segment {
    start: u64,
    part: Part,
}

enum Part {
    /// The tar header of the entry at this position of the manifest.
    Header { position: u32 },
    /// Bytes of the chunk in this row of the table.
    Data { row: u32, offset: u32, length: u32 },
}

impl Segment {
    fn data(start: u64, row: usize, offset: u32, length: u64) -> Self {
        Self { start, part: Part::Data { row: row as u32, offset, length: length as u32 } }
    }
}

impl Layout {
    fn body_segments(&self) -> Vec<Segment> {
        let mut segments = Vec::with_capacity(self.table.rows.len());
        let mut start = 0;
        for (row, (chunk, _)) in self.table.rows.iter().enumerate() {
            segments.push(Segment::data(start, row, 0, chunk.size_bytes));
            start += chunk.size_bytes;
        }
        segments
    }

    fn archive_segments(&self, manifest: &FolderManifest) -> Vec<Segment> {
        let rows: HashMap<&Chunk, usize> = self.table.rows.iter().map(|(chunk, _)| chunk).zip(0..).collect();
        let mut segments = Vec::new();
        let mut start = 0;

        for (position, entry) in manifest.positioned_entries() {
            segments.push(Segment { start, part: Part::Header { position: position as u32 } });
            let mut at = start + entry.header_bytes();
            if let Content::Packed { pack, offset, file } = &entry.content {
                segments.push(Segment::data(at, rows[pack], *offset, file.size_bytes));
            } else {
                for chunk in entry.content.chunks() {
                    segments.push(Segment::data(at, rows[chunk], 0, chunk.size_bytes));
                    at += chunk.size_bytes;
                }
            }
            start += entry.archive_bytes();
        }
        segments
    }
}

/// An open artifact. It stays readable if the artifact is deleted.
pub(crate) struct View {
    pub layout: Arc<Layout>,
    objects: Arc<Objects>,
    _hold: Arc<Hold>,
    /// Whether it reads a folder's chunks end to end instead of its tar stream.
    is_body: bool,
    /// By row, the latest used first.
    cache: Mutex<VecDeque<(usize, Bytes)>>,
    /// The number of chunks that were last read ahead, and the loan that covers them.
    ahead: Mutex<(usize, Option<Loan>)>,
}

impl View {
    pub fn new(objects: &Arc<Objects>, layout: Arc<Layout>, hold: Arc<Hold>) -> Self {
        Self {
            layout,
            objects: Arc::clone(objects),
            _hold: hold,
            is_body: false,
            cache: Mutex::default(),
            ahead: Mutex::default(),
        }
    }

    pub fn into_content(self) -> Source {
        Source::of_ranges(self.layout.table.size_bytes, Box::new(self))
    }

    /// The chunks end to end, as a folder travels between regions.
    pub fn into_body(self) -> Source {
        let size_bytes = self.layout.table.rows.iter().map(|(chunk, _)| chunk.size_bytes).sum();
        Source::of_ranges(size_bytes, Box::new(Self { is_body: true, ..self }))
    }

    fn segments(&self) -> &[Segment] {
        let layout = &self.layout;
        match &layout.manifest {
            Some(manifest) if !self.is_body => layout.archive.get_or_init(|| layout.archive_segments(manifest)),
            _ => layout.body.get_or_init(|| layout.body_segments()),
        }
    }

    /// `is_exact` tells that the reader wants this part, and nothing else.
    fn bytes_of(&self, part: &Part, access: Access, is_exact: bool) -> io::Result<Bytes> {
        match *part {
            Part::Header { position } => {
                let entry = self.layout.manifest.as_ref().and_then(|manifest| manifest.entry_at(position as usize));
                Ok(entry.expect("the segment was made from this entry").tar_header().into())
            }
            Part::Data { row, offset, length } => {
                let is_whole = is_exact && self.layout.manifest.is_none();
                Ok(self.chunk(row as usize, access, is_whole)?.slice(offset as usize..(offset + length) as usize))
            }
        }
    }

    fn chunk(&self, row: usize, access: Access, is_whole: bool) -> io::Result<Bytes> {
        // Another region requests each chunk once, and several at a time.
        if access == Access::Random && (self.is_body || is_whole) {
            let (chunk, id) = &self.layout.table.rows[row];
            return self.objects.read(*id, chunk).map(buffers::share);
        }

        let mut cache = lock(&self.cache);
        let position = cache.iter().position(|(cached, _)| *cached == row);
        if let Some((_, bytes)) = position.and_then(|position| cache.remove(position)) {
            cache.push_front((row, bytes.clone()));
            return Ok(bytes);
        }

        // A request to the engine takes long, so a reader that has just had the previous chunk gets several at once.
        let is_advancing = access == Access::Sequential && cache.iter().any(|(cached, _)| cached + 1 == row);
        let window = if self.objects.engine.get().is_some() { self.window(is_advancing) } else { 1 };
        let count = if is_advancing { window } else { 1 };
        let rows: Vec<usize> = (row..self.layout.table.rows.len()).take(count).collect();

        let loaded = Mutex::new(Vec::new());
        for_each(&rows, count, &|row| {
            let (chunk, id) = &self.layout.table.rows[*row];
            let bytes = buffers::share(self.objects.read(*id, chunk)?);
            lock(&loaded).push((*row, bytes));
            Ok(())
        })?;

        let mut loaded = std::mem::take(&mut *lock(&loaded));
        loaded.sort_by_key(|(row, _)| *row);
        let bytes = loaded[0].1.clone();
        loaded.into_iter().rev().for_each(|chunk| cache.push_front(chunk));
        cache.truncate(if access == Access::Sequential { CACHED_MAX + window } else { CACHED_MAX });
        Ok(bytes)
    }

    /// How many chunks to keep ahead of the reader. The number doubles as it advances, so a short read wastes little.
    fn window(&self, is_advancing: bool) -> usize {
        let (count, loan) = &mut *lock(&self.ahead);
        if is_advancing {
            *loan = None;
            let extra = loan.insert(self.objects.window.borrow(1)).extra;
            *count = (*count * 2).clamp(THREADS, THREADS + extra);
        }
        THREADS.max(*count)
    }
}

impl Ranges for View {
    fn read(&self, at: u64, length: u64, access: Access) -> io::Result<Bytes> {
        let segments = self.segments();
        let first = segments.partition_point(|segment| segment.start <= at).saturating_sub(1);
        let end = at + length;

        let mut joined = None;
        for segment in segments[first..].iter().take_while(|segment| segment.start < end) {
            let is_exact = segment.start == at
                && matches!(segment.part, Part::Data { length: all, .. } if u64::from(all) == length);
            let bytes = self.bytes_of(&segment.part, access, is_exact)?;
            let within = |offset: u64| offset.saturating_sub(segment.start).min(bytes.len() as u64) as usize;
            let wanted = bytes.slice(within(at)..within(end));
            if wanted.len() as u64 == length {
                return Ok(wanted);
            }

            let joined = joined.get_or_insert_with(|| buffers::zeroed(length as usize));
            joined[segment.start.saturating_sub(at) as usize..][..wanted.len()].copy_from_slice(&wanted);
        }
        Ok(buffers::share(joined.unwrap_or_else(|| buffers::zeroed(length as usize))))
    }
}
