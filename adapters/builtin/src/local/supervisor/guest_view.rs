//! The file system of a guest's command under the runner: the system, the site's software, and the run's own folders.
//!
//! Everything keeps its path, because the runner works on the same files from outside, and the site's programs find their
//! libraries by absolute paths. Whatever is not listed does not exist for the command. That covers other runs' folders, the
//! account's home, and the sockets through which Slurm authenticates the account.

use super::environment::OWN_FILES;
use super::etc::{ETC, Etc};
use super::sandbox;
use super::view::{Own, View};
use adapter_contract::FABRIC_FILES;
use nix::mount::{MsFlags, mount};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

/// Where sites install software, and what the drivers of chips and fabrics read.
const SITE: [&str; 10] = [
    "/opt",
    "/apps",
    "/sw",
    "/software",
    "/cvmfs",
    "/nix/store",
    "/sys",
    "/run/nvidia",
    "/run/nvidia-persistenced",
    "/run/nvidia-fabricmanager",
];
/// How the names in `/dev` begin that a run has its own version of, or no use for. Slurm's cgroup restricts the others.
const CLOSED_DEVICES: &str =
    "block char console disk hugepages input kmem kmsg loop mapper mem mqueue port ptmx pts shm tty vcs";
/// An image is shown whole, except for what is the machine's.
const CLOSED_IN_IMAGES: [&str; 5] = ["/dev", "/run/causeway", "/run/munge", "/run/slurm", "/var/spool"];

/// What a guest's command sees beyond the system.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct GuestView {
    /// The folder that it gets as `/tmp`.
    pub tmp: PathBuf,
    pub var_tmp: PathBuf,
    pub shm_bytes: u64,
    pub writable: Vec<PathBuf>,
    pub readable: Vec<PathBuf>,
    /// Left out of any readable folder.
    pub hidden: Vec<PathBuf>,
    /// Whether the current root is the task's image.
    pub is_in_image: bool,
}

impl GuestView {
    /// Makes the view this process's root. It must be in a mount namespace and a PID namespace of its own.
    pub(super) fn enter(self) -> io::Result<()> {
        let mut readable: Vec<PathBuf> = sandbox::SYSTEM.iter().chain(&SITE).map(PathBuf::from).collect();
        readable.extend(FABRIC_FILES.map(PathBuf::from));
        readable.extend(devices()?);
        readable.extend(self.readable.iter().cloned());

        let mut hidden: Vec<PathBuf> = self.hidden.iter().filter_map(|path| path.canonicalize().ok()).collect();
        let etc = if self.is_in_image {
            readable.push(PathBuf::from("/"));
            hidden.extend(CLOSED_IN_IMAGES.map(PathBuf::from));
            PathBuf::from(ETC)
        } else {
            self.copy_etc()?
        };

        let own = Own {
            tmp: self.tmp,
            var_tmp: self.var_tmp,
            shm_bytes: self.shm_bytes.max(sandbox::SHM_BYTES_MIN),
            files: OWN_FILES.map(|name| std::fs::read_to_string(Path::new(ETC).join(name)).unwrap_or_default()),
            renamed: vec![(etc, PathBuf::from(ETC))],
            writable: self.writable,
            ..Own::default()
        };
        let has_own_proc = View::plan(own, readable.iter().map(PathBuf::as_path), &hidden).enter()?;
        if has_own_proc { Ok(()) } else { Err(io::Error::other("cannot mount a /proc of its own")) }
    }

    /// Copies the listed files of `/etc` into memory, and returns the copy.
    fn copy_etc(&self) -> io::Result<PathBuf> {
        let copy = self.tmp.with_extension("etc");
        std::fs::create_dir_all(&copy)?;
        mount(Some("tmpfs"), &copy, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;

        Etc::new(Path::new(ETC), copy.clone(), &[], &self.readable).refresh();
        Ok(copy)
    }
}

/// The character devices in `/dev`, and its folders, such as `dri` and `infiniband`.
fn devices() -> io::Result<Vec<PathBuf>> {
    let mut devices = Vec::new();
    for entry in std::fs::read_dir("/dev")? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let name = entry.file_name();
        let is_closed = CLOSED_DEVICES.split(' ').any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()));

        if !is_closed && (kind.is_char_device() || kind.is_dir()) {
            devices.push(entry.path());
        }
    }
    Ok(devices)
}
