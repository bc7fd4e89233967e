//! Gives each read-only mount a layer of the run's own (overlayfs), so that libraries can write cache files beside the
//! data. The layer counts towards the run's storage, and is deleted with the run.
//!
//! The folders are created in the layer beforehand, as the run's. The files keep their owners and modes, so the run
//! can read nothing that it could not read before.

use super::view;
use crate::local::folder::RunFolder;
use adapter_contract::job::RunMount;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

/// In the run's folder: what the run has written, by the number of the mount.
pub(super) const WRITTEN: &str = "layers/written";
const LAYERS: &str = "layers";
/// The folders that become writable in all mounts together, those nearest to the top first.
const FOLDERS_MAX: usize = 1024;
/// The entries that are searched for folders: of one folder, and of one mount. A start must not list a whole dataset.
const FOLDER_ENTRIES_MAX: usize = 5_000;
const ENTRIES_MAX: usize = 50_000;
const NONE: Option<&str> = None;

/// Enters a new mount namespace, and replaces the read-only `mounts` by overlays. One that the kernel or a file system
/// refuses stays read-only.
pub(super) fn add(run: &RunFolder, uid: Option<u32>, mounts: &mut [RunMount]) -> io::Result<()> {
    let count = mounts.iter().filter(|mount| !mount.writable).count();
    if count == 0 {
        return Ok(());
    }
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?;
    let mountinfo = fs::read("/proc/self/mountinfo")?;

    for (number, folder) in mounts.iter_mut().enumerate().filter(|(_, mount)| !mount.writable) {
        // An overlay would hide the file systems that are mounted below its source.
        let source = &folder.source;
        let has_mounts = view::mounts(&mountinfo).any(|(point, _)| point != *source && point.starts_with(source));
        if has_mounts || !is_public(source) {
            continue;
        }

        let layer = run.path(WRITTEN).join(number.to_string());
        let created = create_folders(source, &layer, uid, FOLDERS_MAX / count);
        if let Ok(merged) = created.and_then(|()| mount_overlay(run, number, source, uid.is_some())) {
            folder.source = merged;
            folder.writable = true;
        }
    }
    Ok(())
}

/// Mounts an overlay on `source` itself, and creates `layer` for its changes. Both paths are absolute.
pub(super) fn cover(source: &Path, layer: &Path, is_root: bool) -> io::Result<()> {
    let written = layer.join("written");
    let work = layer.join("work");
    let folders = format!("lowerdir={},upperdir={},workdir={}", option(source)?, option(&written)?, option(&work)?);

    fs::create_dir_all(&work)?;
    create_folders(source, &written, None, FOLDERS_MAX)?;
    mount_folders(&folders, source, is_root)
}

/// A path as the value of a mount option, which has no quoting.
fn option(path: &Path) -> io::Result<&str> {
    let text = path.to_str().filter(|text| !text.contains([',', ':', '\\', '"']));
    text.ok_or_else(|| io::Error::other(format!("overlayfs cannot use the path {}", path.display())))
}

/// Whether all users may list and enter the folder.
fn is_public(folder: &Path) -> bool {
    folder.symlink_metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.mode() & 0o005 == 0o005)
}

/// Repeats the public folders of `source` in `layer`, breadth first.
fn create_folders(source: &Path, layer: &Path, uid: Option<u32>, folders_max: usize) -> io::Result<()> {
    let mut queue = VecDeque::from([PathBuf::new()]);
    let mut entries_left = ENTRIES_MAX;

    for _ in 0..folders_max {
        let Some(path) = queue.pop_front() else { break };
        if !is_public(&source.join(&path)) {
            continue;
        }
        fs::create_dir_all(layer.join(&path))?;
        chown(layer.join(&path), uid, uid)?;

        for entry in source.join(&path).read_dir()?.flatten().take(entries_left.min(FOLDER_ENTRIES_MAX)) {
            entries_left -= 1;
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                queue.push_back(path.join(entry.file_name()));
            }
        }
    }
    Ok(())
}

/// Returns the merged folder.
fn mount_overlay(run: &RunFolder, number: usize, source: &Path, is_root: bool) -> io::Result<PathBuf> {
    // The paths are relative because the options have no quoting.
    let folder = run.path(LAYERS).join(number.to_string());
    fs::create_dir(&folder)?;
    nix::unistd::chdir(&folder)?;
    ["lower", "work", "merged"].into_iter().try_for_each(fs::create_dir)?;
    mount(Some(source), "lower", NONE, MsFlags::MS_BIND, NONE)?;

    let folders = format!("lowerdir=lower,upperdir=../../{WRITTEN}/{number},workdir=work");
    mount_folders(&folders, Path::new("merged"), is_root)?;
    Ok(folder.join("merged"))
}

/// Mounts the overlay that the options `folders` describe.
fn mount_folders(folders: &str, point: &Path, is_root: bool) -> io::Result<()> {
    let xattr = if is_root { "" } else { ",userxattr" };
    let attempt = |more: &str| {
        let options = format!("{folders}{xattr}{more}");
        mount(Some("overlay"), point, Some("overlay"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some(&*options))
    };
    // `volatile` (Linux 5.10) spares a sync of the whole disk at the end.
    Ok(attempt(",volatile").or_else(|_| attempt(""))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_private_folder_or_a_link_never_becomes_the_runs() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        for (path, mode) in [("", 0o755), ("train", 0o755), ("train/en", 0o755), ("private", 0o750)] {
            fs::create_dir_all(source.join(path)).unwrap();
            fs::set_permissions(source.join(path), fs::Permissions::from_mode(mode)).unwrap();
        }
        std::os::unix::fs::symlink("train", source.join("link")).unwrap();

        let layer = dir.path().join("layer");
        create_folders(&source, &layer, None, FOLDERS_MAX).unwrap();
        assert_eq!(["train/en", "private", "link"].map(|path| layer.join(path).exists()), [true, false, false]);
    }
}
