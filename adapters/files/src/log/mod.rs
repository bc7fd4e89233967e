//! The logs of a run: two streams with masked secrets, and an index of their times.

mod escapes;
mod file;
pub mod gang;
mod gaps;
mod index;
mod limit;
mod mask;
#[cfg(test)]
mod tests;

pub use file::{gap_marker, length, read, read_kept, sync};
pub use gaps::{GAPS, Gaps, Located};
pub use index::{INDEX, Mark, Part, STREAMS, index_bytes_max, is_stream, name};
pub use limit::LogLimit;

use adapter_contract::contract::{LogChunk, LogStream};
use file::LogFile;
use mask::Masker;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Writes to one stream within this time share a mark, in ms.
const MARK_INTERVAL_MS: u64 = 10;

/// Writes the files `stdout`, `stderr` and [`INDEX`] in a folder.
///
/// Writing never fails: what the disk refuses is dropped, and the run continues.
pub struct LogWriter {
    folder: PathBuf,
    limit: LogLimit,
    /// In the order of [`Part::ALL`].
    logs: [LogFile; 3],
    /// What the run's files take of its storage.
    file_bytes: u64,
    maskers: [Masker; 2],
    /// False after a write error, which may have left part of a mark.
    has_index: bool,
    /// The stream and the time of the last mark.
    marked: Option<(LogStream, u64)>,
}

impl LogWriter {
    /// Opens the logs in `folder`, to append to them. The values in `secrets` are replaced with `***`, also in their
    /// usual escaped forms.
    pub fn open<S: AsRef<[u8]>>(
        folder: &Path,
        limit: LogLimit,
        secrets: impl IntoIterator<Item = S>,
    ) -> io::Result<Self> {
        let masker = Masker::new(secrets);
        Ok(Self {
            folder: folder.to_owned(),
            limit,
            logs: limit.open_all(folder)?,
            file_bytes: 0,
            maskers: [masker.clone(), masker],
            has_index: true,
            marked: None,
        })
    }

    /// Takes what the run's files use of its storage, and makes room for them.
    pub fn set_file_bytes(&mut self, bytes: u64) {
        self.file_bytes = bytes;
        self.trim();
    }

    /// Whether the logs hold more than they keep in any case, so that the size of the run's files matters.
    pub fn can_shrink(&self) -> bool {
        self.logs.iter().any(LogFile::can_shrink)
    }

    /// Whether a stream has lost its middle.
    pub fn is_cut(&self) -> bool {
        self.logs[..STREAMS.len()].iter().any(|log| log.stored_bytes() < log.length())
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
        let [stdout, stderr, index] = self.logs.each_ref().map(LogFile::length);
        [stdout, stderr, if self.has_index { index } else { 0 }]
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
            let [stdout, stderr, index] = &mut self.logs;
            let mark = Mark { at_ms: now_ms, offsets: [stdout.length(), stderr.length()] };
            self.has_index = self.has_index && index.append(&mark.encode()).is_ok();
        }
        let _ = self.logs[stream as usize].append(bytes);

        if self.logs.each_mut().map(LogFile::take_new_segment).contains(&true) {
            self.trim();
        }
    }

    /// What cannot be deleted now is tried again at the next segment.
    fn trim(&mut self) {
        let _ = self.limit.trim(&self.folder, &mut self.logs, self.file_bytes);
    }
}

/// Adds a piece of another machine's log to the copy in `folder`. Bytes that the copy has are skipped. A piece beyond its
/// end replaces its tail, and is refused until its beginning is complete.
pub fn copy(folder: &Path, limit: LogLimit, part: Part, offset: u64, bytes: &[u8]) -> io::Result<()> {
    // A sender that has reconnected may resend bytes that its old connection is still delivering.
    let lock = File::options().create(true).append(true).open(folder.join(part.name()))?;
    lock.lock()?;

    let mut log = limit.open(folder, part)?;
    log.copy(offset, bytes)?;
    if log.take_new_segment() {
        limit.trim(folder, &mut limit.open_all(folder)?, 0)?;
    }
    Ok(())
}

/// Returns what the logs in `folder` take on the disk.
pub fn stored_bytes(folder: &Path) -> io::Result<u64> {
    Part::ALL.into_iter().map(|part| file::stored_bytes(&folder.join(part.name()))).sum()
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Reads the index in `folder` for [`Adapter::log_index`](adapter_contract::contract::Adapter::log_index).
pub fn read_index(folder: &Path, offset: u64, bytes_max: usize, ended: bool) -> io::Result<LogChunk> {
    let (offset, bytes) = read_kept(&folder.join(INDEX), offset, bytes_max)?;
    Ok(LogChunk { offset, end: ended && bytes.is_empty(), bytes })
}
