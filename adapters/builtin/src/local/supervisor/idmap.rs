//! Id-mapped mounts, which show a stored image as the property of one run without touching its files.
//!
//! They need root, and Linux 5.19 to be a layer of an overlay.

use super::sys;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{chdir, getegid, geteuid};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

const NONE: Option<&str> = None;

/// Returns a detached, read-only mount of `folder`, in which the node's files have `id` as their user and group.
pub(super) fn owned_by(folder: &Path, id: u32) -> io::Result<OwnedFd> {
    sys::mapped_mount(folder, &mapping(id)?, false)
}

/// Enters a new mount namespace, in which `id` owns the node's files in `folder` and may change them. On a file system
/// that cannot map ids, such as NFS, the folder's own modes apply.
pub(super) fn lend(folder: &Path, id: u32) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    match mapping(id).and_then(|mapping| sys::mapped_mount(folder, &mapping, true)) {
        Ok(mapped) => sys::attach_mount(&mapped, folder),
        Err(_) => Ok(()),
    }
}

/// Whether [`lend`] can map the ids in `folder`.
pub(super) fn can_lend(folder: &Path, id: u32) -> bool {
    mapping(id).and_then(|mapping| sys::mapped_mount(folder, &mapping, true)).is_ok()
}

/// A user namespace that maps the node's ids to `id`.
fn mapping(id: u32) -> io::Result<File> {
    // The kernel takes the mapping from a user namespace, which only a process can create.
    let (mut ours, mut theirs) = UnixStream::pair()?;
    let Some(helper) = sys::fork()? else {
        drop(ours);
        if unshare(CloneFlags::CLONE_NEWUSER).is_ok() && theirs.write_all(&[0]).is_ok() {
            let _ = theirs.read_exact(&mut [0]);
        }
        sys::exit_now(0)
    };
    drop(theirs);
    let created = ours.read_exact(&mut [0]).map_err(|_| io::Error::other("cannot create a user namespace"));
    let namespace = created.and_then(|()| {
        fs::write(format!("/proc/{helper}/uid_map"), format!("{} {id} 1", geteuid()))?;
        fs::write(format!("/proc/{helper}/gid_map"), format!("{} {id} 1", getegid()))?;
        File::open(format!("/proc/{helper}/ns/user"))
    });
    drop(ours);
    let _ = nix::sys::wait::waitpid(helper, None);
    namespace
}

/// Tries such a mount of `folder` as a layer of an overlay. Enters a mount namespace, so call it in a child process.
pub(super) fn probe(folder: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    let (folder, mapped) = (folder.canonicalize()?, owned_by(folder, 2_000_000_000)?);
    mount(Some("tmpfs"), &folder, Some("tmpfs"), MsFlags::empty(), NONE)?;
    chdir(&folder)?;
    ["mapped", "empty", "root"].into_iter().try_for_each(fs::create_dir)?;
    sys::attach_mount(&mapped, Path::new("mapped"))?;
    Ok(mount(Some("overlay"), "root", Some("overlay"), MsFlags::MS_RDONLY, Some("lowerdir=mapped:empty"))?)
}
