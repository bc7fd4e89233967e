//! Decides how much of a run's logs is kept: everything, while the task's storage has room for it.
//!
//! The run's files come first. If they and the logs together exceed the storage, the logs lose their middle, down to a
//! beginning and an end that are always kept. So a log never causes a write of the run to fail.

use super::file::LogFile;
use super::index::Part;
use std::io;
use std::path::Path;

/// The storage of a task that asks for less.
const STORAGE_BYTES_MIN: u64 = 16 << 20;
/// Each stream always keeps a sixteenth of the storage, up to this.
const KEPT_BYTES_MAX: u64 = 64 << 20;
/// The index gives way before a stream does, unless the stream is this many times larger.
const INDEX_WEIGHT: u64 = 8;

/// The limit on the logs of one rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimit {
    /// What each stream keeps in any case: half of it of its beginning, and up to half of its end.
    pub kept_bytes: u64,
    /// What the logs and the run's files may take together. It is 0 under a cap, when only `kept_bytes` are kept.
    pub storage_bytes: u64,
    /// What must stay free on the disk.
    pub free_bytes_min: u64,
}

impl LogLimit {
    /// The limit for a task with this storage. `cap_bytes` is the operator's `log_bytes_max`, or 0 if there is none.
    pub fn new(cap_bytes: u64, storage_bytes: u64) -> Self {
        if cap_bytes > 0 {
            return Self { kept_bytes: cap_bytes, storage_bytes: 0, free_bytes_min: 0 };
        }

        let storage_bytes = storage_bytes.max(STORAGE_BYTES_MIN);
        Self { kept_bytes: (storage_bytes / 16).min(KEPT_BYTES_MAX), storage_bytes, free_bytes_min: 0 }
    }

    /// Whether the limit is an operator's cap.
    pub fn is_cap(self) -> bool {
        self.storage_bytes == 0
    }

    /// The most that a backend keeps of one stream. It may exceed the storage by the segment that is being written.
    pub fn stream_bytes_max(self) -> u64 {
        self.kept_bytes.saturating_add(self.storage_bytes).saturating_add(self.storage_bytes / 16)
    }

    pub(super) fn open(self, folder: &Path, part: Part) -> io::Result<LogFile> {
        LogFile::open(&folder.join(part.name()), part.bytes_max(self.kept_bytes))
    }

    pub(super) fn open_all(self, folder: &Path) -> io::Result<[LogFile; 3]> {
        let [stdout, stderr, index] = Part::ALL.map(|part| self.open(folder, part));
        Ok([stdout?, stderr?, index?])
    }

    /// Deletes the middle of the largest of `logs` until they fit beside `file_bytes` of the run's files.
    pub(super) fn trim(self, folder: &Path, logs: &mut [LogFile; 3], file_bytes: u64) -> io::Result<()> {
        if !logs.iter().any(LogFile::can_shrink) {
            return Ok(());
        }

        // A pool may offer more storage than its disk has. Half stays free, because the logs are copied when the run ends.
        let stored_bytes = |logs: &[LogFile; 3]| logs.iter().map(LogFile::stored_bytes).sum::<u64>();
        let free_bytes =
            rustix::fs::statvfs(folder).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let disk_bytes = free_bytes.saturating_add(stored_bytes(logs)).saturating_sub(self.free_bytes_min) / 2;
        let room_bytes = self.storage_bytes.saturating_sub(file_bytes).min(disk_bytes);

        while stored_bytes(logs) > room_bytes {
            let shrinkable = logs.iter_mut().zip([1, 1, INDEX_WEIGHT]).filter(|(log, _)| log.can_shrink());
            let largest = shrinkable.max_by_key(|(log, weight)| log.stored_bytes().saturating_mul(*weight));
            let Some((log, _)) = largest else { break };
            log.shrink()?;
        }
        Ok(())
    }
}
