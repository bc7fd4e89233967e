//! Lists the files of an output that goes to an object store. Paths and patterns mean what they do for other outputs.
//! A store has no links, so links inside the run's folder are followed.

use crate::archive::tree::{Folder, Resolved, kind};
use crate::archive::{ArchiveError, ENTRIES_MAX};
use crate::folder::{Pattern, Position, is_pattern, split_pattern};
use crate::outputs::archive_folder;
use rustix::fs::FileType;
use rustix::io::Errno;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

/// The file or files that a declared output path resolves to.
pub(super) enum Output {
    File(File),
    Files(Walk),
}

/// Yields each file with its path relative to the declared folder, or to the folder before the first wildcard.
pub(super) struct Walk {
    pattern: Pattern,
    stack: Vec<Level>,
    entries: u64,
    /// Whether the folder exists or the pattern has matched, even if there is no file.
    pub has_matched: bool,
}

struct Level {
    folder: Folder,
    path: PathBuf,
    /// `None` if everything in the folder is wanted.
    position: Option<Position>,
    names: std::vec::IntoIter<OsString>,
}

pub(super) fn open(root: &Path, declared: &str) -> Result<Output, ArchiveError> {
    let root = Folder::root(root)?;
    let failed = |error| ArchiveError::io(Path::new(declared), error);
    let pattern = Pattern::new(split_pattern(declared).1);
    let (folder, position) = match root.resolve(Path::new(declared)) {
        Ok(Resolved::Leaf(..)) if declared.ends_with('/') => return Err(failed(Errno::NOTDIR.into())),
        Ok(Resolved::Leaf(folder, name)) => return Ok(Output::File(folder.open(&name).map_err(failed)?.0)),
        Ok(Resolved::Folder(folder)) => (folder, None),
        Err(ArchiveError::Io { .. }) if is_pattern(declared) => {
            (root.folder(Path::new(archive_folder(declared)))?, Some(pattern.start()))
        }
        Err(error) => return Err(error),
    };
    let mut walk = Walk { pattern, stack: Vec::new(), entries: 0, has_matched: position.is_none() };
    walk.enter(folder, PathBuf::new(), position)?;
    Ok(Output::Files(walk))
}

impl Walk {
    fn enter(&mut self, folder: Folder, path: PathBuf, position: Option<Position>) -> Result<(), ArchiveError> {
        // A link to a folder that is being listed would never end.
        if self.stack.iter().all(|level| level.folder.path() != folder.path()) {
            let names = folder.list(ENTRIES_MAX)?.into_iter();
            self.stack.push(Level { folder, path, position, names });
        }
        Ok(())
    }

    /// Visits an entry of the current folder, and returns it if it is a wanted file.
    fn visit(&mut self, name: &OsString) -> Result<Option<(PathBuf, File)>, ArchiveError> {
        let Some(level) = self.stack.last() else { return Ok(None) };
        let (folder, path) = (level.folder.clone(), level.path.join(name));
        let failed = |error| ArchiveError::io(&folder.path().join(name), error);
        if let Some(next) = level.position.as_ref().map(|position| self.pattern.step(position, name)) {
            let is_folder = folder.stat(name).is_ok_and(|stat| kind(&stat) == FileType::Directory);
            if !self.pattern.is_match(&next, is_folder) {
                if is_folder && !next.is_dead_end() {
                    self.enter(folder.child(name).map_err(failed)?, path, Some(next))?;
                }
                return Ok(None);
            }
        }
        self.has_matched = true;
        match folder.resolve(Path::new(name)) {
            Ok(Resolved::Folder(child)) => self.enter(child, path, None).map(|()| None),
            Ok(Resolved::Leaf(at, name)) if at.stat(&name).is_ok_and(|stat| kind(&stat) == FileType::RegularFile) => {
                Ok(Some((path, at.open(&name).map_err(failed)?.0)))
            }
            Ok(Resolved::Leaf(..)) => {
                Err(ArchiveError::Unsafe { path: folder.path().join(name), why: "is not a regular file" })
            }
            Err(error) => Err(error),
        }
    }
}

impl Iterator for Walk {
    type Item = Result<(PathBuf, File), ArchiveError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some(name) = self.stack.last_mut()?.names.next() else {
                self.stack.pop();
                continue;
            };
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                self.stack.clear();
                return Some(Err(ArchiveError::TooManyEntries(ENTRIES_MAX)));
            }
            if let Some(found) = self.visit(&name).transpose() {
                return Some(found);
            }
        }
    }
}
