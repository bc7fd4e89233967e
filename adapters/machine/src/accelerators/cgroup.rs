//! The `devices` controller of cgroup v1, as a further barrier on machines with accelerators. Drivers also consult it
//! when a device is reached through a control node. Cgroup v2 has no such files.

use super::Grant;
use nix::sys::stat::{major, minor};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

const ROOT: &str = "/sys/fs/cgroup/devices";
/// null, zero, full, random, urandom, tty, ptmx and pseudo-terminals.
const USUAL: [&str; 8] = ["1:3", "1:5", "1:7", "1:8", "1:9", "5:0", "5:2", "136:*"];

/// The folder of the cgroup `group`, which is relative to the controller's root.
pub fn folder(group: &str) -> PathBuf {
    Path::new(ROOT).join(group)
}

/// Moves this process into `group`, in which it can open only the usual devices and those of `grant`. Does nothing on
/// a machine without accelerators, or if the controller is missing or not writable.
pub fn enter(group: &str, grant: &Grant) -> io::Result<()> {
    let folder = folder(group);
    let is_usable = grant.is_restricting() && Path::new(ROOT).join("devices.list").exists();
    if !is_usable || std::fs::create_dir_all(&folder).is_err() {
        return Ok(());
    }
    // The rules are written once, because resetting them would briefly lock out the run's other processes.
    if std::fs::read_to_string(folder.join("cgroup.procs"))?.is_empty() {
        // This needs CAP_SYS_ADMIN.
        if std::fs::write(folder.join("devices.deny"), "a").is_err() {
            return Ok(());
        }
        let nodes = grant.nodes.iter().filter_map(|node| node.source.metadata().ok());
        let nodes = nodes.filter(|meta| meta.file_type().is_char_device());
        let own = nodes.map(|meta| format!("{}:{}", major(meta.rdev()), minor(meta.rdev())));
        for numbers in USUAL.map(str::to_owned).into_iter().chain(own) {
            std::fs::write(folder.join("devices.allow"), format!("c {numbers} rw"))?;
        }
    }
    std::fs::write(folder.join("cgroup.procs"), "0")
}
