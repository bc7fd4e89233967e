//! Wrappers for unsafe system calls. They are sound here because the launcher and the supervisors are single-threaded.
#![allow(unsafe_code, reason = "system calls without a safe wrapper, in processes of one thread")]

use nix::errno::Errno;
use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use nix::unistd::{ForkResult, Pid};
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// Forks; `None` in the child.
pub(super) fn fork() -> nix::Result<Option<Pid>> {
    // SAFETY: only called in single-threaded processes (`supervisor::main` starts no threads), so the child cannot
    // inherit a lock held by another thread.
    match unsafe { nix::unistd::fork() }? {
        ForkResult::Parent { child } => Ok(Some(child)),
        ForkResult::Child => Ok(None),
    }
}

/// Restores a signal's default disposition. Rust ignores SIGPIPE, and executed programs would inherit that.
pub(super) fn default_signal(which: Signal) {
    // SAFETY: SIG_DFL runs no code of ours.
    let _ = unsafe { signal(which, SigHandler::SigDfl) };
}

/// Exits without running exit handlers, which a forked child shares with its parent.
pub(super) fn exit_now(code: i32) -> ! {
    // SAFETY: files are written through unbuffered descriptors, so nothing is left to flush.
    unsafe { libc::_exit(code) }
}

/// Runs the body of a forked child and exits with its code. A panic must not unwind into the parent's frames.
pub(super) fn exit_after(body: impl FnOnce() -> i32) -> ! {
    exit_now(std::panic::catch_unwind(std::panic::AssertUnwindSafe(body)).unwrap_or(101))
}

/// Closes all descriptors except `kept` and the standard streams. Only for a forked child that ends with [`exit_now`].
pub(super) fn close_all_but(kept: RawFd) -> io::Result<()> {
    let names = std::fs::read_dir("/proc/self/fd")?.flatten();
    let open: Vec<RawFd> = names.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for fd in open.into_iter().filter(|fd| *fd > 2 && *fd != kept) {
        // SAFETY: the owners of these descriptors are in stack frames that the child never returns to.
        unsafe { libc::close(fd) };
    }
    Ok(())
}

/// Like [`close_all_but`], also in a sandbox that hides `/proc`. `kept` is not a standard stream.
pub(super) fn close_others(kept: RawFd) -> io::Result<()> {
    let close = |first: RawFd, last: RawFd| {
        // SAFETY: the owners of these descriptors are in stack frames that the child never returns to.
        first > last || unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) } == 0
    };
    // The call needs Linux 5.9.
    if close(3, kept - 1) && close(kept + 1, RawFd::MAX) { Ok(()) } else { close_all_but(kept) }
}

/// Brings up the loopback interface of this network namespace.
pub(super) fn raise_loopback() -> io::Result<()> {
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    let mut ifr_name = [0; libc::IFNAMSIZ];
    ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    let request = libc::ifreq { ifr_name, ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_flags: libc::IFF_UP as _ } };
    // SAFETY: SIOCSIFFLAGS reads one `ifreq`, and uses only its name and flags.
    Errno::result(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) })?;
    Ok(())
}

/// Makes `command` start in a network namespace.
pub(super) fn in_network(command: &mut Command, namespace: File) {
    // SAFETY: the closure makes one system call and does not allocate.
    unsafe { command.pre_exec(move || Ok(setns(&namespace, CloneFlags::CLONE_NEWNET)?)) };
}

/// Makes `command` join `namespaces` in order, and then enter `folder`, which joining a mount namespace leaves.
pub(super) fn in_namespaces(command: &mut Command, namespaces: Vec<File>, folder: &Path) -> io::Result<()> {
    let folder = CString::new(folder.as_os_str().as_encoded_bytes())?;
    let join = move || -> io::Result<()> {
        for namespace in &namespaces {
            setns(namespace, CloneFlags::empty())?;
        }
        Ok(nix::unistd::chdir(folder.as_c_str())?)
    };

    // SAFETY: the closure makes only system calls and does not allocate, so the parent may have threads.
    unsafe { command.pre_exec(join) };
    Ok(())
}

/// Makes `command` start in a new mount namespace, from which no mount or unmount propagates to the machine.
pub(super) fn isolate_mounts(command: &mut Command) {
    let isolate = || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        Ok(mount(None::<&str>, c"/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?)
    };
    // SAFETY: the closure makes two system calls and does not allocate.
    unsafe { command.pre_exec(isolate) };
}

/// The kernel's `struct mount_attr`.
#[repr(C)]
#[derive(Default)]
struct MountAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    user_namespace: u64,
}

const PROTECTED: u64 = libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID;
/// `MS_PRIVATE`, whose type differs between processors.
const PRIVATE: u64 = 1 << 18;

fn open_tree(path: &Path, flags: libc::c_uint) -> io::Result<OwnedFd> {
    let path = CString::new(path.as_os_str().as_encoded_bytes())?;
    let flags = flags | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path ends with NUL.
    let fd = Errno::result(unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) })?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Changes a mount and all mounts below it.
fn set_attributes(tree: &OwnedFd, attributes: &MountAttributes) -> io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | libc::AT_RECURSIVE;
    let size = size_of::<MountAttributes>();
    // SAFETY: the kernel reads `size` bytes of the attributes.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            flags,
            std::ptr::from_ref(attributes),
            size,
        )
    })?;
    Ok(())
}

/// Returns a detached mount of `folder`, whose owners are translated by the user namespace `mapping`.
pub(super) fn mapped_mount(folder: &Path, mapping: &File, writable: bool) -> io::Result<OwnedFd> {
    let access = if writable { libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV } else { libc::MOUNT_ATTR_RDONLY };
    let set = libc::MOUNT_ATTR_IDMAP | access;

    let tree = open_tree(folder, libc::OPEN_TREE_CLONE)?;
    set_attributes(&tree, &MountAttributes { set, user_namespace: mapping.as_raw_fd() as u64, ..Default::default() })?;
    Ok(tree)
}

/// Returns a detached mount of `path`, to and from which nothing propagates. Only a read-only one includes the mounts
/// below `path`.
pub(super) fn private_mount(path: &Path, writable: bool) -> io::Result<OwnedFd> {
    let depth = if writable { 0 } else { libc::AT_RECURSIVE.cast_unsigned() };
    let set = if writable { 0 } else { PROTECTED };

    let tree = open_tree(path, libc::OPEN_TREE_CLONE | depth)?;
    set_attributes(&tree, &MountAttributes { set, propagation: PRIVATE, ..Default::default() })?;
    Ok(tree)
}

/// Makes the mount at `point` and all below it read-only.
pub(super) fn protect_tree(point: &Path) -> io::Result<()> {
    set_attributes(&open_tree(point, 0)?, &MountAttributes { set: PROTECTED, ..Default::default() })
}

/// Attaches a detached mount at `target`.
pub(super) fn attach_mount(tree: &OwnedFd, target: &Path) -> io::Result<()> {
    let (path, flags) = (CString::new(target.as_os_str().as_encoded_bytes())?, libc::MOVE_MOUNT_F_EMPTY_PATH);
    // SAFETY: both paths end with NUL.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_move_mount, tree.as_raw_fd(), c"".as_ptr(), libc::AT_FDCWD, path.as_ptr(), flags)
    })?;
    Ok(())
}

/// Irreversibly applies a seccomp filter to this process and its descendants.
pub(super) fn filter_calls(filter: &[libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let mode = libc::c_ulong::from(libc::SECCOMP_SET_MODE_FILTER);
    let apply = |flags: libc::c_ulong| {
        // SAFETY: the kernel only copies `len` instructions, and checks them.
        Errno::result(unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) })
    };

    // Without this flag, Linux 4.17 to 5.15 turns off speculation for a filtered process, which slows computing down.
    // Older kernels reject the flag.
    match apply(libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW) {
        Err(Errno::EINVAL) => apply(0)?,
        applied => applied?,
    };
    Ok(())
}

/// Keeps executed programs from inheriting `CAP_NET_BIND_SERVICE`, which a node without root needs for port 443.
pub(super) fn withhold_privileged_ports() {
    const CAP_NET_BIND_SERVICE: libc::c_ulong = 10;
    let lower = libc::PR_CAP_AMBIENT_LOWER as libc::c_ulong;
    let unused: libc::c_ulong = 0;
    // SAFETY: the call takes only integers. It fails only on a kernel without ambient capabilities.
    unsafe { libc::prctl(libc::PR_CAP_AMBIENT, lower, CAP_NET_BIND_SERVICE, unused, unused) };
}

/// Gives up all capabilities.
pub(super) fn drop_capabilities() -> io::Result<()> {
    const VERSION_3: u32 = 0x2008_0522;
    let (mut header, sets) = ([VERSION_3, 0], [0_u32; 6]);
    // SAFETY: version 3 takes a header of version and process id, and two groups of three 32-bit sets.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) })?;
    Ok(())
}
