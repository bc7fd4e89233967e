//! One state of an entry of the outputs, and how to read it after the program has gone on writing.

use super::places::Places;
use crate::checkpoint::formats::{self, Content};
use crate::checkpoint::tree::{Entry, Writers};
use std::fs::File;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

/// A longer file that has this much of a version's beginning and of its end in place was appended to.
const END_BYTES: u64 = 2048;
/// A file of this length is copied whenever it changes.
pub(super) const SMALL_BYTES: u64 = 4096;
/// Rows that are longer, or further apart, are not looked for in a file's growth.
const ROW_BYTES_MAX: u64 = 4096;
const ROW_INTERVAL_MAX: Duration = Duration::from_secs(1);
const MISSED_ROWS_MAX: u64 = 256;

/// The line that a change has appended.
#[derive(Debug, Clone, Copy)]
struct Row {
    bytes: u64,
    /// The time since the previous change.
    interval: Duration,
}

#[derive(Debug, Clone)]
pub(super) struct Version {
    pub entry: Entry,
    /// It came with the task's inputs, as it will for the next run.
    pub is_input: bool,
    /// A process has it open for writing.
    pub is_open: bool,
    /// Its length when it was last closed.
    pub closed_bytes: u64,
    /// A copy of a file, or a link's target.
    pub content: Option<Arc<[u8]>>,
    ends: Option<u64>,
    row: Option<Row>,
}

fn read_at(file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

fn hash_ends(file: &File, length: u64) -> Option<u64> {
    let count = length.min(END_BYTES);
    let ends = (read_at(file, 0, count).ok()?, read_at(file, length - count, count).ok()?);
    Some(BuildHasherDefault::<DefaultHasher>::default().hash_one(ends))
}

impl Version {
    pub fn of_input(entry: Entry) -> Self {
        Self { is_input: true, is_open: false, closed_bytes: entry.size, content: None, ends: None, row: None, entry }
    }

    /// Examines an entry that replaces `before`. Also returns whether the file has only grown.
    pub fn observe(places: &Places, entry: Entry, is_open: bool, before: Option<&Self>) -> (Self, bool) {
        let closed_bytes = if is_open { before.map_or(0, |before| before.closed_bytes) } else { entry.size };
        let mut version = Self { entry, is_input: false, is_open, closed_bytes, content: None, ends: None, row: None };
        if version.entry.kind.is_symlink() {
            version.content = version.read_link(places);
        }

        let Ok(file) = version.open(places) else { return (version, false) };
        version.ends = hash_ends(&file, version.entry.size);
        let is_append = before.is_some_and(|before| before.is_part_of(&file, &version.entry));
        version.row = before.filter(|_| is_append).and_then(|before| before.row_until(&file, &version.entry));
        (version, is_append)
    }

    fn row_until(&self, file: &File, now: &Entry) -> Option<Row> {
        let bytes = Some(now.size - self.entry.size).filter(|bytes| (1..=ROW_BYTES_MAX).contains(bytes))?;
        let interval = now.changed.duration_since(self.entry.changed).ok().filter(|it| *it <= ROW_INTERVAL_MAX)?;

        let added = read_at(file, self.entry.size, bytes).ok()?;
        (added.iter().position(|byte| *byte == b'\n') == Some(added.len() - 1)).then_some(Row { bytes, interval })
    }

    /// The states between this version and `now` of a file that gets one row at a time. On a busy server, several rows
    /// may be noticed at once, and a save may lie between them. They are dated back at their usual interval.
    pub fn missed_until(&self, places: &Places, now: &Entry) -> Option<Vec<Entry>> {
        let row = self.row?;
        let growth = now.size.checked_sub(self.entry.size);
        let growth = growth.filter(|bytes| (row.bytes + 2..=row.bytes * MISSED_ROWS_MAX).contains(bytes))?;
        let file = self.open(places).ok().filter(|file| self.is_part_of(file, now))?;

        let added = read_at(&file, self.entry.size, growth).ok()?;
        let lengths: Vec<u64> = added.split_inclusive(|byte| *byte == b'\n').map(|line| line.len() as u64).collect();
        let interval = row.interval.min(now.changed.duration_since(self.entry.changed).ok()? / lengths.len() as u32);
        let are_alike = lengths.iter().all(|bytes| bytes.abs_diff(row.bytes) <= (row.bytes / 4).max(1));
        if !are_alike || interval < row.interval / 2 {
            return None;
        }

        let mut missed = Vec::new();
        let mut entry = now.clone();
        for bytes in lengths[1..].iter().rev() {
            entry.size -= bytes;
            entry.changed -= interval;
            missed.push(entry.clone());
        }
        missed.reverse();
        Some(missed)
    }

    fn read_link(&self, places: &Places) -> Option<Arc<[u8]>> {
        let path = &self.entry.path;
        let target = places.open(path.parent()?).ok()?.read_link(path.file_name()?).ok()?;
        Some(target.as_os_str().as_bytes().into())
    }

    /// Whether `entry` is the same. A folder does not change with its entries.
    pub fn is(&self, entry: &Entry) -> bool {
        let stamp = |entry: &Entry| (entry.inode, entry.size, entry.changed);
        (self.entry.is_folder() && entry.is_folder()) || stamp(&self.entry) == stamp(entry)
    }

    /// Whether the file is being overwritten, and has not regained its length.
    pub fn is_partial(&self) -> bool {
        self.is_open && self.entry.size < self.closed_bytes
    }

    /// Whether its format shows that the file lacks its end.
    pub fn is_truncated(&self, places: &Places) -> bool {
        let extension = self.entry.path.extension().unwrap_or_default().to_string_lossy();
        let content = formats::examine(&extension, self.entry.size, || self.open(places));
        content.is_ok_and(|content| content == Content::Truncated)
    }

    /// Opens whatever regular file has its path now.
    pub fn open(&self, places: &Places) -> io::Result<File> {
        let path = &self.entry.path;
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(places.open(parent)?.open(name)?.0)
    }

    /// Whether `file` still begins with this version.
    pub fn is_in(&self, file: &File) -> bool {
        let now = file.metadata().ok().and_then(|meta| Entry::of(self.entry.path.clone(), &meta, &Writers::new()));
        now.is_some_and(|now| self.is(&now) || self.is_part_of(file, &now))
    }

    fn is_part_of(&self, file: &File, now: &Entry) -> bool {
        // A new name or mode changes only the time of the last change.
        let content = |entry: &Entry| (entry.inode, entry.size, entry.mtime, entry.nanos);
        let may_be = now.size > self.entry.size || content(now) == content(&self.entry);
        may_be && self.ends.is_some() && hash_ends(file, self.entry.size) == self.ends
    }

    /// The file's content, unless that has been overwritten.
    pub fn read(&self, places: &Places) -> Option<Arc<[u8]>> {
        let file = self.open(places).ok()?;
        let bytes = read_at(&file, 0, self.entry.size).ok()?;
        self.is_in(&file).then(|| bytes.into())
    }
}
