//! Gives a restored checkpoint precedence over the inputs: its folder holds what was saved, and nothing else.

use crate::archive::tree::{Folder, kind};
use crate::archive::{ArchiveError, is_safe_link};
use adapter_contract::job::{RunArchive, RunOptions};
use rustix::fs::{AtFlags, FileType};
use rustix::io::Errno;
use std::path::Path;

/// The input that holds a restored checkpoint. It is the last of a run's archives.
pub const RESTORED_INPUT: &str = ".causeway/restored-checkpoint.tar";

/// The checkpoint folder, if the run starts from a checkpoint.
pub fn restored_folder(options: &RunOptions) -> Option<&Path> {
    options.archives.iter().find(|archive| archive.input == RESTORED_INPUT).map(|archive| Path::new(&archive.into))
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

/// Keeps the links that leave the checkpoint folder, because no checkpoint has them.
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
