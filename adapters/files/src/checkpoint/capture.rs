//! Fixes the contents of a folder during a pause of the run, so that they can be packed while the run continues.
//!
//! Databases and small files that changed recently are copied. Larger ones are only opened, which protects them from
//! being replaced or deleted. The pause therefore does not grow with the checkpoint. If the program writes into a file
//! that was not copied, the draft is discarded, and the next pause lasts until the folder is packed.

use super::tree::{Entry, Listing};
use super::{Attempt, Checkpoints};
use crate::delivery::holes::data_ranges;
use crate::space::Ledger;
use std::cmp::Reverse;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Each captured file holds a descriptor.
const FILES_MAX: usize = 256;
/// The most that is copied of files other than databases.
const COPIED_BYTES_MAX: u64 = 64 << 20;
/// The name of a copy until it is open.
const COPY: &str = "checkpoint.copy";
/// Exists if the last short pause was in vain.
const OVERWRITTEN: &str = "checkpoint.overwritten";

/// A file as it was during the pause.
pub(super) struct Captured {
    file: File,
    is_copy: bool,
}

impl Captured {
    pub fn open(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(file)
    }

    fn is_intact(&self, entry: &Entry) -> bool {
        // Unlinking a file changes its ctime, so compare the modification time.
        let listed = (entry.size, entry.mtime as i64, i64::from(entry.nanos));
        self.is_copy || self.file.metadata().is_ok_and(|now| (now.len(), now.mtime(), now.mtime_nsec()) == listed)
    }
}

/// Whether an entry is useless if it changes while it is read.
fn must_rest(entry: &Entry) -> bool {
    !entry.is_folder() && (entry.is_database || !entry.is_log)
}

impl Listing {
    pub fn has_active_database(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_database && !entry.is_idle())
    }

    /// The run must be paused. Copies go to unnamed files in `store`.
    pub fn capture(&mut self, store: &Path) -> io::Result<()> {
        let files = self.entries.iter().filter(|entry| entry.kind.is_file() && must_rest(entry));
        let mut recent: Vec<&Entry> = files.filter(|entry| !entry.is_idle()).collect();
        recent.sort_by_key(|entry| (!entry.is_database, Reverse(entry.changed)));

        let mut captured = Vec::new();
        let mut bytes_left = COPIED_BYTES_MAX;
        for entry in recent.into_iter().take(FILES_MAX) {
            let is_copy = entry.is_database || entry.size <= bytes_left;
            if is_copy && !entry.is_database {
                bytes_left -= entry.size;
            }

            let original = self.open(&entry.path)?;
            let file = if is_copy { copy(&original, entry, store)? } else { original };
            captured.push((entry.path.clone(), Captured { file, is_copy }));
        }
        self.captured.extend(captured);
        Ok(())
    }

    /// An entry that may have changed while it was packed. `after` was listed since.
    pub fn overwritten(&self, after: &Self) -> Option<&Entry> {
        self.entries.iter().filter(|entry| must_rest(entry)).find(|entry| match self.captured.get(&entry.path) {
            Some(captured) => !captured.is_intact(entry),
            None => after.find(&entry.path).is_none_or(|now| now.version() != entry.version()),
        })
    }
}

fn copy(mut original: &File, entry: &Entry, store: &Path) -> io::Result<File> {
    let path = store.join(COPY);
    let mut copy = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    std::fs::remove_file(path)?;
    if rustix::fs::ioctl_ficlone(&copy, original).is_ok() {
        return Ok(copy);
    }

    let _claim = Ledger::of(store).reserve(entry.stored_bytes())?;
    for range in data_ranges(original, entry.size) {
        original.seek(SeekFrom::Start(range.start))?;
        copy.seek(SeekFrom::Start(range.start))?;
        io::copy(&mut original.take(range.end - range.start), &mut copy)?;
    }
    copy.set_len(entry.size)?;
    Ok(copy)
}

impl Checkpoints {
    /// Whether the run may continue before the folder is packed. Ranks that never rest stay paused, because they would
    /// otherwise drift apart by several saves.
    pub(super) fn can_resume_early(&self, attempt: Attempt) -> bool {
        match attempt {
            Attempt::Live => true,
            Attempt::Paused => self.rank.is_none() && !self.store.join(OVERWRITTEN).exists(),
            Attempt::Forced => false,
        }
    }

    pub(super) fn note_overwritten(&self, is_overwritten: bool) {
        let marker = self.store.join(OVERWRITTEN);
        let _ = if is_overwritten { std::fs::write(marker, "") } else { std::fs::remove_file(marker) };
    }
}
