//! A mount namespace for the runner and all that it starts, in which it can replace files of the machine.

use super::namespaces::{create, enter_user_namespace};
use super::{layers, sys};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::CloneFlags;
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{getegid, geteuid};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Proof that this process's mounts do not reach the machine. The machine's later mounts still reach it.
#[derive(Clone)]
pub struct OwnMounts(());

impl OwnMounts {
    /// Moves this process into the namespace, if the machine allows that. It keeps its ids. It must have one thread, and
    /// be dumpable.
    pub fn enter() -> Option<Self> {
        // A child tries first. AppArmor may grant a user namespace but no rights in it, and there is no way back.
        let Some(child) = sys::fork().ok()? else {
            sys::exit_after(|| i32::from(unshare().and_then(|()| mount_memory(Path::new("/etc"))).is_err()))
        };

        let is_allowed = waitpid(child, None) == Ok(WaitStatus::Exited(child, 0));
        (is_allowed && unshare().is_ok()).then_some(Self(()))
    }

    /// Gives existing files other contents, in order. `scratch` is created, and is an empty folder afterwards.
    pub fn replace(&self, files: &[(PathBuf, String)], scratch: &Path) -> io::Result<()> {
        // The copies are in memory, because NFS cannot remove a folder whose files are mounted.
        std::fs::create_dir_all(scratch)?;
        mount_memory(scratch)?;

        let outcome = files.iter().enumerate().try_for_each(|(number, (path, text))| -> io::Result<()> {
            let copy = scratch.join(number.to_string());
            std::fs::write(&copy, text)?;
            std::fs::set_permissions(&copy, Permissions::from_mode(0o444))?;
            Ok(mount(Some(copy.as_path()), path.as_path(), None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
        });

        umount2(scratch, MntFlags::MNT_DETACH)?;
        outcome
    }

    /// Shows the folder `source` in place of the folder `target`, until [`Self::unbind`]. The mount follows `target` if
    /// any process renames that, and ends if one removes it.
    pub fn bind(&self, source: &Path, target: &Path) -> io::Result<()> {
        Ok(mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
    }

    /// Reverses [`Self::bind`], also if files are still open.
    pub fn unbind(&self, target: &Path) -> io::Result<()> {
        Ok(umount2(target, MntFlags::MNT_DETACH)?)
    }

    /// Makes the folder `source` writable at its own path. Changes go to `layer`, which is created, and may be deleted
    /// without unmounting once nothing uses `source`. Fails if `layer` is on NFS, and without root before Linux 5.11.
    pub fn add_layer(&self, source: &Path, layer: &Path) -> io::Result<()> {
        layers::cover(source, layer, geteuid().is_root())
    }
}

fn unshare() -> io::Result<()> {
    if !geteuid().is_root() {
        enter_user_namespace(geteuid(), getegid())?;
    }

    create(CloneFlags::CLONE_NEWNS, "a mount")?;
    Ok(mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?)
}

fn mount_memory(folder: &Path) -> io::Result<()> {
    Ok(mount(Some("tmpfs"), folder, Some("tmpfs"), MsFlags::empty(), Some("mode=700"))?)
}
