//! A folder that is written by paths, for the client on Windows. It has the methods of `tree` and `writing` that
//! unpacking needs.
//!
//! It passes through no link or junction, and creates none. An ordinary user may not create symbolic links on Windows, so
//! a link becomes a file that holds its target, as in Git.

use super::ArchiveError;
use crate::portable::path_bytes;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::path::{Component, Path, PathBuf};

#[derive(Clone)]
pub(super) struct Folder {
    root: PathBuf,
    /// Relative to the root.
    path: PathBuf,
}

/// What a path resolves to.
pub(super) enum Resolved {
    Folder(Folder),
    /// An entry of that folder that is neither a folder nor a link.
    Leaf(Folder, OsString),
}

pub(super) fn set_mode(_: &File, _: u32) -> io::Result<()> {
    Ok(())
}

pub(super) fn set_owner(_: &File, _: Option<u32>) -> io::Result<()> {
    Ok(())
}

impl Folder {
    /// Opens the root. Its own path is trusted.
    pub fn root(path: &Path) -> Result<Self, ArchiveError> {
        let root = std::path::absolute(path).map_err(|error| ArchiveError::io(path, error))?;
        Ok(Self { root, path: PathBuf::new() })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn depth(&self) -> usize {
        self.path.components().count()
    }

    fn place(&self, name: &OsStr) -> PathBuf {
        self.root.join(&self.path).join(name)
    }

    fn child(&self, name: &OsStr) -> Self {
        Self { root: self.root.clone(), path: self.path.join(name) }
    }

    /// Follows `path` from here. Fails at a link, and if the path leaves the root.
    pub fn resolve(&self, path: &Path) -> Result<Resolved, ArchiveError> {
        let shown = self.path.join(path);
        let mut at = self.clone();
        let mut parts = path.components().peekable();

        while let Some(part) = parts.next() {
            let name = match part {
                Component::Normal(name) => name,
                Component::CurDir => continue,
                Component::ParentDir if at.path.pop() => continue,
                _ => return Err(ArchiveError::leaves(&shown)),
            };

            let found = at.place(name).symlink_metadata().map_err(|error| ArchiveError::io(&shown, error))?;
            if found.is_symlink() {
                return Err(ArchiveError::Unsafe { path: shown, why: "is or passes through a link or a junction" });
            } else if found.is_dir() {
                at = at.child(name);
            } else if parts.peek().is_none() {
                return Ok(Resolved::Leaf(at, name.to_owned()));
            } else {
                return Err(ArchiveError::io(&shown, io::ErrorKind::NotADirectory));
            }
        }
        Ok(Resolved::Folder(at))
    }

    /// Like [`Self::resolve`], for a path that must be a folder.
    pub fn folder(&self, path: &Path) -> Result<Self, ArchiveError> {
        match self.resolve(path)? {
            Resolved::Folder(folder) => Ok(folder),
            Resolved::Leaf(..) => Err(ArchiveError::io(&self.path.join(path), io::ErrorKind::NotADirectory)),
        }
    }

    pub fn open(&self, name: &OsStr) -> io::Result<(File, Metadata)> {
        let file = File::open(self.place(name))?;
        let metadata = file.metadata()?;
        Ok((file, metadata))
    }

    pub fn create_folder(&self, name: &OsStr, _mode: u32, _owner: Option<u32>) -> io::Result<Self> {
        fs::create_dir(self.place(name))?;
        Ok(self.child(name))
    }

    pub fn create_file(&self, name: &OsStr, _mode: u32) -> io::Result<File> {
        File::create_new(self.place(name))
    }

    pub fn create_link(&self, name: &OsStr, target: &Path, _owner: Option<u32>) -> io::Result<()> {
        File::create_new(self.place(name))?.write_all(&path_bytes(target))
    }

    pub fn create_hard_link(&self, name: &OsStr, from: &Self, source: &OsStr) -> io::Result<()> {
        let source = from.place(source);
        let place = self.place(name);

        // FAT and some network drives have no hard links.
        fs::hard_link(&source, &place).or_else(|_| fs::copy(&source, &place).map(drop))
    }

    pub fn move_in(&self, from: &Path, name: &OsStr) -> io::Result<()> {
        fs::rename(from, self.place(name))
    }

    pub fn rename(&self, from: &OsStr, to: &OsStr) -> io::Result<()> {
        fs::rename(self.place(from), self.place(to))
    }

    pub fn remove_file(&self, name: &OsStr) -> io::Result<()> {
        fs::remove_file(self.place(name))
    }

    pub fn set_mode(&self, _mode: u32) -> io::Result<()> {
        Ok(())
    }

    /// Only a run's folder gets the times of a file index.
    pub fn set_time(&self, _name: &OsStr, _seconds: i64, _nanos: u32) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leaves_the_root_or_passes_through_a_link() {
        let outside = tempfile::tempdir().unwrap();
        let root = Folder::root(outside.path()).unwrap().create_folder("root".as_ref(), 0, None).unwrap();
        let root = Folder::root(&outside.path().join(root.path())).unwrap();
        let inner = root.create_folder("inner".as_ref(), 0, None).unwrap();
        std::os::unix::fs::symlink(outside.path(), outside.path().join("root/junction")).unwrap();

        assert_eq!(inner.folder(Path::new("../inner/.")).unwrap().depth(), 1);
        for path in ["../..", "/", "../junction", "../junction/root"] {
            assert!(matches!(inner.resolve(Path::new(path)), Err(ArchiveError::Unsafe { .. })), "{path}");
        }
    }

    #[test]
    fn a_link_becomes_a_file_with_its_target() {
        let root = tempfile::tempdir().unwrap();
        Folder::root(root.path()).unwrap().create_link("latest".as_ref(), Path::new("step/30"), None).unwrap();

        assert_eq!(fs::read_to_string(root.path().join("latest")).unwrap(), "step/30");
    }
}
