//! Deletes on the other ranks the step folders that rank 0 has deleted, as a shared file system would.
//!
//! ```text
//! rank 0 --its part's header--> node: leaves them out of the checkpoint, once all have a later step
//!                                 `--the response to each rank's delivery--> a file in its store --> its monitor
//! ```

use super::selection::remove;
use super::step_names::StepName;
use super::tree::{Listing, open};
use super::{Checkpoints, read_state};
use crate::archive::tree::Folder;
use crate::delivery::{DELETED_STEPS, Descriptor};
use crate::store::{Content, FolderManifest};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The step folders that rank 0 keeps open, and the deleted ones that it reports.
const STEPS_MAX: usize = 128;
/// With this, the reported ones fit a descriptor's header.
const PATH_BYTES_MAX: usize = 512;

/// Rank 0's step folders. They are kept open, because only that distinguishes a deletion from a rename.
#[derive(Debug, Default)]
pub(super) struct StepWatch {
    folders: BTreeMap<PathBuf, File>,
}

fn is_deleted(folder: &File) -> bool {
    match folder.metadata() {
        Ok(meta) => meta.nlink() == 0,
        Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle),
    }
}

impl StepWatch {
    /// Adds to `deleted` the folders that were deleted since the last call, and removes those that exist again.
    pub fn update(&mut self, listing: &Listing, deleted: &mut Vec<PathBuf>) {
        let gone = self.folders.extract_if(.., |_, folder| is_deleted(folder));
        deleted.extend(gone.map(|(path, _)| path));
        deleted.retain(|path| listing.find(path).is_none());
        deleted.drain(..deleted.len().saturating_sub(STEPS_MAX));

        let mut steps: Vec<_> = listing
            .entries
            .iter()
            .filter(|entry| entry.is_folder() && entry.path.to_str().is_some_and(|it| it.len() <= PATH_BYTES_MAX))
            .filter(|entry| StepName::of(&entry.path, true).is_some())
            .collect();
        steps.sort_by_key(|entry| std::cmp::Reverse(entry.changed));
        steps.truncate(STEPS_MAX);

        // A renamed folder is watched as long as there is room, since it may be deleted under its new name.
        if self.folders.len() >= 2 * STEPS_MAX {
            self.folders.retain(|path, _| steps.iter().any(|entry| entry.path == *path));
        }
        for entry in steps {
            let known = self.folders.get(&entry.path).and_then(|folder| folder.metadata().ok());
            if known.is_none_or(|known| known.ino() != entry.inode)
                && let Ok(folder) = listing.open(&entry.path)
            {
                self.folders.insert(entry.path.clone(), folder);
            }
        }
    }
}

/// Whether one of `folders` is a later step than the folder `step`.
fn has_later_step<'a>(mut folders: impl Iterator<Item = &'a Path>, step: &Path) -> bool {
    let Some(step) = StepName::of(step, true) else { return false };
    folders.any(|folder| StepName::of(folder, true).is_some_and(|name| name.follows(&step)))
}

fn folders_of(manifest: &FolderManifest) -> Vec<PathBuf> {
    manifest.entries().filter(|entry| entry.content == Content::Folder).map(|entry| entry.path).collect()
}

/// The steps that rank 0 has deleted, and that it and each rank which still has them have gone past.
pub(crate) fn agreed_deletions(parts: &[(usize, Descriptor)]) -> Vec<PathBuf> {
    let Some((0, first)) = parts.first() else { return Vec::new() };
    let mut steps: Vec<PathBuf> = first.header.deleted_steps.iter().take(STEPS_MAX).cloned().collect();

    for (rank, part) in parts {
        if steps.is_empty() {
            break;
        }
        let folders = folders_of(&part.manifest);
        steps.retain(|step| {
            let is_needed = *rank == 0 || folders.contains(step);
            !is_needed || has_later_step(folders.iter().map(PathBuf::as_path), step)
        });
    }
    steps
}

impl Checkpoints {
    /// Deletes a folder of the checkpoint folder. Fails if its path has a link.
    pub(super) fn remove_folder(&self, path: &Path) -> io::Result<()> {
        let path = self.path.join(path);
        open(&File::open(&self.root)?, &path)?;

        let root = Folder::root(&self.root).map_err(io::Error::other)?;
        let parent = root.folder(path.parent().unwrap_or(Path::new(""))).map_err(io::Error::other)?;
        remove(&parent, path.file_name().unwrap_or_default())
    }

    /// On a rank other than the first, deletes the steps that the node has named, and removes them from `listing`.
    pub(super) fn follow_deletions(&self, listing: &mut Listing) -> io::Result<()> {
        let order = self.store.join(DELETED_STEPS);
        let Ok(json) = std::fs::read(&order) else { return Ok(()) };
        let mut state = read_state(&self.store)?;
        if state.draft.is_some() {
            return Ok(());
        }
        std::fs::remove_file(order)?;

        let was_saved = state.fingerprint == Some(listing.fingerprint(true));
        let had_same_files = state.contents == Some(listing.contents());
        for step in serde_json::from_slice::<Vec<PathBuf>>(&json).unwrap_or_default() {
            let folders = || listing.entries.iter().filter(|entry| entry.is_folder()).map(|it| it.path.as_path());
            let is_due = folders().any(|folder| folder == step) && has_later_step(folders(), &step);

            // The program may be deleting it too. What remains is named again with the next checkpoint.
            if is_due && self.remove_folder(&step).is_ok() {
                listing.entries.retain(|entry| !entry.path.starts_with(&step));
            }
        }

        // This is no save of the program, and must not put the rank's count out of step with the others'.
        if was_saved {
            state.fingerprint = Some(listing.fingerprint(true));
        }
        if had_same_files {
            state.contents = Some(listing.contents());
        }
        self.write_state(&state)
    }
}
