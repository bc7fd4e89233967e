//! The logs of a run: two size-limited streams with masked secrets, and an index of their times.

mod escapes;
mod file;
pub mod gang;
mod gaps;
mod index;
mod mask;
#[cfg(test)]
mod tests;

pub use file::{LogFile, gap_marker, length, read, read_kept, sync};
pub use gaps::{GAPS, Gaps, Located};
pub use index::{INDEX, Mark, Part, STREAMS, index_bytes_max, is_stream, name};

use adapter_contract::contract::{LogChunk, LogStream};
use mask::Masker;
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Writes to one stream within this time share a mark, in ms.
const MARK_INTERVAL_MS: u64 = 10;

/// Writes the files `stdout`, `stderr` and [`INDEX`] in a folder.
///
/// Writing never fails: what the disk refuses is dropped, and the run continues.
pub struct LogWriter {
    streams: [LogFile; 2],
    maskers: [Masker; 2],
    /// `None` after a write error, which may have left part of a mark.
    index: Option<LogFile>,
    /// The stream and the time of the last mark.
    marked: Option<(LogStream, u64)>,
}

impl LogWriter {
    /// Opens the logs in `folder`, to append to them. Each stream keeps at most `bytes_max`. The values in `secrets`
    /// are replaced with `***`, also in their usual escaped forms.
    pub fn open<S: AsRef<[u8]>>(
        folder: &Path,
        bytes_max: u64,
        secrets: impl IntoIterator<Item = S>,
    ) -> io::Result<Self> {
        let [stdout, stderr] = STREAMS.map(|stream| LogFile::open(&folder.join(name(stream)), bytes_max));
        let masker = Masker::new(secrets);
        Ok(Self {
            streams: [stdout?, stderr?],
            maskers: [masker.clone(), masker],
            index: Some(LogFile::open(&folder.join(INDEX), index_bytes_max(bytes_max))?),
            marked: None,
        })
    }

    /// Appends to a stream. Bytes that may be the start of a secret wait for the next write, or for [`Self::finish`].
    pub fn write(&mut self, stream: LogStream, bytes: &[u8]) {
        self.write_at(stream, bytes, now_ms());
    }

    /// Writes the bytes that were held back. Call it when the streams have ended.
    pub fn finish(&mut self) {
        for stream in STREAMS {
            let rest = self.maskers[stream as usize].mask(&[], true);
            self.keep(stream, &rest, now_ms());
        }
    }

    /// Returns how many bytes were written to stdout, stderr and the index.
    pub fn lengths(&self) -> [u64; 3] {
        [self.streams[0].length(), self.streams[1].length(), self.index.as_ref().map_or(0, LogFile::length)]
    }

    fn write_at(&mut self, stream: LogStream, bytes: &[u8], now_ms: u64) {
        let masker = &mut self.maskers[stream as usize];
        if masker.is_empty() {
            self.keep(stream, bytes, now_ms);
        } else {
            let masked = masker.mask(bytes, false);
            self.keep(stream, &masked, now_ms);
        }
    }

    fn keep(&mut self, stream: LogStream, bytes: &[u8], now_ms: u64) {
        if bytes.is_empty() {
            return;
        }
        // The mark goes first, so that a reader who sees the bytes finds their mark.
        if self.marked.is_none_or(|(last, at_ms)| last != stream || now_ms.abs_diff(at_ms) >= MARK_INTERVAL_MS) {
            self.marked = Some((stream, now_ms));
            let mark = Mark { at_ms: now_ms, offsets: self.streams.each_ref().map(LogFile::length) };
            self.index.take_if(|index| index.append(&mark.encode()).is_err());
        }
        let _ = self.streams[stream as usize].append(bytes);
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Reads the index in `folder` for [`Adapter::log_index`](adapter_contract::contract::Adapter::log_index).
pub fn read_index(folder: &Path, offset: u64, bytes_max: usize, ended: bool) -> io::Result<LogChunk> {
    let (offset, bytes) = read_kept(&folder.join(INDEX), offset, bytes_max)?;
    Ok(LogChunk { offset, end: ended && bytes.is_empty(), bytes })
}
