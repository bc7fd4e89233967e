//! A *listing* stands for a tar archive of cached files, and any range of that archive is generated from it.
//!
//! ```text
//! summary   the cached folder's path and the archive's length, as JSON
//! entries   for each entry its mode, length, path and link target, each followed by a zero byte
//! ```
//!
//! A listing is a folder. Every other input is a file, so nothing that a user uploads can pass for one.

use super::write_durably;
use crate::chunks::Chunk;
use crate::store::{Content, Entry};
use cpi::ids::ContentDigest;
use rustix::fs::FileType;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;

const SUMMARY: &str = "summary";
const ENTRIES: &str = "entries";
/// The zeros that end a tar archive.
const END_BYTES: u64 = 1024;

#[derive(Serialize, Deserialize)]
struct Summary {
    folder: PathBuf,
    size_bytes: u64,
}

/// `mode` includes the file's type.
fn entry_of(mode: u32, size_bytes: u64, path: PathBuf, target: PathBuf) -> Entry {
    let (permissions, content) = match FileType::from_raw_mode(mode) {
        FileType::Directory => (0o755, Content::Folder),
        FileType::Symlink => (0o777, Content::Link(target)),
        _ => {
            // A tar header needs only the length.
            let whole = Chunk::new(ContentDigest([0; 32]), size_bytes);
            let permissions = if mode & 0o100 == 0 { 0o644 } else { 0o755 };
            (permissions, Content::File(vec![whole]))
        }
    };
    Entry::new(path, permissions, 0, content)
}

pub(super) struct ListingWriter {
    path: PathBuf,
    summary: Summary,
    entries: BufWriter<File>,
    count: u64,
}

impl ListingWriter {
    /// Begins a listing at `path`, of entries in `folder`.
    pub fn create(path: PathBuf, folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(&path)?;
        let entries = BufWriter::new(File::create(path.join(ENTRIES))?);
        let summary = Summary { folder: folder.to_owned(), size_bytes: END_BYTES };
        Ok(Self { path, summary, entries, count: 0 })
    }

    pub fn has_reached(&self, count: u64, size_bytes: u64) -> bool {
        self.count >= count || self.summary.size_bytes >= size_bytes
    }

    /// `path` is relative to the folder.
    pub fn add(&mut self, path: &Path, meta: &Metadata) -> io::Result<()> {
        let target = if meta.is_symlink() { self.summary.folder.join(path).read_link()? } else { PathBuf::new() };
        write!(self.entries, "{}\0{}\0", meta.mode(), meta.len())?;
        for name in [path, target.as_path()] {
            self.entries.write_all(name.as_os_str().as_bytes())?;
            self.entries.write_all(&[0])?;
        }

        self.count += 1;
        self.summary.size_bytes += entry_of(meta.mode(), meta.len(), path.to_owned(), target).archive_bytes();
        Ok(())
    }

    /// Syncs the listing, and returns its path.
    pub fn finish(mut self) -> io::Result<PathBuf> {
        self.entries.flush()?;
        self.entries.get_ref().sync_data()?;
        write_durably(&self.path.join(SUMMARY), &serde_json::to_vec(&self.summary)?)?;
        File::open(&self.path)?.sync_all()?;
        Ok(self.path)
    }
}

struct ListingReader {
    folder: PathBuf,
    entries: BufReader<File>,
    /// `None` after the last entry.
    current: Option<Entry>,
    /// The offset of `current` in the archive.
    start: u64,
}

impl ListingReader {
    fn field(&mut self) -> io::Result<OsString> {
        let mut bytes = Vec::new();
        self.entries.read_until(0, &mut bytes)?;
        if bytes.pop() == Some(0) { Ok(OsString::from_vec(bytes)) } else { Err(damaged()) }
    }

    fn number<T: FromStr>(&mut self) -> io::Result<T> {
        let field = self.field()?;
        field.to_str().and_then(|text| text.parse().ok()).ok_or_else(damaged)
    }

    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        if self.entries.fill_buf()?.is_empty() {
            return Ok(None);
        }

        let mode = self.number()?;
        let size_bytes = self.number()?;
        let path = self.field()?;
        let target = self.field()?;
        Ok(Some(entry_of(mode, size_bytes, path.into(), target.into())))
    }

    fn restart(&mut self) -> io::Result<()> {
        self.entries.rewind()?;
        self.start = 0;
        self.current = self.next_entry()?;
        Ok(())
    }

    /// Writes the headers and contents from `offset` into `piece`, which must be zeroed. Opens no file before it.
    fn fill(&mut self, piece: &mut [u8], offset: u64) -> io::Result<()> {
        if offset < self.start {
            self.restart()?;
        }

        while let Some(entry) = &self.current {
            let header_bytes = entry.header_bytes();
            if let Some((part, skipped)) = overlap(piece, offset, self.start, header_bytes) {
                let length = part.len();
                part.copy_from_slice(&entry.tar_header()[skipped as usize..][..length]);
            }
            let content_start = self.start + header_bytes;
            if let Some((part, skipped)) = overlap(piece, offset, content_start, entry.content.size_bytes()) {
                File::open(self.folder.join(&entry.path))?.read_exact_at(part, skipped)?;
            }

            let end = self.start + entry.archive_bytes();
            if end > offset + piece.len() as u64 {
                break;
            }
            self.start = end;
            self.current = self.next_entry()?;
        }
        Ok(())
    }
}

/// The part of `piece`, which is at `offset`, that `length` bytes from `start` cover, and how many of them precede it.
fn overlap(piece: &mut [u8], offset: u64, start: u64, length: u64) -> Option<(&mut [u8], u64)> {
    let from = start.max(offset);
    let to = (start + length).min(offset + piece.len() as u64);
    if from >= to {
        return None;
    }
    Some((&mut piece[(from - offset) as usize..(to - offset) as usize], from - start))
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the listing of a cached folder is damaged")
}

enum Source {
    File(File),
    Listing(Box<ListingReader>),
}

/// Reads the `source` of a run's input: a file, or the archive that a listing stands for.
pub struct InputReader {
    source: Source,
    size_bytes: u64,
}

impl InputReader {
    /// Blocking, but brief.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let meta = file.metadata()?;
        if !meta.is_dir() {
            return Ok(Self { source: Source::File(file), size_bytes: meta.len() });
        }

        let summary: Summary = serde_json::from_slice(&fs::read(path.join(SUMMARY))?)?;
        let entries = BufReader::new(File::open(path.join(ENTRIES))?);
        let mut listing = ListingReader { folder: summary.folder, entries, current: None, start: 0 };
        listing.restart()?;
        Ok(Self { source: Source::Listing(Box::new(listing)), size_bytes: summary.size_bytes })
    }

    /// The length of the content.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Returns `bytes_max` bytes from `offset`, or fewer at the end. Do not call it again after an error.
    pub(super) fn piece_blocking(&mut self, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let length = self.size_bytes.saturating_sub(offset).min(bytes_max as u64);
        let mut piece = vec![0; length as usize];
        match &mut self.source {
            Source::File(file) => file.read_exact_at(&mut piece, offset)?,
            Source::Listing(listing) => listing.fill(&mut piece, offset)?,
        }
        Ok(piece)
    }

    /// Reads `bytes_max` bytes from `offset`, or fewer at the end, on a blocking thread.
    pub async fn piece(mut self, offset: u64, bytes_max: usize) -> io::Result<(Self, Vec<u8>)> {
        let read = move || -> io::Result<(Self, Vec<u8>)> {
            let piece = self.piece_blocking(offset, bytes_max)?;
            Ok((self, piece))
        };
        tokio::task::spawn_blocking(read).await?
    }
}
