//! The runner's folder, and the short path by which the command reaches its temporary folder.
//!
//! Programs store absolute paths in checkpoints and homes, so the folder has the same name in every run of a job or
//! workspace. It always starts empty, so whoever names another's job gets none of its files.
//!
//! On a shared file system, another rank or another continuation of the job may have that name. The runner then works in
//! a folder of its own and mounts that over the name, which only its own processes see. It leaves a *guest file* in the
//! covered folder, which keeps that mount point from being removed. A runner that cannot mount uses another name.

use super::Setting;
use crate::proto;
use adapter_contract::ticket::DIR_VARIABLE;
use adapter_contract::volume::{HOME_VARIABLE, VOLUME_IDS_VARIABLE};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::TASK_VARIABLE;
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
/// Begins the name of a guest file. The name of the guest's own folder follows.
const GUEST_PREFIX: &str = "runner.guest.";

/// How a runner has the name that all runs of its job use.
pub(super) enum StableFolder {
    /// It has created the folder.
    Created(PathBuf),
    /// It has mounted its own folder there.
    Mounted(PathBuf),
}

impl StableFolder {
    pub fn path(&self) -> &Path {
        let (Self::Created(path) | Self::Mounted(path)) = self;
        path
    }
}

/// Creates the folder and its subfolder `work`, and returns the latter. A failure is the provider's.
pub(super) fn create(setting: &Setting, order: &proto::Order) -> Result<PathBuf, Reason> {
    let parent = setting.own_folder.parent().unwrap_or(&setting.own_folder);
    setting.stable_folder.get_or_init(|| {
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(parent);
        stable_names(setting, order).into_iter().find_map(|name| acquire(setting, parent.join(name)))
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
/// The Kubernetes plugin writes a job's first name into its pod's passwd entry.
fn stable_names(setting: &Setting, order: &proto::Order) -> Vec<String> {
    let volumes = order.env.get(VOLUME_IDS_VARIABLE).filter(|_| order.env.contains_key(HOME_VARIABLE));
    let home = volumes.and_then(|ids| ids.split(',').next()?.parse::<TaskId>().ok());
    let job = order.env.get(TASK_VARIABLE).and_then(|id| id.parse().ok());

    let Some(id) = home.or(job) else { return Vec::new() };
    let of_rank = setting.rank.map(|rank| format!("causeway-{id}.{rank}"));
    std::iter::once(format!("causeway-{id}")).chain(of_rank).collect()
}

fn acquire(setting: &Setting, folder: PathBuf) -> Option<StableFolder> {
    // The runner that has the name may give it up between the two steps.
    for _ in 0..2 {
        if take(&folder, &setting.host) {
            return Some(StableFolder::Created(folder));
        }
        if cover(setting, &folder).is_ok() {
            return Some(StableFolder::Mounted(folder));
        }
    }
    None
}

/// Mounts the runner's own folder over `folder`, which is another runner's.
fn cover(setting: &Setting, folder: &Path) -> io::Result<()> {
    let mounts = setting.mounts.as_ref().filter(|_| is_own_folder(folder)).ok_or(io::ErrorKind::Unsupported)?;
    let own = &setting.own_folder;
    let guest_file = folder.join(format!("{GUEST_PREFIX}{}", own.file_name().unwrap_or_default().to_string_lossy()));

    // A guest file without its folder counts as stale, so the folder comes first.
    DirBuilder::new().mode(0o700).create(own)?;
    let covered = std::fs::write(guest_file, "").and_then(|()| mounts.bind(own, folder));
    if covered.is_err() {
        let _ = std::fs::remove_dir(own);
        release_name(folder);
    }
    covered
}

/// Moves all but the guest files from `folder` to the new folder `target`, and releases the name. Renaming `folder`
/// itself would take the guests' mounts with it.
fn vacate(folder: &Path, target: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(target)?;
    let mut names: Vec<_> = folder.read_dir()?.flatten().map(|entry| entry.file_name()).collect();
    names.retain(|name| !name.to_string_lossy().starts_with(GUEST_PREFIX));

    // Whichever folder has the lock file is removed later if this runner dies.
    names.sort_by_key(|name| name == LOCK_FILE);
    for name in names {
        if std::fs::rename(folder.join(&name), target.join(&name)).is_err() {
            let _ = adapter_builtin::local::remove_tree(&folder.join(name));
        }
    }

    release_name(folder);
    Ok(())
}

/// Removes the guest files of runners whose folders are gone, and then `folder` if that leaves it empty.
fn release_name(folder: &Path) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name();
        let guest = name.to_str().and_then(|name| name.strip_prefix(GUEST_PREFIX));
        if guest.is_some_and(|guest| matches!(folder.with_file_name(guest).try_exists(), Ok(false))) {
            let _ = std::fs::remove_file(entry.path());
        }
    }

    let _ = std::fs::remove_dir(folder);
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

/// Moves the files of a dead runner of this machine, so that their removal cannot hit the next folder of that name.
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
    vacate(folder, &moved)?;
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
    let _ = links(setting).find(|link| symlink(setting.folder(), link).is_ok());
    Ok(tmp_path(setting))
}

/// The path that [`create_tmp`] has returned.
pub(super) fn tmp_path(setting: &Setting) -> PathBuf {
    let link = links(setting).find(|link| link.read_link().is_ok_and(|target| target == setting.folder()));
    link.as_deref().unwrap_or(setting.folder()).join("tmp")
}

/// Removes the folder and its link.
pub(super) fn remove(mut setting: Setting) {
    let folder = setting.folder().to_owned();
    for link in links(&setting).filter(|link| link.read_link().is_ok_and(|target| target == folder)) {
        let _ = std::fs::remove_file(link);
    }

    // The next run may want the name before the files are gone.
    let stable = setting.stable_folder.take().flatten();
    let is_moved = match &stable {
        Some(StableFolder::Created(_)) => vacate(&folder, &setting.own_folder).is_ok(),
        Some(StableFolder::Mounted(_)) => setting.mounts.as_ref().is_some_and(|mounts| mounts.unbind(&folder).is_ok()),
        None => true,
    };

    // NFS cannot remove a folder with an open file.
    setting.folder_lock.take();
    let _ = adapter_builtin::local::remove_tree(if is_moved { &setting.own_folder } else { &folder });
    if matches!(stable, Some(StableFolder::Mounted(_))) {
        release_name(&folder);
    }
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
    fn a_name_stays_for_as_long_as_a_guest_uses_it() {
        let parent = tempfile::tempdir().unwrap();
        let [folder, guest, moved] = ["causeway-job", "causeway-guest", "moved"].map(|name| parent.path().join(name));
        std::fs::create_dir_all(folder.join("work")).unwrap();
        std::fs::create_dir(&guest).unwrap();
        std::fs::write(folder.join(format!("{GUEST_PREFIX}causeway-guest")), "").unwrap();

        vacate(&folder, &moved).unwrap();
        assert!(moved.join("work").exists());
        assert_eq!(folder.read_dir().unwrap().count(), 1);

        std::fs::remove_dir(&guest).unwrap();
        release_name(&folder);
        assert!(!folder.exists());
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
