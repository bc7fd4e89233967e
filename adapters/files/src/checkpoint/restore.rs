//! Gives a restored checkpoint precedence over the inputs: its folder holds what was saved, and nothing else.

use super::RESTORED_ASIDE;
use super::tree::{Listing, Writers, open};
use crate::archive::tree::{Folder, kind};
use crate::archive::{ArchiveError, is_safe_link};
use crate::chunks::CHUNK_BYTES_MIN;
use crate::delivery::{Header, Kind};
use crate::ranks::VARIANTS;
use adapter_contract::chunks::Restore;
use adapter_contract::job::{RunArchive, RunCheckpoint, RunOptions};
use rustix::fs::{AtFlags, FileType};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::Path;

/// The input that holds a restored checkpoint. It is the last of a run's archives.
pub const RESTORED_INPUT: &str = ".causeway/restored-checkpoint.tar";

/// The checkpoint folder, if the run starts from a checkpoint.
pub fn restored_folder(options: &RunOptions) -> Option<&Path> {
    options.archives.iter().find(|archive| archive.input == RESTORED_INPUT).map(|archive| Path::new(&archive.into))
}

/// For a rank other than the first, if the checkpoint is in a shared folder: the rank takes only its outputs from it.
pub fn restore_only_outputs(options: &mut RunOptions) {
    for archive in options.archives.iter_mut().filter(|archive| archive.input == RESTORED_INPUT) {
        RESTORED_ASIDE.clone_into(&mut archive.into);
    }
}

/// Call this before unpacking each archive. For a checkpoint, deletes what the inputs have put into its folder.
pub fn clear_for_restore(root: &Path, archive: &RunArchive) -> Result<(), ArchiveError> {
    if archive.input != RESTORED_INPUT {
        return Ok(());
    }
    match Folder::root(root)?.folder(Path::new(&archive.into)) {
        Ok(folder) => clear(&folder, 0),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}

/// The length of a checkpoint folder's files, if a restore could reuse one of them, and otherwise 0.
pub fn reusable_bytes(root: &Path, checkpoint: &RunCheckpoint) -> io::Result<u64> {
    // The run's own folder also has its outputs, and must stay where it is.
    if checkpoint.path == "." {
        return Ok(0);
    }

    let listing = Listing::of(root, Path::new(&checkpoint.path), &Writers::new())?;
    let has_large_file = listing.entries.iter().any(|entry| entry.is_state() && entry.size >= CHUNK_BYTES_MIN as u64);
    Ok(if has_large_file { listing.bytes() } else { 0 })
}

/// The checkpoint that one of a run's archives stands for, if its `file` is a descriptor.
pub fn restored_in_chunks(archive: &RunArchive, file: &Path) -> Option<Restore> {
    if archive.input != RESTORED_INPUT {
        return None;
    }
    match Header::read(file).ok()??.kind {
        Kind::Restored { restore, .. } => Some(restore),
        Kind::Folder | Kind::File => None,
    }
}

/// Keeps the links that leave the checkpoint folder, because a checkpoint in an archive lacks them.
fn clear(folder: &Folder, depth: usize) -> Result<(), ArchiveError> {
    for name in folder.list(u64::MAX)? {
        let failed = |error: std::io::Error| ArchiveError::io(&folder.path().join(&name), error);
        let flags = match kind(&folder.stat(&name).map_err(failed)?) {
            FileType::Symlink if !is_safe_link(&folder.read_link(&name).map_err(failed)?, depth) => continue,
            FileType::Directory => {
                clear(&folder.child(&name).map_err(failed)?, depth + 1).map(|()| AtFlags::REMOVEDIR)?
            }
            _ => AtFlags::empty(),
        };
        match rustix::fs::unlinkat(folder.file(), &name, flags) {
            Ok(()) | Err(Errno::NOTEMPTY) => {}
            Err(error) => return Err(failed(error.into())),
        }
    }
    Ok(())
}

/// Gives a rank back its own versions of the files that differed between ranks, and deletes those of the others. They
/// then count as written by it, as do rank 0's files of the same names, so that the next checkpoint has them all again.
pub(super) fn take_variants(root: &Path, path: &Path, rank: u32) -> io::Result<()> {
    let variants = Listing::of(root, &path.join(VARIANTS), &Writers::new())?;
    if !variants.exists() {
        return Ok(());
    }
    let top = open(&File::open(root)?, path)?;
    for entry in variants.entries.iter().rev() {
        let (Some(parent), Some(name)) = (entry.path.parent(), entry.path.file_name()) else { continue };
        let from = open(&top, &Path::new(VARIANTS).join(parent))?;
        // The first name of a path is the rank's number.
        let to = open(&top, &parent.iter().skip(1).collect::<std::path::PathBuf>()).ok().filter(|_| !entry.is_folder());
        let own = to.as_ref().filter(|_| entry.path.starts_with(rank.to_string()));
        if own.is_some_and(|to| rustix::fs::renameat(&from, name, to, name).is_ok()) {
            continue;
        }
        if let Some(to) = to.filter(|_| rank == 0) {
            // Setting its mode again changes only the time of its last change.
            let _ = open(&to, Path::new(name)).and_then(|file| file.set_permissions(file.metadata()?.permissions()));
        }
        rustix::fs::unlinkat(&from, name, if entry.is_folder() { AtFlags::REMOVEDIR } else { AtFlags::empty() })?;
    }
    Ok(rustix::fs::unlinkat(&top, VARIANTS, AtFlags::REMOVEDIR)?)
}
