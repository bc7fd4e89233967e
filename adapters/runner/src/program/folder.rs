//! The runner's folder, and the short path by which the command reaches its temporary folder.

use super::Setting;
use adapter_contract::ticket::DIR_VARIABLE;
use cpi::reason::{Reason, ReasonCode};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

/// Where the short link may be created. A container with a read-only root still has `/dev/shm`.
const LINK_PARENTS: [&str; 3] = ["/tmp", "/dev/shm", "/var/tmp"];
/// A file in the folder that names its machine, and that its runner keeps locked.
const LOCK_FILE: &str = "runner.lock";

/// Creates the folder and its subfolder `work`, and returns the latter. A failure is the provider's.
pub(super) fn create(setting: &Setting) -> Result<PathBuf, Reason> {
    let work = setting.folder.join("work");
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&work).map_err(|error| {
        let parent = setting.folder.parent().unwrap_or(&setting.folder).display();
        Reason::new(ReasonCode::DiskFull, format!("the job cannot write in {parent} ({DIR_VARIABLE}): {error}"))
    })?;

    setting.folder_lock.get_or_init(|| {
        let lock = claim(&setting.folder, &setting.host).ok()?;
        let (own, host) = (setting.folder.clone(), setting.host.clone());
        tokio::task::spawn_blocking(move || remove_abandoned(&own, &host));
        Some(lock)
    });
    Ok(work)
}

/// Marks `folder` as in use until the returned file is closed.
fn claim(folder: &Path, host: &str) -> io::Result<File> {
    let mut file = File::create(folder.join(LOCK_FILE))?;
    file.try_lock()?;
    // Other runners test the lock only after they have read this line.
    writeln!(file, "{host}")?;
    Ok(file)
}

/// Removes the folders next to `own` whose runners were killed.
fn remove_abandoned(own: &Path, host: &str) {
    let Some(entries) = own.parent().and_then(|parent| parent.read_dir().ok()) else { return };
    for entry in entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("causeway-")) {
        let folder = entry.path();
        if folder != own && is_abandoned(&folder, host).unwrap_or(false) {
            remove_download(&folder);
            let _ = adapter_builtin::local::remove_tree(&folder);
        }
    }
}

/// Removes `causeway-runner.RUN.*`, into which a Slurm job downloaded the runner of `causeway-RUN-INSTANCE`.
fn remove_download(folder: &Path) {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let Some((run, _)) = name.strip_prefix("causeway-").and_then(|rest| rest.rsplit_once('-')) else { return };
    let Some(entries) = folder.parent().and_then(|parent| parent.read_dir().ok()) else { return };

    let prefix = format!("causeway-runner.{run}.");
    for entry in entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)) {
        if is_own_folder(&entry.path()) {
            let _ = adapter_builtin::local::remove_tree(&entry.path());
        }
    }
}

fn is_own_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == nix::unistd::geteuid().as_raw())
}

fn is_abandoned(folder: &Path, host: &str) -> io::Result<bool> {
    if !is_own_folder(folder) {
        return Ok(false);
    }

    // A shared file system may not show the locks of other machines.
    let file = File::options().read(true).write(true).open(folder.join(LOCK_FILE))?;
    Ok(io::read_to_string(&file)?.strip_suffix('\n') == Some(host) && file.try_lock().is_ok())
}

/// Creates the subfolder `tmp` and returns a path to it, through a short link if one can be created. Programs bind Unix
/// sockets below `TMPDIR`, and their paths are limited to 107 bytes.
pub(super) fn create_tmp(setting: &Setting) -> io::Result<PathBuf> {
    std::fs::create_dir_all(setting.folder.join("tmp"))?;
    let link = links(setting).find(|link| symlink(&setting.folder, link).is_ok());
    Ok(link.as_ref().unwrap_or(&setting.folder).join("tmp"))
}

/// Removes the folder and its link.
pub(super) fn remove(mut setting: Setting) {
    // NFS cannot remove a folder with an open file.
    setting.folder_lock.take();

    for link in links(&setting).filter(|link| link.read_link().is_ok_and(|target| target == setting.folder)) {
        let _ = std::fs::remove_file(link);
    }
    let _ = adapter_builtin::local::remove_tree(&setting.folder);
}

fn links(setting: &Setting) -> impl Iterator<Item = PathBuf> {
    // The folder's name shows other digits of the instance, so other users cannot take this name first.
    let name = format!("cw-{}", &setting.instance[8..16]);
    LINK_PARENTS.into_iter().map(move |parent| Path::new(parent).join(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_folders_of_this_machines_dead_runners_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let folders = ["own", "live", "dead", "remote", "unmarked"].map(|name| {
            let folder = parent.path().join(format!("causeway-{name}"));
            std::fs::create_dir(&folder).unwrap();
            folder
        });
        let [own, live, dead, remote, _] = &folders;
        let _lock = claim(live, "n1").unwrap();
        claim(dead, "n1").unwrap().unlock().unwrap();
        claim(remote, "n2").unwrap().unlock().unwrap();

        remove_abandoned(own, "n1");
        assert_eq!(folders.map(|folder| folder.exists()), [true, true, false, true, true]);
    }

    #[test]
    fn a_dead_runners_download_is_removed_with_its_folder() {
        let parent = tempfile::tempdir().unwrap();
        let names = ["causeway-t-1-0a1b2c3d", "causeway-runner.t-1.abc", "causeway-runner.t-10.abc"];
        let folders = names.map(|name| parent.path().join(name));
        for folder in &folders {
            std::fs::create_dir(folder).unwrap();
        }
        claim(&folders[0], "n1").unwrap().unlock().unwrap();

        remove_abandoned(&parent.path().join("causeway-own"), "n1");
        assert_eq!(folders.map(|folder| folder.exists()), [false, false, true]);
    }
}
