//! A mount namespace with the parts of a view that are the same for all runs. The launcher builds it, and each run
//! clones it and adds its own folders. That needs root, and Linux 5.12.
//!
//! It is only a cache: every run still plans its view, and builds it in full if the plan differs from the template's.
//! All that runs share through it is read-only.

use super::{Bind, MQUEUE, OWN_ETC, PLAIN, PROC, PTS, SHM, View, at};
use crate::local::supervisor::sys;
use nix::mount::mount;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

/// What a bind is in the template.
#[derive(PartialEq, Eq)]
enum Slot {
    /// A mount of this file or folder.
    Shared { device: u64, inode: u64 },
    /// An empty mount point.
    Own { is_folder: bool },
}

impl Slot {
    fn of(bind: &Bind, is_shared: bool) -> io::Result<Self> {
        let source = bind.source.metadata()?;
        if is_shared {
            Ok(Self::Shared { device: source.dev(), inode: source.ino() })
        } else {
            Ok(Self::Own { is_folder: source.is_dir() })
        }
    }

    fn is_shared(&self) -> bool {
        matches!(self, Self::Shared { .. })
    }
}

pub(in crate::local::supervisor) struct Template {
    namespace: File,
    /// The device number of its root.
    root_device: u64,
    plan: View,
    /// One for each bind of `plan`.
    slots: Vec<Slot>,
    /// Reports changes of the machine's mounts.
    mountinfo: File,
}

impl Template {
    /// Builds the template of views like `plan`. Only the binds on the targets in `shared` are mounted.
    pub fn build(plan: View, shared: &[&str]) -> io::Result<Self> {
        let mountinfo = File::open("/proc/self/mountinfo")?;
        let is_shared = |bind: &Bind| shared.iter().any(|path| bind.target == Path::new(path));
        let slots = plan.binds.iter().map(|bind| Slot::of(bind, is_shared(bind))).collect::<io::Result<Vec<_>>>()?;
        check_nesting(&plan, &slots)?;

        // The helper sends its name in /proc, and stays until its namespace has been opened.
        let (ours, mut theirs) = UnixStream::pair()?;
        let Some(helper) = sys::fork()? else {
            drop(ours);
            sys::exit_after(|| i32::from(run_helper(&plan, &slots, &mut theirs).is_err()))
        };
        drop(theirs);
        let opened = open_namespace(ours);
        let _ = nix::sys::wait::waitpid(helper, None);

        let (namespace, root_device) = opened?;
        Ok(Self { namespace, root_device, plan, slots, mountinfo })
    }

    /// Whether the machine's mounts have changed since the build. A change is reported only once.
    pub fn poll_outdated(&self) -> bool {
        poll(&mut [PollFd::new(self.mountinfo.as_fd(), PollFlags::POLLPRI)], PollTimeout::ZERO) != Ok(0)
    }

    /// Like [`View::enter`], always with an own `/proc`. Returns `false`, and changes nothing, if `view` does not fit.
    pub fn enter(&self, view: &View) -> io::Result<bool> {
        let Some(own) = self.own_mounts(view) else { return Ok(false) };

        setns(&self.namespace, CloneFlags::CLONE_NEWNS).map_err(at("enter the template of", "/"))?;
        unshare(CloneFlags::CLONE_NEWNS).map_err(at("create a mount namespace", "/"))?;
        // If the node is in a chroot, the namespace's root is still the machine's.
        if Path::new("/").metadata()?.dev() != self.root_device {
            return Err(io::Error::other("the template is not the root of its namespace"));
        }

        for (tree, target) in own {
            sys::attach_mount(&tree, target).map_err(at("mount", target))?;
        }
        if !view.mount_kernel_folders()? {
            return Err(io::Error::other("cannot mount /proc"));
        }

        mount(Some("tmpfs"), OWN_ETC, Some("tmpfs"), PLAIN, Some("mode=755")).map_err(at("mount", OWN_ETC))?;
        view.write_own_files()?;
        super::remount_read_only(Path::new(OWN_ETC), PLAIN).map_err(at("protect", OWN_ETC))?;
        Ok(true)
    }

    /// Detached mounts for the template's mount points, if `view` differs in nothing else.
    fn own_mounts<'a>(&self, view: &'a View) -> Option<Vec<(OwnedFd, &'a Path)>> {
        let planned = self.plan.binds.iter().map(|bind| (bind.target.as_os_str(), bind.writable));
        let wanted = view.binds.iter().map(|bind| (bind.target.as_os_str(), bind.writable));
        if !planned.eq(wanted) || view.links != self.plan.links {
            return None;
        }

        let mut own = Vec::new();
        for (bind, slot) in view.binds.iter().zip(&self.slots) {
            if Slot::of(bind, slot.is_shared()).ok()? != *slot {
                return None;
            }
            if !slot.is_shared() {
                own.push((sys::private_mount(&bind.source, bind.writable).ok()?, bind.target.as_path()));
            }
        }
        Some(own)
    }
}

/// Fails if a run's own mount would cover a part of the template, such as a readable folder in `/tmp`.
fn check_nesting(plan: &View, slots: &[Slot]) -> io::Result<()> {
    let own = plan.binds.iter().zip(slots).filter(|(_, slot)| !slot.is_shared()).map(|(bind, _)| bind.target.as_path());
    let own: Vec<&Path> = own.chain([PTS, SHM, MQUEUE, PROC, OWN_ETC].map(Path::new)).collect();
    let is_covered = |path: &&PathBuf| path.ancestors().skip(1).any(|above| own.contains(&above));

    let mut paths = plan.binds.iter().map(|bind| &bind.target).chain(plan.links.iter().map(|(path, _)| path));
    match paths.find(is_covered) {
        Some(path) => Err(io::Error::other(format!("{} is inside another mount", path.display()))),
        None => Ok(()),
    }
}

fn run_helper(plan: &View, slots: &[Slot], launcher: &mut UnixStream) -> io::Result<()> {
    let name = std::fs::read_link("/proc/self")?;

    plan.enter_empty_root()?;
    for (bind, slot) in plan.binds.iter().zip(slots) {
        match slot {
            Slot::Shared { .. } => super::attach(&bind.source, &bind.target)?,
            Slot::Own { is_folder } => super::create_mount_point(&bind.target, *is_folder)?,
        }
    }
    super::create_own_folders()?;
    super::detach_host()?;

    // First, so that no link is created among the machine's files.
    for (bind, _) in plan.binds.iter().zip(slots).filter(|(_, slot)| slot.is_shared()) {
        sys::protect_tree(&bind.target)?;
    }
    plan.finish_root()?;

    launcher.write_all(name.as_os_str().as_encoded_bytes())?;
    launcher.shutdown(Shutdown::Write)?;
    launcher.read_to_end(&mut Vec::new()).map(drop)
}

/// Returns the helper's mount namespace, and the device number of its root.
fn open_namespace(mut helper: UnixStream) -> io::Result<(File, u64)> {
    let mut name = String::new();
    if helper.read_to_string(&mut name)? == 0 {
        return Err(io::Error::other("cannot mount the template"));
    }

    let process = Path::new(PROC).join(name);
    Ok((File::open(process.join("ns/mnt"))?, process.join("root").metadata()?.dev()))
}
