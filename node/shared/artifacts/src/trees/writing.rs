//! Stores a tree as a folder, and one of its files as an artifact.
//!
//! Large files stay parts of their own, and an archive stays if the tree still has all its entries. Everything else is
//! copied into new archives. Each kind of part has a share of a manifest's limit, so a folder can be changed any number of
//! times.

use super::index::{ArchiveIndex, IndexEntry, IndexKind};
use super::{Tree, TreeEntry, TreeError, TreeFile};
use crate::projects::ProjectArtifacts;
use crate::store::ArtifactStore;
use adapter_files::archive::is_safe_link;
use adapter_files::folder::{ArchivePart, FilePart, Manifest};
use bytes::{Buf as _, Bytes};
use cpi::ids::ContentDigest;
use node_storage::encrypted::content::Source;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use tar::{Builder, EntryType, Header};

/// A smaller file goes into an archive, as in an upload.
const OWN_FILE_BYTES_MIN: u64 = 256 << 10;
const OWN_FILES_MAX: usize = 2000;
/// The limit of a manifest.
const OWN_PATH_BYTES_MAX: usize = 700;
const KEPT_ARCHIVES_MAX: usize = 1000;
const NEW_ARCHIVES_MAX: u64 = 500;
/// The length of a new archive, unless there would be too many.
const ARCHIVE_BYTES: u64 = 16 << 20;
const BLOCK_BYTES: u64 = 512;

/// A folder that was made from a tree. Nothing pins it yet.
#[derive(Debug, Clone, Copy)]
pub struct StoredFolder {
    /// Its manifest.
    pub digest: ContentDigest,
    /// With its parts.
    pub size_bytes: u64,
    /// The number of regular files.
    pub files: u64,
}

impl Tree {
    fn check_links(&self) -> Result<(), TreeError> {
        for (path, entry) in self.entries() {
            if let TreeEntry::Link(target) = entry
                && !is_safe_link(Path::new(target), path.matches('/').count())
            {
                return Err(TreeError::Entry { path: path.to_owned(), problem: "is a link that leaves the folder" });
            }
        }
        Ok(())
    }

    /// The files that are parts of their own.
    fn own_files(&self) -> Vec<FilePart> {
        let is_own = |(path, file): &(&str, &TreeFile)| {
            file.offset.is_none() && file.size_bytes >= OWN_FILE_BYTES_MIN && path.len() <= OWN_PATH_BYTES_MAX
        };
        let mut files: Vec<_> = self.files().filter(is_own).collect();
        files.sort_by_key(|(_, file)| Reverse(file.size_bytes));
        files.truncate(OWN_FILES_MAX);
        files.sort_by_key(|(path, _)| *path);

        let part = |(path, file): (&str, &TreeFile)| FilePart {
            path: path.to_owned(),
            digest: file.artifact,
            size_bytes: file.size_bytes,
            executable: file.executable,
        };
        files.into_iter().map(part).collect()
    }

    /// Whether unpacking `listed` gives what the tree has at its path. `own` are the paths of [`Self::own_files`].
    fn agrees_with(&self, listed: &IndexEntry, own: &BTreeSet<&str>) -> bool {
        let is_own = own.contains(listed.path.as_str());
        match (&listed.kind, self.get(&listed.path)) {
            (IndexKind::Folder, Some(TreeEntry::Folder)) => true,
            (IndexKind::Link { target }, Some(TreeEntry::Link(wanted))) => target == wanted,
            (IndexKind::File { sha256, executable, .. }, Some(TreeEntry::File(file))) => {
                *sha256 == file.sha256 && *executable == file.executable && !is_own
            }
            (IndexKind::SameFile { target, executable }, Some(TreeEntry::File(file))) => {
                *target == listed.path && *executable == file.executable && is_own
            }
            _ => false,
        }
    }

    fn kept_archives(&self, own: &BTreeSet<&str>) -> Vec<(&ArchivePart, &ArchiveIndex)> {
        let all = self.archives.iter().map(|(part, index)| (part, &**index));
        let mut kept: Vec<_> = all.filter(|(_, index)| index.iter().all(|it| self.agrees_with(it, own))).collect();

        if kept.len() > KEPT_ARCHIVES_MAX {
            kept.sort_by_key(|(part, _)| Reverse(part.size_bytes));
            kept.truncate(KEPT_ARCHIVES_MAX);
        }
        kept
    }
}

fn archived_bytes(entry: &TreeEntry) -> u64 {
    match entry {
        TreeEntry::File(file) => BLOCK_BYTES + file.size_bytes.next_multiple_of(BLOCK_BYTES),
        _ => BLOCK_BYTES,
    }
}

/// Divides entries among at most [`NEW_ARCHIVES_MAX`] archives and one more.
fn split<'a>(entries: Vec<(&'a str, &'a TreeEntry)>) -> Vec<Vec<(&'a str, &'a TreeEntry)>> {
    let total_bytes: u64 = entries.iter().map(|(_, entry)| archived_bytes(entry)).sum();
    let archive_bytes = ARCHIVE_BYTES.max(total_bytes.div_ceil(NEW_ARCHIVES_MAX));

    let mut archives = Vec::new();
    let mut current = Vec::new();
    let mut filled_bytes = 0;
    for (path, entry) in entries {
        current.push((path, entry));
        filled_bytes += archived_bytes(entry);
        if filled_bytes >= archive_bytes {
            archives.push(std::mem::take(&mut current));
            filled_bytes = 0;
        }
    }
    archives.extend((!current.is_empty()).then_some(current));
    archives
}

impl ProjectArtifacts {
    /// Stores `tree` as a folder. The same tree always gives the same one. Blocking.
    pub fn write_tree(&self, tree: &Tree) -> Result<StoredFolder, TreeError> {
        tree.check_links()?;

        let files = tree.own_files();
        let mut stored: BTreeSet<&str> = files.iter().map(|file| file.path.as_str()).collect();
        let kept = tree.kept_archives(&stored);
        stored.extend(kept.iter().flat_map(|(_, index)| index.iter().map(|entry| entry.path.as_str())));

        let mut archives: Vec<ArchivePart> = kept.iter().map(|(part, _)| (*part).clone()).collect();
        let mut new = split(tree.entries().filter(|(path, _)| !stored.contains(path)).collect());
        // A folder without parts would not be created.
        new.extend(tree.entries.is_empty().then(Vec::new));

        for entries in new {
            let mut content = ArchiveReader {
                entries: entries.iter(),
                file: FileReader::new(&self.store),
                head: Bytes::new(),
                padding: 0,
                has_ended: false,
            };
            let archive = self.store.put_reader(&mut content)?;
            archives.push(ArchivePart { digest: archive.digest, size_bytes: archive.size_bytes });
        }

        let manifest = Manifest::new(archives, files);
        let head = self.store.put_reader(&mut manifest.to_bytes().as_slice())?;
        let size_bytes = head.size_bytes.saturating_add(manifest.parts_bytes());
        Ok(StoredFolder { digest: head.digest, size_bytes, files: tree.files().count() as u64 })
    }

    /// Makes `file` an artifact of its own, unless it is one, and returns its name. Blocking.
    pub fn write_file(&self, file: &TreeFile) -> Result<ContentDigest, TreeError> {
        if file.offset.is_none() {
            return Ok(file.artifact);
        }

        let mut content = FileReader::new(&self.store);
        content.begin(file)?;
        Ok(self.store.put_reader(&mut content)?.digest)
    }
}

/// Reads files of a tree one after the other. Neighbours are often in one archive, which therefore stays open.
struct FileReader<'a> {
    store: &'a ArtifactStore,
    open: Option<(ContentDigest, Source)>,
    /// The latest piece of the open artifact, and where it begins.
    piece: (u64, Bytes),
    at: u64,
    end: u64,
}

impl<'a> FileReader<'a> {
    fn new(store: &'a ArtifactStore) -> Self {
        Self { store, open: None, piece: (0, Bytes::new()), at: 0, end: 0 }
    }

    fn begin(&mut self, file: &TreeFile) -> io::Result<()> {
        if self.open.as_ref().is_none_or(|(artifact, _)| *artifact != file.artifact) {
            let source = self.store.source(&file.artifact)?.ok_or(io::ErrorKind::NotFound)?;
            self.open = Some((file.artifact, source));
            self.piece = (0, Bytes::new());
        }

        self.at = file.offset.unwrap_or(0);
        self.end = self.at + file.size_bytes;
        Ok(())
    }
}

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some((artifact, source)) = self.open.as_ref().filter(|_| self.at < self.end) else { return Ok(0) };

        if !(self.piece.0..self.piece.0 + self.piece.1.len() as u64).contains(&self.at) {
            let bytes = source.read(self.at).inspect_err(|error| self.store.note_failure(artifact, error))?;
            if bytes.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.piece = (self.at, bytes);
        }

        let available = &self.piece.1[(self.at - self.piece.0) as usize..];
        let count = (available.len().min(buffer.len()) as u64).min(self.end - self.at) as usize;
        buffer[..count].copy_from_slice(&available[..count]);
        self.at += count as u64;
        Ok(count)
    }
}

/// Produces the tar archive of some entries, without times or owners.
struct ArchiveReader<'a> {
    entries: std::slice::Iter<'a, (&'a str, &'a TreeEntry)>,
    /// What comes before the rest of `file`.
    head: Bytes,
    file: FileReader<'a>,
    /// The number of zeros that follow `file`.
    padding: usize,
    has_ended: bool,
}

impl ArchiveReader<'_> {
    /// Moves on to the next entry, or to the two empty blocks that end an archive.
    fn advance(&mut self) -> io::Result<()> {
        let mut head = Builder::new(vec![0; std::mem::take(&mut self.padding)]);
        let Some(&(path, entry)) = self.entries.next() else {
            self.head = head.into_inner()?.into();
            self.has_ended = true;
            return Ok(());
        };

        match entry {
            TreeEntry::Folder => head.append_data(&mut header(EntryType::Directory, 0o755, 0), path, io::empty())?,
            TreeEntry::Link(target) => head.append_link(&mut header(EntryType::Symlink, 0o777, 0), path, target)?,
            TreeEntry::File(file) => {
                let mode = if file.executable { 0o755 } else { 0o644 };
                head.append_data(&mut header(EntryType::Regular, mode, file.size_bytes), path, io::empty())?;

                self.file.begin(file)?;
                self.padding = (file.size_bytes.next_multiple_of(BLOCK_BYTES) - file.size_bytes) as usize;
            }
        }
        self.head = std::mem::take(head.get_mut()).into();
        Ok(())
    }
}

impl Read for ArchiveReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.head.is_empty() {
                let count = buffer.len().min(self.head.len());
                self.head.copy_to_slice(&mut buffer[..count]);
                return Ok(count);
            }

            let count = self.file.read(buffer)?;
            if count > 0 || self.has_ended || buffer.is_empty() {
                return Ok(count);
            }
            self.advance()?;
        }
    }
}

fn header(kind: EntryType, mode: u32, size_bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size_bytes);
    header.set_mtime(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}
