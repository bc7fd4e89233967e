//! `user: root`: makes a run root of a user namespace of its own.
//!
//! The namespace has one user and one group, the run's. So root has rights over what the run owns anyway, and none over
//! the machine or the run's other namespaces. Package managers give files to other users, which do not exist there. A
//! seccomp filter therefore makes `chown` succeed without effect.

use super::namespaces::enter_user_namespace;
use super::sys;
use nix::libc::{self, sock_filter};
use nix::unistd::{Gid, Uid};
use std::fs::File;
use std::io::{self, Write as _};

/// The kernel's `AUDIT_ARCH_*` value for this program, and the calls that change a file's owner.
#[cfg(target_arch = "x86_64")]
const CHOWN: (u32, &[libc::c_long]) =
    (0xC000_003E, &[libc::SYS_fchown, libc::SYS_fchownat, libc::SYS_chown, libc::SYS_lchown]);
#[cfg(target_arch = "aarch64")]
const CHOWN: (u32, &[libc::c_long]) = (0xC000_00B7, &[libc::SYS_fchown, libc::SYS_fchownat]);
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const CHOWN: (u32, &[libc::c_long]) = (0, &[]);

/// Classic BPF: load a word of `seccomp_data`, jump if it equals a constant, return a constant.
const LOAD: u16 = 0x20;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// Offsets in `seccomp_data`.
const CALL_AT: u32 = 0;
const ARCH_AT: u32 = 4;

/// Call this in the image, after dropping privileges and setting `no_new_privs`.
pub(super) fn enter() -> io::Result<()> {
    // A change of the user id gave this process's files in /proc to the machine's root.
    nix::sys::prctl::set_dumpable(true)?;
    enter_user_namespace(Uid::from_raw(0), Gid::from_raw(0))?;
    // apt would switch to the user `_apt` for downloads. An image without apt lacks the folder.
    let config = File::create_new("/etc/apt/apt.conf.d/99causeway");
    let _ = config.and_then(|mut file| file.write_all(b"APT::Sandbox::User \"root\";\n"));
    sys::filter_calls(&ignore_chown())
}

fn ignore_chown() -> Vec<sock_filter> {
    let step = |code: u16, jt: u8, jf: u8, k: u32| sock_filter { code, jt, jf, k };
    let (arch, calls) = CHOWN;
    let count = calls.len() as u8;
    let mut program =
        vec![step(LOAD, 0, 0, ARCH_AT), step(JUMP_IF_EQUAL, 0, count + 1, arch), step(LOAD, 0, 0, CALL_AT)];
    program.extend((1..=count).rev().zip(calls).map(|(skipped, call)| step(JUMP_IF_EQUAL, skipped, 0, *call as u32)));
    // The error number 0 is success.
    program.extend([step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW), step(RETURN, 0, 0, libc::SECCOMP_RET_ERRNO)]);
    program
}
