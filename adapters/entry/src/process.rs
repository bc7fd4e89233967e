//! Starts a process with the run's folder and variables, on pipes or on a pseudo-terminal.
#![allow(unsafe_code, reason = "the step between fork and exec has no safe wrapper")]

use crate::Entry;
use adapter_stream::exec::Start;
use nix::sys::signal::{SigHandler, SigSet, Signal, signal};
use rustix::fs::{Mode, OFlags};
use rustix::pty::OpenptFlags;
use rustix::termios::Winsize;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

pub(crate) type Reader = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// A started process. It leads a session of its own, and keeps running if this is dropped.
pub(crate) struct Process {
    pub child: Child,
    pub stdin: Writer,
    pub stdout: Reader,
    pub stderr: Reader,
    /// The master side of its terminal.
    pub terminal: Option<OwnedFd>,
}

/// The shell of sessions. It is not a login shell, because `/etc/profile` would replace the run's `PATH`.
pub(crate) fn shell() -> &'static str {
    if Path::new("/bin/bash").exists() { "/bin/bash" } else { "/bin/sh" }
}

pub(crate) fn start(entry: &Entry, start: &Start) -> io::Result<Process> {
    let mut command = Command::new(start.command.first().map_or(shell(), String::as_str));
    command.args(start.command.iter().skip(1)).current_dir(&entry.folder).env_clear();
    command.envs(entry.variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value))));
    let has_terminal = start.terminal.is_some();
    // SAFETY: the closure makes only system calls, and does not allocate.
    unsafe { command.pre_exec(move || detach(has_terminal)) };
    let Some(name) = &start.terminal else {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(stdin), Some(stdout), Some(stderr)) = pipes else { return Err(io::Error::other("no pipe")) };
        let (stdin, stdout, stderr) = (Box::new(stdin), Box::new(stdout), Box::new(stderr));
        return Ok(Process { child, stdin, stdout, stderr, terminal: None });
    };
    let (master, slave) = open_terminal().map_err(|error| io::Error::other(format!("no terminal: {error}")))?;
    resize(&master, start.columns, start.rows);
    let child = command.env("TERM", name).stdin(slave.try_clone()?).stdout(slave.try_clone()?).stderr(slave).spawn()?;
    Ok(Process {
        child,
        stdin: Box::new(pipe::Sender::from_owned_fd_unchecked(master.try_clone()?)?),
        stdout: Box::new(pipe::Receiver::from_owned_fd_unchecked(master.try_clone()?)?),
        stderr: Box::new(tokio::io::empty()),
        terminal: Some(master),
    })
}

pub(crate) fn resize(master: &OwnedFd, columns: u16, rows: u16) {
    let _ =
        rustix::termios::tcsetwinsize(master, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 });
}

/// Returns the master, which does not block, and the slave.
fn open_terminal() -> io::Result<(OwnedFd, OwnedFd)> {
    let master = rustix::pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    rustix::pty::unlockpt(&master)?;
    rustix::fs::fcntl_setfl(&master, OFlags::NONBLOCK)?;
    let name = rustix::pty::ptsname(&master, Vec::new())?;
    let slave = rustix::fs::open(name.as_c_str(), OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
    Ok((master, slave))
}

/// Runs in the child: begins a session, and resets the signals that the node or the platform may have ignored.
fn detach(has_terminal: bool) -> io::Result<()> {
    nix::unistd::setsid()?;
    if has_terminal {
        // SAFETY: standard input is the terminal, and TIOCSCTTY takes no pointer.
        nix::errno::Errno::result(unsafe { nix::libc::ioctl(0, nix::libc::TIOCSCTTY as _, 0) })?;
    }
    for which in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGPIPE] {
        // SAFETY: SIG_DFL runs no code of ours.
        unsafe { signal(which, SigHandler::SigDfl) }?;
    }
    Ok(SigSet::empty().thread_set_mask()?)
}
