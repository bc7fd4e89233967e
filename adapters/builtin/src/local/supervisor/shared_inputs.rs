//! Makes a run's folder an overlay of its array's inputs, in the supervisor's own mount namespace.
//!
//! The folder itself is the upper layer. The inputs are an id-mapped mount, so the run owns them as it would its own
//! copy. That needs root, and Linux 5.19.

use super::{idmap, sys};
use crate::local::folder::{self, RunFolder};
use adapter_files::outputs::Layers;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::io;
use std::path::Path;

/// In the run's folder: the mount points of both layers, and overlayfs's work directory.
const LOWER: &str = "inputs-layer";
const UPPER: &str = "written-layer";
const SCRATCH: &str = "overlay-scratch";
/// With `redirect_dir`, a folder of the inputs can be renamed. Without `metacopy`, each file of the upper layer is whole.
/// `volatile` spares a sync of the whole disk at the end; run folders are never synced.
const OPTIONS: &str = "redirect_dir=on,metacopy=off,index=off,volatile";
const NONE: Option<&str> = None;

/// Mounts the overlay, if the run has shared inputs. Call this before entering a PID namespace.
pub(super) fn mount_if_shared(run: &RunFolder, uid: Option<u32>) -> io::Result<Option<Layers>> {
    let Some(uid) = uid.filter(|_| run.path(folder::INPUTS).is_symlink()) else { return Ok(None) };

    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;

    // The paths are relative because the options have no quoting.
    let launcher_folder = std::env::current_dir()?;
    std::env::set_current_dir(&run.0)?;
    let mounted = mount_here(uid);
    std::env::set_current_dir(launcher_folder)?;

    mounted.map(|()| Some(Layers { shared: run.path(LOWER), written: run.path(UPPER) }))
}

fn mount_here(uid: u32) -> io::Result<()> {
    [LOWER, UPPER, SCRATCH].into_iter().try_for_each(fs::create_dir)?;
    sys::attach_mount(&idmap::owned_by(&fs::canonicalize(folder::INPUTS)?, uid)?, Path::new(LOWER))?;
    mount(Some(folder::WORK), UPPER, NONE, MsFlags::MS_BIND, NONE)?;

    let options = format!("lowerdir={LOWER},upperdir={},workdir={SCRATCH},{OPTIONS}", folder::WORK);
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    Ok(mount(Some("overlay"), folder::WORK, Some("overlay"), flags, Some(&*options))?)
}

/// Tries such an overlay in the new folder `trial`. Enters a mount namespace, so call it in a child process.
pub(super) fn probe(trial: &Path) -> io::Result<()> {
    let run = RunFolder(trial.to_owned());
    fs::create_dir_all(run.path(folder::WORK))?;
    fs::create_dir(run.path("shared"))?;
    fs::create_dir(run.path("shared/folder"))?;
    std::os::unix::fs::symlink("shared", run.path(folder::INPUTS))?;

    // On a file system without extended attributes the mount succeeds, and this does not.
    mount_if_shared(&run, Some(2_000_000_000))?;
    fs::rename(run.path(folder::WORK).join("folder"), run.path(folder::WORK).join("renamed"))
}
