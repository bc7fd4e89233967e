//! Recognises the files that a program keeps open on purpose, so that they neither delay nor discard a save.
//!
//! A *log* is saved up to its listed length. A *database* changes in place, so it is copied while the run is paused
//! (`capture`). Both are marked `is_log`, which exempts them from the checks for half-written files.
//!
//! | file | is a |
//! |---|---|
//! | SQLite with its journals; an open LMDB or DuckDB file | database |
//! | open for two seconds: for appending, or named like a table or an output and no shorter than in the checkpoint | log |
//! | lines of text that stayed open while another file was saved | log |
//! | of unknown format, no shorter than in the checkpoint, and open through three saves of another file | database |

use super::baseline::{Baseline, is_shard, is_temporary};
use super::tree::{Entry, Listing, is_log_name};
use crate::ranks::series_of;
use std::collections::{HashMap, HashSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// A file that was open at every poll for this long is not just being saved.
const LOG_OPEN_MIN: Duration = Duration::from_secs(2);
const DATABASE_OPEN_MIN: Duration = Duration::from_secs(10);
const DATABASE_SAVES_MIN: u32 = 3;
/// Files that are written within this time of each other may belong to one save.
const SAVE_GAP: Duration = Duration::from_secs(1);
/// A closed file keeps its role this long, because its program may have crashed unnoticed.
const ROLE_KEPT: Duration = Duration::from_secs(5);
const HEAD_BYTES: u64 = 4096;

const LOG_EXTENSIONS: &str = "csv tsv jsonl ndjson txt out err stdout stderr";
const STATE_EXTENSIONS: &str = "pt pth ckpt bin safetensors npz pkl pickle json yaml yml zip tar keras distcp msgpack";
const SQLITE_EXTENSIONS: &str = "db db3 sqlite sqlite3";
const OTHER_DATABASE_EXTENSIONS: &str = "mdb duckdb wal";
const SQLITE_JOURNALS: [&str; 3] = ["-journal", "-wal", "-shm"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Log,
    Database,
}

/// A file that is open for writing, or was a moment ago.
#[derive(Debug, Clone)]
struct OpenFile {
    inode: u64,
    size: u64,
    opened: SystemTime,
    last_open: SystemTime,
    /// The latest save of another series since `opened`.
    last_save: Option<Save>,
    role: Option<Role>,
}

#[derive(Debug, Clone)]
struct Save {
    series: String,
    at: SystemTime,
    /// The saves of this series in a row.
    count: u32,
}

/// The history of a folder's open files.
#[derive(Debug, Clone, Default)]
pub(super) struct OpenFiles(HashMap<PathBuf, OpenFile>);

fn has_extension(path: &Path, extensions: &str) -> bool {
    path.extension().is_some_and(|extension| extensions.split(' ').any(|known| extension == known))
}

/// Whether a file is named like one that is of use up to any length.
pub(super) fn has_log_extension(path: &Path) -> bool {
    has_extension(path, LOG_EXTENSIONS) || is_log_name(&path.file_name().unwrap_or_default().to_string_lossy())
}

fn head(listing: &Listing, entry: &Entry) -> Vec<u8> {
    let mut head = Vec::new();
    // A file that cannot be read gets no role from its content.
    let _ = listing.open(&entry.path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    head
}

impl OpenFiles {
    /// Records a poll. The roles apply from the next listing on.
    pub fn observe(&mut self, listing: &Listing, baseline: &Baseline, now: SystemTime) {
        self.0.retain(|path, open| {
            let Some(entry) = listing.find(path).filter(|entry| entry.inode == open.inode) else { return false };
            let is_rewritten = entry.size < open.size && open.role != Some(Role::Database);
            let is_kept = entry.writer.is_some() || (open.role.is_some() && now < open.last_open + ROLE_KEPT);
            is_kept && !is_rewritten
        });

        let saved = listing.entries.iter().filter(|entry| entry.is_state() && entry.writer.is_none());
        let newest = saved.max_by_key(|entry| entry.changed);
        for entry in listing.entries.iter().filter(|entry| entry.writer.is_some()) {
            let first =
                OpenFile { inode: entry.inode, size: 0, opened: now, last_open: now, last_save: None, role: None };
            let open = self.0.entry(entry.path.clone()).or_insert(first);
            open.size = entry.size;
            open.last_open = now;

            if open.role.is_none() {
                newest.into_iter().for_each(|saved| open.note_save(entry, saved));
                open.role = open.find_role(listing, entry, baseline);
            }
        }
    }

    /// Marks the logs and databases of a new listing.
    pub fn classify(&self, listing: &mut Listing) {
        let mut logs = HashSet::new();
        let mut databases = HashSet::new();
        for entry in listing.entries.iter().filter(|entry| entry.kind.is_file()) {
            let role = self.0.get(&entry.path).filter(|open| open.inode == entry.inode).and_then(|open| open.role);
            let is_open_database = entry.writer.is_some() && has_extension(&entry.path, OTHER_DATABASE_EXTENSIONS);

            if let Some(journals) = sqlite_journals(listing, entry) {
                databases.extend(journals);
                databases.insert(entry.path.clone());
            } else if role == Some(Role::Database) || is_open_database {
                databases.insert(entry.path.clone());
            } else if role == Some(Role::Log) {
                logs.insert(entry.path.clone());
            }
        }
        if logs.is_empty() && databases.is_empty() {
            return;
        }

        // A journal changes its folder at each transaction. A numbered folder may be a step, and must still be judged.
        let folders = databases.iter().filter_map(|path| path.parent());
        logs.extend(folders.filter(|folder| !series_of(folder).contains('#')).map(Path::to_owned));
        for entry in &mut listing.entries {
            entry.is_database = databases.contains(&entry.path);
            entry.is_log |= entry.is_database || logs.contains(&entry.path);
        }
    }
}

impl OpenFile {
    fn note_save(&mut self, entry: &Entry, saved: &Entry) {
        let series = series_of(&saved.path);
        let after = self.last_save.as_ref().map_or(self.opened, |last| last.at);

        // Processes finish the shards of one save at different times.
        if saved.changed < after + SAVE_GAP || series == series_of(&entry.path) {
            return;
        }
        let earlier = self.last_save.as_ref().filter(|last| last.series == series).map_or(0, |last| last.count);
        self.last_save = Some(Save { series, at: saved.changed, count: earlier + 1 });
    }

    fn find_role(&self, listing: &Listing, entry: &Entry, baseline: &Baseline) -> Option<Role> {
        let path = &entry.path;
        if entry.is_database {
            return (!has_extension(path, SQLITE_EXTENSIONS)).then_some(Role::Database);
        }
        if self.last_open < self.opened + LOG_OPEN_MIN {
            return None;
        }
        if entry.is_log {
            return Some(Role::Log);
        }
        if is_temporary(path) || has_extension(path, STATE_EXTENSIONS) {
            return None;
        }

        let saves = self.last_save.as_ref().map_or(0, |save| save.count);
        let has_shrunk = baseline.has_shrunk(entry);
        if has_extension(path, LOG_EXTENSIONS) {
            return (saves > 0 || !has_shrunk).then_some(Role::Log);
        }
        if saves == 0 {
            return None;
        }

        let head = head(listing, entry);
        if head.contains(&b'\n') && !head.contains(&0) && head.utf8_chunks().count() == 1 {
            return Some(Role::Log);
        }
        let is_long_open = saves >= DATABASE_SAVES_MIN && self.last_open >= self.opened + DATABASE_OPEN_MIN;
        (is_long_open && !has_shrunk && !is_shard(path)).then_some(Role::Database)
    }
}

/// The journals of a SQLite database. `None` for other files, and for a copy of a database that lacks its end.
fn sqlite_journals(listing: &Listing, entry: &Entry) -> Option<Vec<PathBuf>> {
    if entry.writer.is_none() && !has_extension(&entry.path, SQLITE_EXTENSIONS) {
        return None;
    }

    let journal = |suffix: &str| {
        let mut name = entry.path.clone().into_os_string();
        name.push(suffix);
        listing.find(Path::new(&name)).map(|journal| journal.path.clone())
    };
    let journals: Vec<PathBuf> = SQLITE_JOURNALS.into_iter().filter_map(journal).collect();
    if !journals.is_empty() {
        return Some(journals);
    }

    let head = head(listing, entry);
    let header = head.first_chunk::<32>().filter(|header| header.starts_with(b"SQLite format 3\0"))?;
    let page_bytes = u16::from_be_bytes([header[16], header[17]]);
    let pages = u32::from_be_bytes([header[28], header[29], header[30], header[31]]);
    (u64::from(pages) * u64::from(page_bytes) <= entry.size).then_some(journals)
}
