//! Writes a folder as a tar archive or a snapshot whose links all stay inside it.
//!
//! | a link to | becomes |
//! |---|---|
//! | something in the packed folder | a relative link |
//! | something else below the root | a copy of its target |
//! | something outside the root | a [`Skipped`] entry that is marked unsafe |

use super::tree::{Folder, Resolved, kind};
use super::{ArchiveError, Limits, header, is_safe_link, relative_link};
use crate::delivery::snapshot::Snapshot;
use crate::folder::Hashing;
use crate::outputs::inputs::{Inputs, Tally};
use crate::ranks::{Rank, change_time};
use crate::store::{Content, Entry};
use cpi::ids::ContentDigest;
use rustix::fs::FileType;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Read as _, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use tar::EntryType;

/// Skipped entries that are listed by name.
const SKIPPED_MAX: usize = 20;
/// Links to folders that are copied within each other.
const COPIES_NESTED_MAX: usize = 4;

/// What was packed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Packed {
    /// Files, folders and links.
    pub entries: u64,
    /// Total length of the files.
    pub bytes: u64,
    /// The first entries that were left out.
    pub skipped: Vec<Skipped>,
    /// Whether a file changed or disappeared while it was read. The archive is well-formed, but may mix two versions.
    pub has_changed: bool,
}

/// An entry that was left out of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// Names the entry and the cause.
    pub message: String,
    /// Whether it is a link that leaves the root.
    pub is_unsafe: bool,
}

/// Writes the contents of `folder`, a relative path below `root`, to `out`. Entries are named relative to `folder`.
///
/// Entries that cannot be packed (links that leave `root`, sockets, unreadable files) are left out and reported in
/// [`Packed::skipped`], so that one of them does not cost the rest.
pub fn pack(root: &Path, folder: &str, out: impl Write, limits: Limits) -> Result<Packed, ArchiveError> {
    let folder = Folder::root(root)?.folder(Path::new(folder))?;
    let mut out = out;
    let mut packer = Packer::new(&mut out, limits);
    packer.add_contents(&folder)?;
    packer.finish()
}

/// Packs into a new `file` of mode 0600. Also returns the archive's digest and length. Removes the file on failure.
pub(crate) fn to_file(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<Packed, ArchiveError>,
) -> Result<(Packed, ContentDigest, u64), ArchiveError> {
    let _ = std::fs::remove_file(path);
    let file = File::options().write(true).create_new(true).mode(0o600).open(path).map_err(ArchiveError::Write)?;
    let mut out = Hashing::new(file);
    let packed = write(&mut out).inspect_err(|_| drop(std::fs::remove_file(path)))?;
    let (digest, size_bytes) = out.finish();
    Ok((packed, digest, size_bytes))
}

fn mtime(meta: &Metadata) -> u64 {
    u64::try_from(meta.mtime()).unwrap_or(0)
}

fn entry_of(path: &Path, meta: &Metadata) -> Entry {
    Entry::new(path.to_owned(), meta.mode() & 0o777, mtime(meta), Content::Folder)
}

enum Target<'a, 's> {
    Archive(tar::Builder<BufWriter<&'a mut dyn Write>>),
    /// Its files must no longer change.
    Snapshot(&'a mut Snapshot<'s>),
}

pub(crate) struct Packer<'a, 's> {
    target: Target<'a, 's>,
    limits: Limits,
    packed: Packed,
    /// The folders that are being packed whole, innermost last. Links into the last one are kept as links.
    scopes: Vec<Folder>,
    /// Whether a link without a target is left out even if it points into the archive.
    pub skips_broken_links: bool,
    /// Limits the files to this rank's part.
    pub rank: Option<Rank>,
    /// These are counted in `tally`, and left out if the run has failed.
    pub inputs: Rc<Inputs>,
    pub tally: Tally,
}

impl<'a, 's> Packer<'a, 's> {
    pub fn new(out: &'a mut dyn Write, limits: Limits) -> Self {
        Self::with_target(Target::Archive(tar::Builder::new(BufWriter::with_capacity(256 << 10, out))), limits)
    }

    pub fn of_snapshot(snapshot: &'a mut Snapshot<'s>, limits: Limits) -> Self {
        Self::with_target(Target::Snapshot(snapshot), limits)
    }

    fn with_target(target: Target<'a, 's>, limits: Limits) -> Self {
        Self {
            target,
            limits,
            packed: Packed::default(),
            scopes: Vec::new(),
            skips_broken_links: false,
            rank: None,
            inputs: Rc::default(),
            tally: Tally::default(),
        }
    }

    pub fn finish(self) -> Result<Packed, ArchiveError> {
        if let Target::Archive(tar) = self.target {
            tar.into_inner().and_then(|mut out| out.flush()).map_err(ArchiveError::Write)?;
        }
        Ok(self.packed)
    }

    /// Adds everything in `folder` at the top of the archive.
    pub fn add_contents(&mut self, folder: &Folder) -> Result<(), ArchiveError> {
        self.scopes.push(folder.clone());
        let added = self.children(folder, Path::new(""));
        self.scopes.pop();
        added
    }

    /// Adds the entry `name` of `folder` as `path`. A link is replaced by its target.
    pub fn add_target(&mut self, folder: &Folder, name: &OsStr, path: &Path) -> Result<(), ArchiveError> {
        let added = folder.resolve(Path::new(name)).and_then(|target| self.copy(target, path));
        self.tolerate(added)
    }

    /// Records the failure of one entry. Other errors end the archive.
    pub fn tolerate(&mut self, added: Result<(), ArchiveError>) -> Result<(), ArchiveError> {
        let Err(error) = added else { return Ok(()) };
        let is_unsafe = match &error {
            ArchiveError::Unsafe { .. } => true,
            ArchiveError::Io { .. } => false,
            _ => return Err(error),
        };
        let skipped = &mut self.packed.skipped;
        if skipped.len() < SKIPPED_MAX || (is_unsafe && !skipped.iter().any(|entry| entry.is_unsafe)) {
            skipped.push(Skipped { message: error.to_string(), is_unsafe });
        }
        Ok(())
    }

    fn admit(&mut self, size: u64) -> Result<(), ArchiveError> {
        self.limits.admit(&mut self.packed.entries, &mut self.packed.bytes, size)
    }

    fn children(&mut self, folder: &Folder, path: &Path) -> Result<(), ArchiveError> {
        let is_untouched = folder.file().metadata().is_ok_and(|meta| self.inputs.is_untouched(folder.path(), &meta));
        self.tally.has_changed_folders |= !is_untouched;

        for name in folder.list(self.limits.entries_max)? {
            match self.entry(folder, &name, &path.join(&name)) {
                Err(error) if error.is_not_found() => self.packed.has_changed = true,
                added => self.tolerate(added)?,
            }
        }
        Ok(())
    }

    fn entry(&mut self, folder: &Folder, name: &OsStr, path: &Path) -> Result<(), ArchiveError> {
        let failed = |error| ArchiveError::io(&folder.path().join(name), error);
        match kind(&folder.stat(name).map_err(failed)?) {
            FileType::Directory => self.folder(&folder.child(name).map_err(failed)?, path),
            FileType::Symlink => self.link(folder, name, folder.read_link(name).map_err(failed)?, path),
            _ => self.file(folder, name, path),
        }
    }

    fn folder(&mut self, folder: &Folder, path: &Path) -> Result<(), ArchiveError> {
        let meta = folder.file().metadata().map_err(|error| ArchiveError::io(folder.path(), error))?;
        self.admit(0)?;
        let mut header = header(EntryType::Directory, meta.mode(), 0, mtime(&meta));
        let added = match &mut self.target {
            Target::Archive(tar) => tar.append_data(&mut header, path, io::empty()),
            Target::Snapshot(snapshot) => snapshot.add(entry_of(path, &meta)),
        };
        added.map_err(ArchiveError::Write)?;
        self.children(folder, path)
    }

    fn file(&mut self, folder: &Folder, name: &OsStr, path: &Path) -> Result<(), ArchiveError> {
        let (file, meta) = folder.open(name).map_err(|error| ArchiveError::io(&folder.path().join(name), error))?;
        let mut header = header(EntryType::Regular, meta.mode(), meta.len(), mtime(&meta));
        if self.rank.is_some_and(|rank| !rank.includes(change_time(&meta), &mut header)) {
            return Ok(());
        }

        let is_untouched = self.inputs.is_untouched(&folder.path().join(name), &meta);
        self.tally.untouched_files += u64::from(is_untouched);
        self.tally.has_new_files |= !is_untouched;
        if is_untouched && self.inputs.has_run_failed {
            return Ok(());
        }
        self.admit(meta.len())?;

        let added = match &mut self.target {
            Target::Archive(tar) => {
                // The header promises this length, so a file that shrinks is padded.
                let content = (&file).chain(io::repeat(0)).take(meta.len());
                let content = io::BufReader::with_capacity(meta.len().clamp(1, 256 << 10) as usize, content);
                tar.append_data(&mut header, path, content)
            }
            Target::Snapshot(snapshot) => {
                let is_inherited = self.rank.is_some_and(|rank| !rank.has_written(change_time(&meta)));
                let entry = Entry { is_inherited, ..entry_of(path, &meta) };
                snapshot.add_final(entry, &file, meta.len(), &folder.absolute_path().join(name))
            }
        };
        added.map_err(ArchiveError::Write)?;

        let version = |meta: &Metadata| (meta.len(), meta.mtime(), meta.mtime_nsec());
        self.packed.has_changed |= !file.metadata().is_ok_and(|now| version(&now) == version(&meta));
        Ok(())
    }

    fn link(&mut self, folder: &Folder, name: &OsStr, target: PathBuf, path: &Path) -> Result<(), ArchiveError> {
        let scope = self.scopes.last().expect("links are found only in a folder that is being packed").clone();
        let depth = folder.depth() - scope.depth();
        let target = match folder.resolve(Path::new(name)) {
            Err(error @ ArchiveError::Unsafe { .. }) => return Err(error),
            found if is_safe_link(&target, depth) && (found.is_ok() || !self.skips_broken_links) => target,
            Err(_) => {
                let why = io::Error::other(format!("a broken link to {target:?}"));
                return Err(ArchiveError::io(&folder.path().join(name), why));
            }
            Ok(resolved) => match resolved.path().strip_prefix(scope.path()) {
                Ok(below) => relative_link(depth, below),
                Err(_) => return self.copy(resolved, path),
            },
        };
        self.admit(0)?;
        let added = match &mut self.target {
            Target::Archive(tar) => tar.append_link(&mut header(EntryType::Symlink, 0o777, 0, 0), path, target),
            Target::Snapshot(snapshot) => snapshot.add(Entry::new(path.to_owned(), 0o777, 0, Content::Link(target))),
        };
        added.map_err(ArchiveError::Write)
    }

    fn copy(&mut self, target: Resolved, path: &Path) -> Result<(), ArchiveError> {
        let folder = match target {
            Resolved::Leaf(folder, name) => return self.file(&folder, &name, path),
            Resolved::Folder(folder) => folder,
        };
        let is_cycle = self.scopes.iter().any(|scope| scope.path().starts_with(folder.path()));
        if is_cycle || self.scopes.len() > COPIES_NESTED_MAX {
            return Err(ArchiveError::io(path, io::Error::other("a link to a folder that leads back to it")));
        }
        self.scopes.push(folder.clone());
        let added = self.folder(&folder, path);
        self.scopes.pop();
        added
    }
}
