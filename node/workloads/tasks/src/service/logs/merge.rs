//! Interleaves a run's two streams by their time index.
//!
//! Bytes are always read before the marks that apply to them, and a mark is written before its bytes. So bytes beyond
//! the last mark belong to it. Without an index, standard output comes first and no time is known.

use super::{Chunk, RunLog};
use crate::service::TaskError;
use adapter_contract::contract::LogStream;
use adapter_files::log::{Mark, Part, STREAMS};
use bytes::Bytes;
use std::collections::VecDeque;

/// Bytes that are read at once. Each read opens a stored log and decrypts ahead, so small ones are slow.
const READ_BYTES: usize = 2 << 20;
/// The most bytes of one entry, and the most entries of one call.
const ENTRY_BYTES: u64 = 64 << 10;
const ENTRIES_MAX: usize = 4096;
/// The most reads of a provider's index in one call, so that an endless one cannot hold the reader.
const INDEX_READS_MAX: u32 = 256;
/// A search of the index ends within about this many marks of its target, or after this many reads.
const SEEK_MARKS: u64 = 4096;
const SEEK_READS_MAX: u32 = 64;

/// Bytes that were written to one stream at one time.
#[derive(Debug)]
pub(crate) struct Entry {
    pub stream: LogStream,
    /// Unix time in ms, if it is known.
    pub at_ms: Option<u64>,
    pub offset: u64,
    pub bytes: Bytes,
    /// The position in both streams after this entry.
    pub next: [u64; 2],
}

/// A reader's position in the logs of one run.
#[derive(Debug)]
pub(crate) struct Merger {
    /// Of each stream: the next offset, and the bytes from there that were read ahead.
    chunks: [Chunk; 2],
    /// Of each stream: the offset at which reading stops.
    until: [u64; 2],
    /// The marks after the current one.
    marks: VecDeque<Mark>,
    index_offset: u64,
    /// The time of the current mark; 0 if it is unknown.
    at_ms: u64,
}

impl Merger {
    /// Reads each stream from its offset in `from` to that in `until`.
    pub fn new(from: [u64; 2], until: [u64; 2]) -> Self {
        let chunks = from.map(|offset| Chunk { offset, bytes: Bytes::new() });
        Self { chunks, until, marks: VecDeque::new(), index_offset: 0, at_ms: 0 }
    }

    pub fn offsets(&self) -> [u64; 2] {
        self.chunks.each_ref().map(|chunk| chunk.offset)
    }

    /// Whether everything up to `until` has been returned.
    pub fn is_done(&self) -> bool {
        self.chunks.iter().zip(self.until).all(|(chunk, until)| chunk.bytes.is_empty() && chunk.offset >= until)
    }

    /// Returns the next entries. There are none at the end of a complete log, or if an active run has written no more.
    /// After an error the call can be repeated.
    pub async fn next(&mut self, log: &RunLog<'_>) -> Result<Vec<Entry>, TaskError> {
        let (stdout, stderr) = tokio::try_join!(self.read(log, STREAMS[0]), self.read(log, STREAMS[1]))?;
        self.chunks = [stdout, stderr];
        let is_drained = self.chunks.each_ref().map(|chunk| chunk.bytes.is_empty());
        let (mut entries, mut index_reads) = (Vec::new(), 0);
        while entries.len() < ENTRIES_MAX && self.chunks.iter().any(|chunk| !chunk.bytes.is_empty()) {
            if self.marks.is_empty() {
                // The entries so far would be lost if the read failed.
                if !entries.is_empty() || (index_reads == INDEX_READS_MAX && !log.is_complete()) {
                    break;
                }
                index_reads += 1;
                self.read_marks(log).await?;
            }
            let ends = self.marks.front().map_or([u64::MAX; 2], |mark| mark.offsets);
            for (number, end) in ends.into_iter().enumerate() {
                self.emit(number, end, &mut entries);
                let is_short = self.chunks[number].offset < end.min(self.until[number]);
                // A stream of an active run may have grown to the mark since it was read.
                let is_at_end = is_drained[number] && (log.is_complete() || self.marks.is_empty());
                if is_short && !is_at_end {
                    return Ok(entries);
                }
            }
            let Some(mark) = self.marks.pop_front() else { break };
            self.at_ms = mark.at_ms;
        }
        Ok(entries)
    }

    /// Returns the bytes that were read ahead, or else the next ones.
    async fn read(&self, log: &RunLog<'_>, stream: LogStream) -> Result<Chunk, TaskError> {
        let (ahead, until) = (&self.chunks[stream as usize], self.until[stream as usize]);
        if !ahead.bytes.is_empty() || ahead.offset >= until {
            return Ok(ahead.clone());
        }
        let mut chunk = log.read(Part::Stream(stream), ahead.offset, READ_BYTES).await?;
        // If a fast writer has moved the gap beyond `until`, its marker and the newer bytes are all that there is.
        if chunk.offset == ahead.offset {
            chunk.bytes.truncate((until - chunk.offset).min(READ_BYTES as u64) as usize);
        }
        Ok(chunk)
    }

    async fn read_marks(&mut self, log: &RunLog<'_>) -> Result<(), TaskError> {
        let mut chunk = log.read(Part::Index, self.index_offset, READ_BYTES / 8).await?;

        // A reader of a long log's last lines must not read all of its index.
        let last = (0_u64..).zip(Mark::decode(&chunk.bytes)).last();
        if let Some((number, _)) = last.filter(|(number, mark)| *number >= SEEK_MARKS && self.has_passed(*mark)) {
            let offset = self.seek(log, chunk.offset.saturating_add(number * Mark::BYTES as u64)).await?;
            chunk = log.read(Part::Index, offset, READ_BYTES / 8).await?;
        }

        if chunk.offset > self.index_offset {
            self.at_ms = 0;
        }
        self.marks.extend(Mark::decode(&chunk.bytes));
        self.index_offset = chunk.offset.saturating_add((self.marks.len() * Mark::BYTES) as u64);
        Ok(())
    }

    /// Whether nothing that is still to be returned was written before `mark`.
    fn has_passed(&self, mark: Mark) -> bool {
        (0..STREAMS.len()).all(|number| self.chunks[number].offset >= mark.offsets[number].min(self.until[number]))
    }

    /// Exponential search of the index for one of the last marks that have been passed. That at offset `passed` has.
    async fn seek(&self, log: &RunLog<'_>, mut passed: u64) -> Result<u64, TaskError> {
        let mut step = SEEK_MARKS;
        let mut is_growing = true;
        for _ in 0..SEEK_READS_MAX {
            let offset = passed.saturating_add(step.saturating_mul(Mark::BYTES as u64));
            let chunk = log.read(Part::Index, offset, Mark::BYTES).await?;
            let mark = Mark::decode(&chunk.bytes).next();
            if mark.is_some_and(|mark| self.has_passed(mark)) {
                passed = chunk.offset;
            } else {
                is_growing = false;
            }

            step = if is_growing { step.saturating_mul(2) } else { step / 2 };
            if step < SEEK_MARKS {
                break;
            }
        }
        Ok(passed)
    }

    /// Moves the bytes of a stream that lie before `end` into entries.
    fn emit(&mut self, number: usize, end: u64, entries: &mut Vec<Entry>) {
        loop {
            let chunk = &mut self.chunks[number];
            let count = end.saturating_sub(chunk.offset).min(chunk.bytes.len() as u64).min(ENTRY_BYTES);
            if count == 0 {
                return;
            }
            let (offset, bytes) = (chunk.offset, chunk.bytes.split_to(count as usize));
            chunk.offset += count;
            let at_ms = Some(self.at_ms).filter(|at_ms| *at_ms > 0);
            entries.push(Entry { stream: STREAMS[number], at_ms, offset, bytes, next: self.offsets() });
        }
    }
}
