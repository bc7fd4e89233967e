//! Finds where the last lines of a run's logs begin.

use super::{Merger, RunLog};
use crate::service::TaskError;
use adapter_contract::contract::LogStream;
use adapter_files::log::{Part, STREAMS};

/// Bytes that are searched for line ends at once.
const BLOCK_BYTES: u64 = 256 << 10;

impl RunLog<'_> {
    /// Returns the lengths of the streams that are `wanted`, and 0 for the other.
    pub async fn lengths(&self, wanted: [bool; 2]) -> Result<[u64; 2], TaskError> {
        let length =
            |stream: LogStream| async move { if wanted[stream as usize] { self.length(stream).await } else { Ok(0) } };
        Ok(tokio::try_join!(length(STREAMS[0]), length(STREAMS[1]))?.into())
    }

    /// Returns the offsets from which the streams, up to `lengths`, together have their last `lines` lines.
    pub async fn tail(&self, lengths: [u64; 2], lines: u64) -> Result<[u64; 2], TaskError> {
        let (starts, mut counts) = self.last_lines(lengths, [lines; 2]).await?;
        if counts[0] + counts[1] <= lines {
            return Ok(starts);
        }
        // Drop the lines that begin first, until few enough are left.
        let mut merger = Merger::new(starts, lengths);
        let mut at_line_start = [true; 2];
        while counts[0] + counts[1] > lines {
            let entries = merger.next(self).await?;
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                let number = entry.stream as usize;
                for piece in entry.bytes.split_inclusive(|byte| *byte == b'\n') {
                    if at_line_start[number] && counts[0] + counts[1] > lines {
                        counts[number] = counts[number].saturating_sub(1);
                    }
                    at_line_start[number] = piece.ends_with(b"\n");
                }
            }
        }
        Ok(self.last_lines(lengths, counts).await?.0)
    }

    async fn last_lines(&self, lengths: [u64; 2], lines: [u64; 2]) -> Result<([u64; 2], [u64; 2]), TaskError> {
        let search = |number: usize| self.search_back(STREAMS[number], lengths[number], lines[number]);
        let (stdout, stderr) = tokio::try_join!(search(0), search(1))?;
        Ok(([stdout.0, stderr.0], [stdout.1, stderr.1]))
    }

    /// Returns the offset of the last `lines` lines of a stream, and their number. The search stops at a gap.
    async fn search_back(&self, stream: LogStream, length: u64, lines: u64) -> Result<(u64, u64), TaskError> {
        if length == 0 || lines == 0 {
            return Ok((length, 0));
        }
        // The last byte ends a line, whatever it is.
        let (mut end, mut found) = (length - 1, 1);
        while end > 0 {
            let from = end.saturating_sub(BLOCK_BYTES);
            let (start, block) = self.read_range(stream, from, end).await?;
            for (at, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
                if found == lines {
                    return Ok((start + at as u64 + 1, found));
                }
                found += 1;
            }
            if start > from {
                return Ok((start.min(end), found));
            }
            end = from;
        }
        Ok((0, found))
    }

    /// Reads the bytes in `from..end` that follow the last gap, and returns their offset too.
    async fn read_range(&self, stream: LogStream, from: u64, end: u64) -> Result<(u64, Vec<u8>), TaskError> {
        let (mut start, mut block, mut next) = (from, Vec::new(), from);
        while next < end {
            let chunk = self.read(Part::Stream(stream), next, (end - next) as usize).await?;
            if chunk.bytes.is_empty() {
                break;
            }
            if chunk.offset > next {
                (start, block) = (chunk.offset, Vec::new());
            }
            block.extend_from_slice(&chunk.bytes);
            next = chunk.end();
        }
        block.truncate(end.saturating_sub(start) as usize);
        Ok((start, block))
    }
}
