//! A process that takes over the memory which its creator gives up at an `exec`. Unlike a fork, that copies nothing.
//!
//! ```text
//! creator        clone ... suspended ......... exec
//! intermediate     `-> prepare, clone, exit      | closes the gate
//! placeholder                     `-> read ......'-> body
//! ```
//!
//! The three share their memory, and only one uses it at a time. The intermediate process makes the placeholder an
//! orphan, because a command may wait for all its children.
#![allow(unsafe_code, reason = "clone with shared memory has no safe wrapper")]

use super::sys;
use nix::errno::Errno;
use nix::libc::{self, c_int, c_void};
use nix::unistd::{Pid, dup2_stderr, dup2_stdin, dup2_stdout};
use std::io::{self, PipeReader, PipeWriter};
use std::ptr::null_mut;

/// One mapping holds a guard of the largest page size, the placeholder's stack, and the intermediate process's.
const GUARD_BYTES: usize = 64 << 10;
const PLACEHOLDER_TOP: usize = GUARD_BYTES + (8 << 20);
const INTERMEDIATE_TOP: usize = PLACEHOLDER_TOP + (256 << 10);

type Body = Box<dyn FnOnce() -> io::Result<()>>;

struct Handover<'a> {
    gate: &'a PipeReader,
    prepare: &'a dyn Fn() -> io::Result<()>,
    body: *mut Body,
    stacks: *mut c_void,
}

/// Leaves a process that calls `body` once this one has executed a program or exited, and all others have closed `gate`.
/// This process must have one thread, and `/dev/null` as its standard input.
///
/// `prepare` sets what the placeholder inherits, and must close its copies of `gate` above the standard streams. `body`
/// must fork before it starts a thread, because libc still has the creator's thread id.
pub(super) fn leave(
    gate: &(PipeReader, PipeWriter),
    prepare: &dyn Fn() -> io::Result<()>,
    body: Body,
) -> io::Result<()> {
    // Only the kernel closes this copy, after it has taken this process's memory away.
    std::mem::forget(gate.1.try_clone()?);

    // SAFETY: no thread waits for this one. The kernel would otherwise clear libc's thread id at the `exec`.
    unsafe { libc::syscall(libc::SYS_set_tid_address, null_mut::<c_int>()) };

    let stacks = map_stacks()?;
    let mut handover = Handover { gate: &gate.0, prepare, body: Box::into_raw(Box::new(body)), stacks };
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    // SAFETY: the child has a stack of its own, and this process is suspended until the child has exited.
    let pid =
        unsafe { libc::clone(intermediate, stacks.byte_add(INTERMEDIATE_TOP), flags, (&raw mut handover).cast()) };

    nix::sys::wait::waitpid(Pid::from_raw(Errno::result(pid)?), None)?;
    Ok(())
}

fn map_stacks() -> io::Result<*mut c_void> {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_STACK;

    // SAFETY: the calls affect only the new mapping, which is never unmapped.
    unsafe {
        let stacks = libc::mmap(null_mut(), INTERMEDIATE_TOP, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0);
        Errno::result(stacks)?;
        // Before Linux 6.7, the first use could clear a huge page.
        libc::madvise(stacks, INTERMEDIATE_TOP, libc::MADV_NOHUGEPAGE);
        Errno::result(libc::mprotect(stacks, GUARD_BYTES, libc::PROT_NONE))?;
        Ok(stacks)
    }
}

extern "C" fn intermediate(handover: *mut c_void) -> c_int {
    // SAFETY: the value is in the frame of `leave`, which is suspended.
    let handover = unsafe { &*handover.cast::<Handover<'_>>() };
    if replace_streams(handover.gate).and_then(|()| (handover.prepare)()).is_err() {
        return 1;
    }

    let flags = libc::CLONE_VM | libc::SIGCHLD;
    // SAFETY: the child uses only its own stack until it has the memory to itself.
    unsafe { libc::clone(placeholder, handover.stacks.byte_add(PLACEHOLDER_TOP), flags, handover.body.cast()) };
    0
}

/// Closes the run's logs, for whose end the supervisor waits, and makes the gate the standard input.
fn replace_streams(gate: &PipeReader) -> io::Result<()> {
    dup2_stdout(io::stdin())?;
    dup2_stderr(io::stdin())?;
    Ok(dup2_stdin(gate)?)
}

extern "C" fn placeholder(body: *mut c_void) -> c_int {
    let mut byte = 0_u8;
    // SAFETY: the buffer has one byte. Unlike `read`, a successful `syscall` touches no thread-local memory.
    if unsafe { libc::syscall(libc::SYS_read, libc::STDIN_FILENO, &raw mut byte, 1_usize) } != 0 {
        return 1;
    }

    // SAFETY: `leave` leaked the box, and the end of the pipe shows that no other process has this memory any more.
    let body = unsafe { Box::from_raw(body.cast::<Body>()) };
    sys::exit_after(|| i32::from(body().is_err()))
}
