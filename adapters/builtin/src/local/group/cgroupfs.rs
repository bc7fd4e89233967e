//! Where the kernel keeps a cgroup's files.
//!
//! On v1 each controller has a hierarchy of its own, so a cgroup is one folder for each controller. On v2 all controllers
//! share one folder, and each of its ancestors must enable them for its children.

use nix::sys::statfs::{CGROUP2_SUPER_MAGIC, statfs};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const V2_ROOT: &str = "/sys/fs/cgroup";
/// A controller on v1, and built into every cgroup on v2.
pub(super) const FREEZER: &str = "freezer";

/// Whether this machine uses v2 alone. A hybrid one has its controllers on v1.
pub(super) fn is_v2() -> bool {
    statfs(V2_ROOT).is_ok_and(|found| found.filesystem_type() == CGROUP2_SUPER_MAGIC)
}

/// A cgroup's folder for one controller.
#[derive(Debug)]
pub(super) struct Folder {
    controller: String,
    /// The mount point of the hierarchy.
    pub root: PathBuf,
    pub path: PathBuf,
}

impl Folder {
    pub fn read(&self, file: &str) -> io::Result<String> {
        fs::read_to_string(self.path.join(file))
    }

    pub fn write(&self, file: &str, value: &str) -> io::Result<()> {
        write_control(&self.path.join(file), value)
    }
}

/// A cgroup, which need not exist.
#[derive(Debug)]
pub(super) struct Cgroup {
    v2: bool,
    pub folders: Vec<Folder>,
}

impl Cgroup {
    /// The cgroup at `path` below the hierarchies' roots. Controllers that are not mounted get no folder.
    pub fn locate(v2: bool, path: &str, controllers: &[&str]) -> Self {
        let source = if v2 { Path::new(V2_ROOT).join("cgroup.controllers") } else { "/proc/self/mountinfo".into() };
        let listing = fs::read(source).unwrap_or_default();
        let listing = String::from_utf8_lossy(&listing);

        let mut folders = Vec::new();
        for controller in controllers {
            let root = if v2 { v2_root(&listing, controller) } else { v1_root(&listing, controller) };
            let Some(root) = root else { continue };

            let path = root.join(path.trim_start_matches('/'));
            folders.push(Folder { controller: (*controller).to_owned(), root, path });
        }
        Self { v2, folders }
    }

    pub fn folder(&self, controller: &str) -> Option<&Folder> {
        self.folders.iter().find(|folder| folder.controller == controller)
    }

    /// Creates the cgroup and its ancestors, unless they exist.
    pub fn create(&self) -> io::Result<()> {
        for folder in &self.folders {
            fs::create_dir_all(&folder.path).map_err(|error| about(&folder.path, &error))?;

            if self.v2 && folder.controller != FREEZER {
                enable_in_ancestors(folder);
            }
        }
        Ok(())
    }

    /// Moves a process, with all its threads, into the cgroup.
    pub fn add(&self, pid: i32) -> io::Result<()> {
        let distinct = if self.v2 { 1 } else { self.folders.len() };
        self.folders.iter().take(distinct).try_for_each(|folder| folder.write("cgroup.procs", &pid.to_string()))
    }

    /// Returns whether the cgroup is gone. The kernel refuses while it has processes.
    pub fn remove(&self) -> bool {
        let mut is_gone = true;
        for folder in &self.folders {
            is_gone &= fs::remove_dir(&folder.path).is_ok() || !folder.path.exists();
        }
        is_gone
    }
}

fn v2_root(available: &str, controller: &str) -> Option<PathBuf> {
    let is_available = controller == FREEZER || available.split_whitespace().any(|name| name == controller);
    is_available.then(|| V2_ROOT.into())
}

/// The first mount of the hierarchy that has `controller`. See proc_pid_mountinfo(5).
fn v1_root(mountinfo: &str, controller: &str) -> Option<PathBuf> {
    mountinfo.lines().find_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let point = mount.split(' ').nth(4)?;

        let mut fields = file_system.split(' ');
        let kind = fields.next()?;
        let options = fields.nth(1)?;
        (kind == "cgroup" && options.split(',').any(|option| option == controller)).then(|| point.into())
    })
}

/// Enables the controller from the root downwards. A delegated user cannot write the upper levels, where systemd has
/// enabled it already, so errors are ignored. If it is missing in the end, so are its files.
fn enable_in_ancestors(folder: &Folder) {
    let ancestors: Vec<&Path> = folder.path.ancestors().skip(1).filter(|path| path.starts_with(&folder.root)).collect();
    for ancestor in ancestors.into_iter().rev() {
        let _ = write_control(&ancestor.join("cgroup.subtree_control"), &format!("+{}", folder.controller));
    }
}

fn write_control(path: &Path, value: &str) -> io::Result<()> {
    let written = fs::File::options().write(true).open(path).and_then(|mut file| file.write_all(value.as_bytes()));
    written.map_err(|error| about(path, &error))
}

fn about(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_v1_controller_is_found_by_its_whole_name() {
        let mountinfo = "\
            30 25 0:26 / /sys/fs/cgroup/unified rw shared:5 - cgroup2 cgroup2 rw,memory\n\
            31 25 0:27 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset\n\
            32 25 0:28 /docker/1 /sys/fs/cgroup/cpu,cpuacct rw shared:7 master:2 - cgroup cgroup rw,cpu,cpuacct\n";

        assert_eq!(v1_root(mountinfo, "cpu"), Some("/sys/fs/cgroup/cpu,cpuacct".into()));
        assert_eq!(v1_root(mountinfo, "memory"), None);
    }

    #[test]
    fn a_v2_controller_is_enabled_in_the_ancestors_only() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("root");
        let path = root.join("runs/one");
        fs::create_dir_all(&path).unwrap();

        let controls: Vec<_> = path.ancestors().take(4).map(|level| level.join("cgroup.subtree_control")).collect();
        for control in &controls {
            fs::write(control, "").unwrap();
        }

        let folder =
            |controller: &str| Folder { controller: controller.to_owned(), root: root.clone(), path: path.clone() };
        Cgroup { v2: true, folders: vec![folder("pids"), folder(FREEZER)] }.create().unwrap();

        let written: Vec<_> = controls.iter().map(|control| fs::read_to_string(control).unwrap()).collect();
        assert_eq!(written, ["", "+pids", "+pids", ""]);
    }
}
