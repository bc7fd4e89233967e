//! A gang's shared folder, on a file system that the site provides. The supervisor and the runner share this.
//!
//! Rank 0's whole working folder is on that file system, and the other ranks get its subfolder `shared_folder`. For
//! rank 0 this is an ordinary folder, so it alone places inputs in it, restores it, saves it and returns its outputs.
//!
//! ```text
//! shared-<task>-<fence>/
//!   work/       rank 0's working folder
//!   rank-<N>    the status of each rank, which it rewrites every second; see `Member`
//!   restored/   a checkpoint on its way into `work`
//! ```

mod copy;
mod member;
#[cfg(test)]
mod tests;
mod writes;

pub use member::{Member, worse_ending};

use adapter_contract::{SHARED_ABANDONED_DAYS, SHARED_PREFIX};
use cpi::reason::{Reason, ReasonCode};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Ends the name of a folder that is being deleted.
const GONE: &str = ".gone";
/// The part of a staged checkpoint that holds its files; see [`crate::delivery::restore`].
const STAGED_FILES: &str = "files";

/// One run's folder on the shared file system.
#[derive(Debug, Clone)]
pub struct SharedRun(pub PathBuf);

impl SharedRun {
    /// Rank 0's working folder.
    pub fn work(&self) -> PathBuf {
        self.0.join("work")
    }

    fn status_file(&self, rank: u32) -> PathBuf {
        self.0.join(format!("rank-{rank}"))
    }

    /// Does not create the parent, whose absence means that nothing is mounted there.
    fn create(&self) -> io::Result<()> {
        match DirBuilder::new().mode(0o700).create(&self.0) {
            Err(_) if self.0.is_dir() => Ok(()),
            created => created,
        }
    }

    /// Creates an empty working folder for rank 0, which belongs to `owner`, and makes `link` lead to it.
    pub fn create_work(&self, link: &Path, owner: Option<u32>) -> Result<PathBuf, Reason> {
        let work = self.work();
        let create = || {
            self.create()?;
            remove_tree(&work)?;
            DirBuilder::new().mode(0o700).create(&work)?;
            if owner.is_some() {
                chown(&work, owner, owner)?;
            }
            symlink(&work, link)
        };

        create().map_err(|error| self.unusable(&error))?;
        Ok(work)
    }

    /// Moves the files of the checkpoint in `staging` to the shared file system, and leaves a link to them.
    /// [`crate::delivery::restore::adopt`] can then rename them into the working folder.
    pub fn take_staged(&self, staging: &Path) -> io::Result<()> {
        let files = staging.join(STAGED_FILES);
        if files.is_symlink() {
            return Ok(());
        }

        let target = self.0.join("restored");
        remove_tree(&target)?;
        if fs::rename(&files, &target).is_err() {
            copy::copy_tree(&files, &target)?;
            remove_tree(&files)?;
        }
        symlink(target, files)
    }

    /// Whether rank 0 has joined the run in this folder.
    pub fn has_first_rank(&self) -> bool {
        self.status_file(0).exists()
    }

    /// Deletes the folder. Several ranks may call this at once.
    pub fn remove(&self) -> io::Result<()> {
        // After the rename, a sweep finishes an interrupted deletion. A mount point can only be emptied.
        let mut gone = self.0.clone();
        gone.as_mut_os_string().push(GONE);
        remove_tree(if fs::rename(&self.0, &gone).is_ok() { &gone } else { &self.0 })
    }

    fn unusable(&self, error: &io::Error) -> Reason {
        let advice = match error.kind() {
            io::ErrorKind::NotFound => "; check that the shared file system is mounted on this server",
            io::ErrorKind::PermissionDenied => {
                "; all servers must use it as the same user, and NFS needs no_root_squash if that is root"
            }
            _ => "",
        };
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let code = if is_full { ReasonCode::DiskFull } else { ReasonCode::BackendUnsupported };
        Reason::new(code, format!("shared_folder: cannot write in {}: {error}{advice}", self.0.display()))
    }
}

/// Deletes the folders in `parent` that no server was left to delete.
pub fn sweep(parent: &Path) {
    let abandoned_after = Duration::from_secs(SHARED_ABANDONED_DAYS * 86_400);

    for entry in parent.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(run) = name.strip_prefix(SHARED_PREFIX) else { continue };
        if adapter_contract::run_key::key_of(run.trim_end_matches(GONE)).is_none() {
            continue;
        }

        let age = entry.metadata().and_then(|meta| meta.modified()).ok().and_then(|at| at.elapsed().ok());
        if run.ends_with(GONE) || age > Some(abandoned_after) {
            let _ = remove_tree(&entry.path());
        }
    }
}

/// Removes a folder, even if the run made parts of it inaccessible to the owner.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    crate::walk::remove_tree(path)
}
