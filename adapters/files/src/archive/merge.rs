//! Three-way merge of a run's results into a user's folder, file by file: what was sent, what came back, and what is
//! there now.

use super::unpack::Writer;
use super::{ArchiveError, UnpackOptions, Unpacked};
use crate::folder::{FileIndex, digest_of, link_digest};
use crate::portable::{changed, path_from_bytes};
use cpi::ids::ContentDigest;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

/// The longest name that leaves room for the suffix of a second version.
const NAME_BYTES_MAX: usize = 220;

/// Writes results into a folder without undoing local changes.
#[derive(Debug)]
pub struct Merge {
    root: PathBuf,
    sent: FileIndex,
    /// Whether the task was submitted from `root`.
    is_source: bool,
    submitted: SystemTime,
    label: String,
    conflicts: Mutex<Vec<(PathBuf, PathBuf)>>,
}

impl Merge {
    /// A merge into `root`, for a task that was `submitted`, by this machine's clock, with the files `sent`. If both
    /// sides have changed a file, the run's version is saved as `NAME.from-LABEL`.
    pub fn new(root: &Path, sent: FileIndex, submitted: SystemTime, label: &str) -> Self {
        let label = label.chars().filter(char::is_ascii_alphanumeric).take(16).collect();
        let is_source = sent.has_source(root);
        Self { root: root.to_owned(), sent, is_source, submitted, label, conflicts: Mutex::default() }
    }

    /// Like [`super::unpack_only`].
    pub fn unpack(
        &self,
        archive: impl Read,
        into: &str,
        only: &Path,
        options: &UnpackOptions,
    ) -> Result<Unpacked, ArchiveError> {
        super::unpack::extract(&mut { archive }, Writer::open(&self.root, options, Some(self))?, into, only)
    }

    /// Like [`super::place_file`].
    pub fn place_file(
        &self,
        mut content: impl Read,
        path: &str,
        mode: u32,
        options: &UnpackOptions,
    ) -> Result<u64, ArchiveError> {
        Writer::open(&self.root, options, Some(self))?.place(path, mode, &mut content)
    }

    /// Returns each local file that both sides changed, with the place of the run's version, and forgets them.
    pub fn take_conflicts(&self) -> Vec<(PathBuf, PathBuf)> {
        std::mem::take(&mut self.conflicts.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The name that the complete `draft` in `folder` gets in place of `name`, or `None` to discard it.
    pub(super) fn destination(&self, folder: &Path, draft: &str, name: &OsStr) -> io::Result<Option<OsString>> {
        let sent = self.sent.items.get(&folder.join(name)).and_then(|item| item.digest);
        let folder = self.root.join(folder);
        let place = folder.join(name);
        // Elsewhere, a file that differs from what was sent may just be an older result. Downloads and `mv` keep
        // modification times, so compare the time of the status change.
        let is_recent = place.symlink_metadata().is_ok_and(|meta| changed(&meta) >= self.submitted);
        if !(is_recent || (self.is_source && sent.is_some())) {
            return Ok(Some(name.to_owned()));
        }
        let returned = digest_at(&folder.join(draft))?;
        if returned == sent {
            return Ok(None);
        }
        if [None, sent, returned].contains(&digest_at(&place)?) {
            return Ok(Some(name.to_owned()));
        }
        let stem = path_from_bytes(&name.as_encoded_bytes()[..name.len().min(NAME_BYTES_MAX)]).into_os_string();
        let mut number = 1;
        loop {
            let mut other = stem.clone();
            other.push(format!(".from-{}", self.label));
            if number > 1 {
                other.push(format!("-{number}"));
            }
            if [None, returned].contains(&digest_at(&folder.join(&other))?) {
                self.conflicts.lock().unwrap_or_else(PoisonError::into_inner).push((place, folder.join(&other)));
                return Ok(Some(other));
            }
            number += 1;
        }
    }
}

/// The digest of the file or link at `path`, if there is one.
fn digest_at(path: &Path) -> io::Result<Option<ContentDigest>> {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_symlink() => Ok(Some(link_digest(&path.read_link()?))),
        Ok(meta) if meta.is_file() => Ok(Some(digest_of(File::open(path)?)?.0)),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}
