//! Reports what an archive adds to a read-only folder, and repeats that in another folder with hard links.

use super::tree::{Folder, kind};
use super::unpack::{Addition, Observer, UnpackOptions, Writer, extract, inside};
use super::{ArchiveError, Limits};
use crate::portable::{local_path, path_bytes};
use rustix::fs::FileType;
use std::io::Read;
use std::path::{Path, PathBuf};
use tar::EntryType;

/// Like [`super::unpack_read_only`], with an `observer`.
pub fn unpack_observed(
    archive: &mut dyn Read,
    root: &Path,
    limits: Limits,
    observer: Observer<'_>,
) -> Result<(), ArchiveError> {
    let options = UnpackOptions { limits, ..UnpackOptions::default() };
    let mut observer = |entry| observer(entry);

    let writer = Writer::observed(root, &options, &mut observer)?;
    extract(archive, writer, ".", Path::new("")).map(drop)
}

/// Repeats `additions` in `root`, with hard links to the files that they have put into `base`. Fails if a name is taken.
pub fn link_additions(
    additions: &mut dyn Iterator<Item = Addition>,
    base: &Path,
    root: &Path,
) -> Result<(), ArchiveError> {
    let options = UnpackOptions::default();
    let mut writer = Writer::open(root, &options, None)?;
    let base = Folder::root(base)?;
    let mut last: Option<(PathBuf, Folder)> = None;

    for addition in additions {
        match addition {
            Addition::Folder(path) => writer.folder_entry(&inside(&path)?, 0o755)?,
            Addition::File(path) => {
                let path = inside(&path)?;
                let above = path.parent().unwrap_or(&path);
                let source = match last.take().filter(|(last, _)| last.as_os_str() == above.as_os_str()) {
                    Some(known) => known,
                    None => (above.to_owned(), base.folder(above)?),
                };

                let (parent, name) = writer.parent_of(&path)?;
                parent.create_hard_link(name, &source.1, name).map_err(|error| ArchiveError::io(&path, error))?;
                last = Some(source);
            }
            Addition::Link { path, target } => {
                let path = inside(&path)?;
                if writer.exists(&path)? {
                    return Err(ArchiveError::io(&path, std::io::ErrorKind::AlreadyExists));
                }
                writer.link(&path, &local_path(&target))?;
            }
            Addition::Mode { path, is_executable } => {
                let path = inside(&path)?;
                if !writer.has_file(&path, is_executable) {
                    return Err(ArchiveError::io(&path, std::io::ErrorKind::NotFound));
                }
            }
        }
    }
    Ok(())
}

impl Writer<'_> {
    /// Whether `path` is a regular file, and executable or not.
    pub(super) fn has_file(&mut self, path: &Path, is_executable: bool) -> bool {
        let stat = self.parent_of(path).ok().and_then(|(parent, name)| parent.stat(name).ok());
        stat.is_some_and(|stat| kind(&stat) == FileType::RegularFile && (stat.st_mode & 0o100 != 0) == is_executable)
    }

    pub(super) fn exists(&mut self, path: &Path) -> Result<bool, ArchiveError> {
        let (parent, name) = self.parent_of(path)?;
        Ok(parent.stat(name).is_ok())
    }

    /// Reports an entry to the observer, if there is one. Returns whether the entry has no effect. `file` reports a
    /// regular file itself, because only creating it shows whether its name is free.
    pub(super) fn observe(&mut self, entry: &ObservedEntry<'_>) -> Result<bool, ArchiveError> {
        if self.observer.is_none() {
            return Ok(false);
        }

        let path = path_bytes(entry.path).into_owned();
        let is_executable = entry.mode & 0o100 != 0;
        let addition = match entry.kind {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => return Ok(false),
            _ if entry.has_attributes => None,
            EntryType::Directory if path.is_empty() => return Ok(false),
            EntryType::Directory => Some(Addition::Folder(path)),
            EntryType::Symlink if !self.exists(entry.path)? => {
                Some(Addition::Link { path, target: entry.target.to_vec() })
            }
            EntryType::Link if inside(entry.target)? == entry.path && self.has_file(entry.path, is_executable) => {
                Some(Addition::Mode { path, is_executable })
            }
            _ => None,
        };

        let has_no_effect = matches!(addition, Some(Addition::Mode { .. }));
        self.report(addition).map(|()| has_no_effect)
    }
}

/// The header of an archive's entry.
pub(super) struct ObservedEntry<'a> {
    pub kind: EntryType,
    pub path: &'a Path,
    pub target: &'a [u8],
    pub mode: u32,
    pub has_attributes: bool,
}
