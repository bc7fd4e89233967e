//! Resolves paths below a root folder one component at a time, relative to open descriptors.
//!
//! Links are read and interpreted here, never by the kernel, and `..` returns to a descriptor that is already open. A
//! program that changes the tree meanwhile can therefore make a call fail, but cannot lead it outside the root.

use super::{ArchiveError, SANDBOX_FOLDER};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

/// Links followed in one path, as in Linux.
const LINKS_MAX: u32 = 40;
/// Nesting of folders. Each level holds a descriptor.
const DEPTH_MAX: usize = 128;

/// An open folder, with the folders above it up to the root.
#[derive(Clone)]
pub(crate) struct Folder(Rc<Level>);

struct Level {
    file: File,
    parent: Option<Folder>,
    /// Relative to the root, without links.
    path: PathBuf,
    depth: usize,
    /// The root's absolute path. An absolute link that starts with it stays inside.
    root: Rc<Path>,
}

/// What a path resolves to.
pub(crate) enum Resolved {
    Folder(Folder),
    /// An entry of that folder that is neither a folder nor a link.
    Leaf(Folder, OsString),
}

#[cfg(target_os = "linux")]
impl Resolved {
    /// The path relative to the root, without links.
    pub fn path(&self) -> PathBuf {
        match self {
            Self::Folder(folder) => folder.path().to_owned(),
            Self::Leaf(folder, name) => folder.path().join(name),
        }
    }
}

pub(crate) fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

impl Folder {
    /// Opens the root. Its own path is trusted.
    pub fn root(path: &Path) -> Result<Self, ArchiveError> {
        let open = || -> io::Result<Self> {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
            let root = std::path::absolute(path)?.into();
            Ok(Self(Rc::new(Level { file, parent: None, path: PathBuf::new(), depth: 0, root })))
        };
        open().map_err(|error| ArchiveError::io(path, error))
    }

    pub fn file(&self) -> &File {
        &self.0.file
    }

    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// [`Self::path`], below the root's own.
    #[cfg(target_os = "linux")]
    pub fn absolute_path(&self) -> PathBuf {
        self.0.root.join(self.path())
    }

    pub fn depth(&self) -> usize {
        self.0.depth
    }

    pub fn stat(&self, name: &OsStr) -> io::Result<Stat> {
        Ok(rustix::fs::statat(self.file(), name, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    pub fn read_link(&self, name: &OsStr) -> io::Result<PathBuf> {
        let target = rustix::fs::readlinkat(self.file(), name, Vec::new())?;
        Ok(OsStr::from_bytes(target.as_bytes()).into())
    }

    /// Opens a subfolder. Fails on a link.
    pub fn child(&self, name: &OsStr) -> io::Result<Self> {
        if self.depth() == DEPTH_MAX {
            let why = format!("folders are nested more than {DEPTH_MAX} deep");
            return Err(io::Error::new(io::ErrorKind::InvalidFilename, why));
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(self.file(), name, flags, Mode::empty())?);
        let (path, root) = (self.path().join(name), Rc::clone(&self.0.root));
        Ok(Self(Rc::new(Level { file, parent: Some(self.clone()), path, depth: self.depth() + 1, root })))
    }

    /// Opens a regular file for reading. Fails on anything else.
    pub fn open(&self, name: &OsStr) -> io::Result<(File, Metadata)> {
        let irregular = || io::Error::new(io::ErrorKind::InvalidInput, "not a regular file");
        if kind(&self.stat(name)?) != FileType::RegularFile {
            return Err(irregular());
        }
        // The file may have become a FIFO since, whose opening would wait for a writer.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(self.file(), name, flags, Mode::empty())?);
        let meta = file.metadata()?;
        if meta.is_file() { Ok((file, meta)) } else { Err(irregular()) }
    }

    /// The names of the entries, sorted.
    #[cfg(target_os = "linux")]
    pub fn list(&self, entries_max: u64) -> Result<Vec<OsString>, ArchiveError> {
        let failed = |error| ArchiveError::io(self.path(), error);
        let mut names = Vec::new();
        for entry in rustix::fs::Dir::read_from(self.file()).map_err(failed)? {
            let name = OsStr::from_bytes(entry.map_err(failed)?.file_name().to_bytes()).to_owned();
            if name != "." && name != ".." {
                names.push(name);
            }
            if names.len() as u64 > entries_max {
                return Err(ArchiveError::TooManyEntries(entries_max));
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Follows `path` from here, including links that stay below the root.
    pub fn resolve(&self, path: &Path) -> Result<Resolved, ArchiveError> {
        let shown = self.path().join(path);
        let failed = |error: io::Error| ArchiveError::io(&shown, error);
        let (mut at, mut rest, mut links) = (self.clone(), path.to_owned(), 0);
        loop {
            if rest.is_absolute() {
                rest = self.below_root(&rest).ok_or_else(|| ArchiveError::leaves(&shown))?.to_owned();
                while let Some(parent) = at.0.parent.clone() {
                    at = parent;
                }
            }
            let mut parts = rest.components();
            let Some(part) = parts.next() else { return Ok(Resolved::Folder(at)) };
            let mut after = parts.as_path().to_owned();
            match part {
                Component::Normal(name) => match kind(&at.stat(name).map_err(failed)?) {
                    FileType::Directory => at = at.child(name).map_err(failed)?,
                    FileType::Symlink if links == LINKS_MAX => return Err(failed(Errno::LOOP.into())),
                    FileType::Symlink => {
                        links += 1;
                        after = at.read_link(name).map_err(failed)?.join(after);
                    }
                    _ if after.as_os_str().is_empty() => return Ok(Resolved::Leaf(at, name.to_owned())),
                    _ => return Err(failed(Errno::NOTDIR.into())),
                },
                Component::ParentDir => at = at.0.parent.clone().ok_or_else(|| ArchiveError::leaves(&shown))?,
                _ => {}
            }
            rest = after;
        }
    }

    /// Makes an absolute path relative to the root, by whichever name the run knew the root.
    fn below_root<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        let below = |root: &Path| path.strip_prefix(root).ok();
        let root = &self.0.root;
        below(root).or_else(|| below(Path::new(SANDBOX_FOLDER))).or_else(|| below(&root.canonicalize().ok()?))
    }

    /// Like [`Self::resolve`], for a path that must be a folder.
    pub fn folder(&self, path: &Path) -> Result<Self, ArchiveError> {
        match self.resolve(path)? {
            Resolved::Folder(folder) => Ok(folder),
            Resolved::Leaf(..) => Err(ArchiveError::io(&self.path().join(path), Errno::NOTDIR)),
        }
    }
}
