//! The runner's folder, and the short path by which the command reaches its temporary folder.
//!
//! Programs store absolute paths in checkpoints and homes, so the folder has the same name at every start of a task or
//! workspace. If another runner has that name, as on a shared file system, the folder gets one of its own.

use super::Setting;
use crate::proto;
use adapter_contract::ticket::DIR_VARIABLE;
use adapter_contract::volume::{HOME_VARIABLE, VOLUME_IDS_VARIABLE};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

/// Where the short link may be created. A container with a read-only root still has `/dev/shm`.
const LINK_PARENTS: [&str; 3] = ["/tmp", "/dev/shm", "/var/tmp"];
/// A file in the folder that names its machine, and that its runner keeps locked.
const LOCK_FILE: &str = "runner.lock";
/// A file in the folder that names its run.
const RUN_FILE: &str = "runner.run";

/// Creates the folder and its subfolder `work`, and returns the latter. A failure is the provider's.
pub(super) fn create(setting: &Setting, order: &proto::Order) -> Result<PathBuf, Reason> {
    let parent = setting.own_folder.parent().unwrap_or(&setting.own_folder);
    setting.stable_folder.get_or_init(|| {
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(parent);
        let mut folders = stable_names(setting, order).into_iter().map(|name| parent.join(name));
        folders.find(|folder| take(folder, &setting.host))
    });

    let work = setting.folder().join("work");
    let create = |folder: &Path| {
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(|error| {
            let parent = parent.display();
            Reason::new(ReasonCode::DiskFull, format!("the job cannot write in {parent} ({DIR_VARIABLE}): {error}"))
        })
    };
    create(setting.folder())?;
    super::shared::SharedFolder::join(setting, order)?;
    create(&work)?;

    setting.folder_lock.get_or_init(|| {
        let _ = std::fs::write(setting.folder().join(RUN_FILE), &setting.run);
        let lock = claim(setting.folder(), &setting.host).ok()?;
        let (own, host) = (setting.folder().to_owned(), setting.host.clone());
        tokio::task::spawn_blocking(move || remove_abandoned(&own, &host));
        Some(lock)
    });
    Ok(work)
}

/// The names to try. Each start of a workspace is a new task, but has the same home, which is its first volume.
/// The Kubernetes plugin writes a task's first name into its pod's passwd entry.
fn stable_names(setting: &Setting, order: &proto::Order) -> Vec<String> {
    let volumes = order.env.get(VOLUME_IDS_VARIABLE).filter(|_| order.env.contains_key(HOME_VARIABLE));
    let home = volumes.and_then(|ids| ids.split(',').next()?.parse::<TaskId>().ok());
    let task = adapter_contract::run_key::key_of(&setting.run).map(|key| key.task);

    let Some(id) = home.or(task) else { return Vec::new() };
    let of_rank = setting.rank.map(|rank| format!("causeway-{id}.{rank}"));
    std::iter::once(format!("causeway-{id}")).chain(of_rank).collect()
}

/// Creates `folder`, in place of one that a dead runner has left. Returns false if it is another's.
fn take(folder: &Path, host: &str) -> bool {
    if let Ok(Some(moved)) = move_if_abandoned(folder, host) {
        tokio::task::spawn_blocking(move || remove_moved(&moved));
    }
    DirBuilder::new().mode(0o700).create(folder).is_ok()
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
        if folder != own
            && let Ok(Some(moved)) = move_if_abandoned(&folder, host)
        {
            remove_moved(&moved);
        }
    }
}

/// Renames the folder of a dead runner of this machine, so that its removal cannot hit the next folder of that name.
fn move_if_abandoned(folder: &Path, host: &str) -> io::Result<Option<PathBuf>> {
    if !is_own_folder(folder) {
        return Ok(None);
    }

    // A shared file system may not show the locks of other machines.
    let path = folder.join(LOCK_FILE);
    let file = File::options().read(true).write(true).open(&path)?;
    let is_abandoned = io::read_to_string(&file)?.strip_suffix('\n') == Some(host) && file.try_lock().is_ok();
    // Another runner may have replaced the folder since the file was opened.
    if !is_abandoned || path.metadata()?.ino() != file.metadata()?.ino() {
        return Ok(None);
    }

    let moved = folder.with_file_name(format!("causeway-{}-{:08x}", run_of(folder), rand::random::<u32>()));
    std::fs::rename(folder, &moved)?;
    Ok(Some(moved))
}

/// The run that a folder belongs to. The folders of earlier releases have it only in their names.
fn run_of(folder: &Path) -> String {
    let noted = std::fs::read_to_string(folder.join(RUN_FILE)).ok();
    noted.filter(|run| adapter_contract::run_key::key_of(run).is_some()).unwrap_or_else(|| {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let run = name.strip_prefix("causeway-").and_then(|rest| rest.rsplit_once('-'));
        run.map_or("unknown", |(run, _)| run).to_owned()
    })
}

/// Removes a dead runner's folder, and `causeway-runner.RUN.*`, into which its Slurm job downloaded it.
fn remove_moved(folder: &Path) {
    let prefix = format!("causeway-runner.{}.", run_of(folder));
    let entries = folder.parent().and_then(|parent| parent.read_dir().ok()).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)) {
        if is_own_folder(&entry.path()) {
            let _ = adapter_builtin::local::remove_tree(&entry.path());
        }
    }

    let _ = adapter_builtin::local::remove_tree(folder);
}

fn is_own_folder(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == nix::unistd::geteuid().as_raw())
}

/// Creates the subfolder `tmp` and returns a path to it, through a short link if one can be created. Programs bind Unix
/// sockets below `TMPDIR`, and their paths are limited to 107 bytes.
pub(super) fn create_tmp(setting: &Setting) -> io::Result<PathBuf> {
    std::fs::create_dir_all(setting.folder().join("tmp"))?;
    let link = links(setting).find(|link| symlink(setting.folder(), link).is_ok());
    Ok(link.as_deref().unwrap_or(setting.folder()).join("tmp"))
}

/// Removes the folder and its link.
pub(super) fn remove(mut setting: Setting) {
    let folder = setting.folder().to_owned();
    for link in links(&setting).filter(|link| link.read_link().is_ok_and(|target| target == folder)) {
        let _ = std::fs::remove_file(link);
    }

    // The next run may want the name before the files are gone.
    let is_moved = std::fs::rename(&folder, &setting.own_folder).is_ok();
    // NFS cannot remove a folder with an open file.
    setting.folder_lock.take();
    let _ = adapter_builtin::local::remove_tree(if is_moved { &setting.own_folder } else { &folder });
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

    #[tokio::test]
    async fn a_name_is_taken_from_a_dead_runner_but_not_from_a_live_one() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("causeway-task");
        assert!(take(&folder, "n1"));
        let lock = claim(&folder, "n1").unwrap();
        assert!(!take(&folder, "n1"));

        lock.unlock().unwrap();
        assert!(!take(&folder, "n2"));
        assert!(take(&folder, "n1"));
        assert_eq!(folder.read_dir().unwrap().count(), 0);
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
