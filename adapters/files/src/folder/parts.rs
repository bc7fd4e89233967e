//! Splits a folder into parts whose digests stay the same as long as their files do.
//!
//! A large file is a part of its own. Everything else goes into tar archives without times or owners. Whether an archive
//! ends after an entry depends only on that entry's path and size, as in content-defined chunking, so a changed, added
//! or removed file affects only the archives next to it.

use super::manifest::PATH_BYTES_MAX;
use super::reading::{Progress, hash};
use super::version::{FileSystems, Trust, Version};
use super::{ArchivePart, DigestCache, FilePart, Manifest};
use crate::archive::{ArchiveError, header};
use crate::buffers;
use crate::chunks::ChunkList;
use crate::portable::{path_bytes, read_exact_at};
use cpi::ids::ContentDigest;
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use tar::EntryType;

/// The average length of an archive. Files of a quarter of that are large.
const ARCHIVE_BYTES: u64 = 1 << 20;
/// Bytes added to each entry's size when splitting archives, so that archives of tiny files have about 250 entries.
const ENTRY_BYTES: u64 = 4 << 10;
/// Both lengths are multiplied by four until a folder has no more parts than this.
const PARTS_WANTED: usize = 500;
const BUFFER_BYTES: u64 = 256 << 10;

/// A regular file as it was when it was listed.
#[derive(Debug, Clone)]
pub struct SourceFile {
    path: PathBuf,
    size_bytes: u64,
    modified: Option<SystemTime>,
    /// Its version, and when that was read. A copy has none.
    listed: Option<(Version, Instant)>,
    /// Read instead of `path`.
    copy: Option<Arc<File>>,
    /// Those of a large file that is a part, as it was when it was hashed.
    chunks: Option<Arc<ChunkList>>,
}

impl SourceFile {
    /// The file at `path`, which has the metadata `meta`.
    pub fn new(path: PathBuf, meta: &Metadata) -> Self {
        let listed = Some((Version::of(meta), Instant::now()));
        Self { path, size_bytes: meta.len(), modified: meta.modified().ok(), listed, copy: None, chunks: None }
    }

    /// A copy of what was read from the pipe at `path`.
    pub fn copy_of(path: PathBuf, copy: File, size_bytes: u64) -> Self {
        Self { path, size_bytes, modified: None, listed: None, copy: Some(Arc::new(copy)), chunks: None }
    }

    /// Its length.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn has_changed(&self) -> bool {
        let is_same = |now: Metadata| (now.len(), now.modified().ok()) == (self.size_bytes, self.modified);
        self.copy.is_none() && !std::fs::metadata(&self.path).is_ok_and(is_same)
    }

    pub(super) fn version(&self) -> Option<Version> {
        self.listed.map(|(version, _)| version)
    }

    pub(super) fn opens_unchanged(&self) -> bool {
        self.version().zip(self.open().ok()).is_some_and(|(version, file)| version.is_of(&file))
    }

    /// What its version will prove of the bytes that are now read from `file`.
    pub(super) fn trust(&self, file: &File, file_systems: &mut FileSystems) -> Trust {
        self.listed.map_or(Trust::None, |(version, listed)| file_systems.trust(file, version, listed))
    }

    pub(super) fn open(&self) -> Result<Arc<File>, ArchiveError> {
        let opened = self.copy.clone().map_or_else(|| File::open(&self.path).map(Arc::new), Ok);
        opened.map_err(|error| ArchiveError::io(&self.path, error))
    }

    /// Writes a range of the opened `file`.
    pub(super) fn copy(&self, file: &File, range: Range<u64>, out: &mut dyn Write) -> Result<(), ArchiveError> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ArchiveError::io(&self.path, io::Error::other("changed while it was read")),
            _ => ArchiveError::io(&self.path, error),
        };

        let mut buffer = buffers::zeroed(self.size_bytes.min(BUFFER_BYTES) as usize);
        for at in (range.start..range.end).step_by(BUFFER_BYTES as usize) {
            let piece = &mut buffer[..(range.end - at).min(BUFFER_BYTES) as usize];
            read_exact_at(file, piece, at).map_err(failed)?;
            out.write_all(piece).map_err(ArchiveError::Write)?;
        }

        buffers::recycle(buffer);
        Ok(())
    }
}

/// A file, folder or link in a folder input.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Relative to the folder.
    pub path: PathBuf,
    /// The permission bits.
    pub mode: u32,
    /// The type of the entry.
    pub kind: EntryKind,
}

/// The kinds of [`Entry`].
#[derive(Debug, Clone)]
pub enum EntryKind {
    /// A folder.
    Folder,
    /// A symbolic link with this target.
    Link(PathBuf),
    /// A regular file.
    File(SourceFile),
    /// The mode of a file that is a part of its own, written as a hard link to itself.
    Mode,
}

impl Entry {
    fn file(&self) -> Option<&SourceFile> {
        if let EntryKind::File(file) = &self.kind { Some(file) } else { None }
    }

    fn size_bytes(&self) -> u64 {
        self.file().map_or(0, |file| file.size_bytes)
    }

    /// The path for the manifest, if this file is a part of its own.
    fn own_path(&self, archive_bytes: u64) -> Option<&str> {
        self.path.to_str().filter(|path| self.size_bytes() >= archive_bytes / 4 && path.len() <= PATH_BYTES_MAX)
    }

    fn path_hash(&self) -> u64 {
        let hash = ContentDigest::of(&path_bytes(&self.path)).0;
        u64::from_be_bytes(*hash.first_chunk().expect("a digest has 32 bytes"))
    }

    fn ends_archive(&self, path_hash: u64, archive_bytes: u64) -> bool {
        path_hash % archive_bytes < self.size_bytes().saturating_add(ENTRY_BYTES)
    }
}

/// The content of an artifact, which is read from the disk each time that it is needed.
#[derive(Debug, Clone)]
pub enum Content {
    /// One file.
    File(SourceFile),
    /// A tar archive of these entries.
    Archive(Vec<Entry>),
    /// A manifest.
    Bytes(Vec<u8>),
}

type CopyFile<'a> = dyn FnMut(&SourceFile, &mut dyn Write) -> Result<(), ArchiveError> + 'a;

impl Content {
    /// Writes the content. Blocking.
    pub fn write_to(&self, out: &mut dyn Write) -> Result<(), ArchiveError> {
        self.write(out, &mut |file, out| file.copy(&*file.open()?, 0..file.size_bytes, out))
    }

    /// The chunks of a large file, if [`Part::of`] has hashed it.
    pub fn chunks(&self) -> Option<&ChunkList> {
        if let Self::File(file) = self { file.chunks.as_deref() } else { None }
    }

    /// Writes only these ascending ranges of the content. Blocking.
    pub fn write_ranges(&self, ranges: &[Range<u64>], out: &mut dyn Write) -> Result<(), ArchiveError> {
        if let Self::File(file) = self {
            let opened = file.open()?;
            return ranges.iter().try_for_each(|range| file.copy(&opened, range.clone(), out));
        }
        let mut selection = Selection { ranges, at: 0, out };
        let written = self.write_to(&mut selection);
        if selection.ranges.is_empty() { Ok(()) } else { written }
    }

    /// Leaves it to `copy` to write the files.
    pub(super) fn write(&self, out: &mut dyn Write, copy: &mut CopyFile<'_>) -> Result<(), ArchiveError> {
        let entries = match self {
            Self::File(file) => return copy(file, out),
            Self::Bytes(bytes) => return out.write_all(bytes).map_err(ArchiveError::Write),
            Self::Archive(entries) => entries,
        };
        let mut tar = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES as usize, out));
        for entry in entries {
            let header = |kind| header(kind, entry.mode, entry.size_bytes(), 0);
            let appended = match &entry.kind {
                EntryKind::Folder => tar.append_data(&mut header(EntryType::Directory), &entry.path, io::empty()),
                EntryKind::Link(target) => tar.append_link(&mut header(EntryType::Symlink), &entry.path, target),
                EntryKind::Mode => tar.append_link(&mut header(EntryType::Link), &entry.path, &entry.path),
                EntryKind::File(file) => {
                    // Only the header; the content follows directly, so that its errors name the file.
                    let appended = tar.append_data(&mut header(EntryType::Regular), &entry.path, io::empty());
                    appended.map_err(ArchiveError::Write)?;
                    copy(file, tar.get_mut())?;
                    let padding = file.size_bytes.next_multiple_of(512) - file.size_bytes;
                    tar.get_mut().write_all(&[0; 512][..padding as usize])
                }
            };
            appended.map_err(ArchiveError::Write)?;
        }
        tar.into_inner().and_then(|mut out| out.flush()).map_err(ArchiveError::Write)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &SourceFile> {
        let (one, many) = match self {
            Self::File(file) => (Some(file), &[][..]),
            Self::Archive(entries) => (None, &entries[..]),
            Self::Bytes(_) => (None, &[][..]),
        };
        one.into_iter().chain(many.iter().filter_map(Entry::file))
    }

    /// The files whose length or modification time has changed since they were listed. Blocking.
    pub fn changed_files(&self) -> impl Iterator<Item = &Path> {
        self.files().filter(|file| file.has_changed()).map(|file| file.path.as_path())
    }
}

/// Passes on the bytes within `ranges`, and fails after the last.
struct Selection<'a, 'b> {
    ranges: &'a [Range<u64>],
    at: u64,
    out: &'b mut dyn Write,
}

impl Write for Selection<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let ranges = self.ranges;
        let range = ranges.first().ok_or(io::ErrorKind::WriteZero)?;
        let is_inside = self.at >= range.start;
        let until = if is_inside { range.end } else { range.start };
        let count = (until - self.at).min(bytes.len() as u64) as usize;
        if is_inside {
            self.out.write_all(&bytes[..count])?;
        }
        self.at += count as u64;
        if self.at == range.end {
            self.ranges = &ranges[1..];
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// An artifact to upload.
#[derive(Debug, Clone)]
pub struct Part {
    /// Its content digest.
    pub digest: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
    /// Its content.
    pub content: Content,
}

impl Part {
    /// Reads and hashes `content`. Blocking.
    pub fn of(content: Content, progress: Progress<'_>) -> Result<Self, ArchiveError> {
        Self::of_cached(content, progress, &mut DigestCache::default())
    }

    /// Like [`Self::of`], and reads nothing if `cache` has the content.
    pub fn of_cached(
        mut content: Content,
        progress: Progress<'_>,
        cache: &mut DigestCache,
    ) -> Result<Self, ArchiveError> {
        let hashed = hash(&content, false, progress, cache)?;
        if let Content::File(file) = &mut content {
            file.chunks = hashed.chunks.map(Arc::new);
        }
        Ok(Self { digest: hashed.digest, size_bytes: hashed.size_bytes, content })
    }
}

/// The chunks of large archives, by their SHA-256. Each list comes from the same read as its digest.
pub type ArchiveChunks = BTreeMap<ContentDigest, ChunkList>;

/// Splits and hashes the sorted `entries` of a folder, and adds to `chunks`. Returns the manifest and the other parts.
/// Blocking.
pub fn split(
    entries: &[Entry],
    progress: Progress<'_>,
    cache: &mut DigestCache,
    chunks: &mut ArchiveChunks,
) -> Result<(Part, Vec<Part>), ArchiveError> {
    split_with(entries, progress, cache, chunks, None)
}

type OnFile<'a> = &'a mut dyn FnMut(&Path, ContentDigest);

/// Like [`split`]. `on_file` receives the digest of each file, from the same read as the digest of its part.
pub(super) fn split_with(
    entries: &[Entry],
    progress: Progress<'_>,
    cache: &mut DigestCache,
    chunks: &mut ArchiveChunks,
    mut on_file: Option<OnFile<'_>>,
) -> Result<(Part, Vec<Part>), ArchiveError> {
    let entries: Vec<(&Entry, u64)> = entries.iter().map(|entry| (entry, entry.path_hash())).collect();
    let count = |bytes: u64| {
        entries
            .iter()
            .filter(|(entry, hash)| entry.own_path(bytes).is_some() || entry.ends_archive(*hash, bytes))
            .count()
    };
    let mut sizes = std::iter::successors(Some(ARCHIVE_BYTES), |bytes| bytes.checked_mul(4));
    let archive_bytes = sizes.find(|bytes| count(*bytes) <= PARTS_WANTED).unwrap_or(u64::MAX);
    let (mut archives, mut files, mut parts) = (Vec::new(), Vec::new(), Vec::new());
    let (mut groups, mut group) = (Vec::new(), Vec::new());
    for (entry, path_hash) in entries {
        let member = if let Some((path, file)) = entry.own_path(archive_bytes).zip(entry.file()) {
            let part = Part::of_cached(Content::File(file.clone()), progress, cache)?;
            let (digest, size_bytes, executable) = (part.digest, part.size_bytes, entry.mode & 0o100 != 0);
            if let Some(on_file) = &mut on_file {
                on_file(&entry.path, digest);
            }
            files.push(FilePart { path: path.replace(std::path::MAIN_SEPARATOR, "/"), digest, size_bytes, executable });
            parts.push(part);
            Entry { path: entry.path.clone(), mode: entry.mode, kind: EntryKind::Mode }
        } else {
            entry.clone()
        };
        let is_last = member.ends_archive(path_hash, archive_bytes);
        group.push(member);
        if is_last {
            group.shrink_to_fit();
            groups.push(std::mem::take(&mut group));
        }
    }
    // Unpacking an empty archive creates the folder.
    if !group.is_empty() || groups.is_empty() {
        groups.push(group);
    }
    for group in groups {
        let content = Content::Archive(group);
        let hashed = hash(&content, on_file.is_some(), progress, cache)?;
        if let (Some(on_file), Content::Archive(group)) = (&mut on_file, &content) {
            let files = group.iter().filter(|entry| entry.file().is_some());
            files.zip(hashed.files).for_each(|(entry, digest)| on_file(&entry.path, digest));
        }

        let digest = hashed.digest;
        let size_bytes = hashed.size_bytes;
        chunks.extend(hashed.chunks.map(|list| (digest, list)));
        archives.push(ArchivePart { digest, size_bytes });
        parts.push(Part { digest, size_bytes, content });
    }
    Ok((Part::of(Content::Bytes(Manifest::new(archives, files).to_bytes()), progress)?, parts))
}
