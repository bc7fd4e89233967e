//! Starts a process with the run's folder and variables, on pipes or on a pseudo-terminal.
#![allow(unsafe_code, reason = "the step between fork and exec, and ignoring a signal, have no safe wrapper")]

use crate::Entry;
use crate::terminal::{Pair, Terminal};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigHandler, SigSet, Signal, signal};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

const BASH: &str = "/bin/bash";
const LOGIN: &str = include_str!("login.sh");
/// Starts an interactive login shell that reads the script `$1` in place of the profiles. In POSIX mode, bash reads only
/// the file that `ENV` names.
const BASH_LOGIN: &str = r#"HISTFILE=${HISTFILE-$HOME/.bash_history} ENV=/dev/fd/3 exec -l "$0" --posix 3< <(
  echo 'exec 3<&-; unset ENV; export -n HISTFILE; set +o posix; shopt -u inherit_errexit 2>/dev/null'; printf %s "$1")"#;

pub(crate) type Reader = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// How a session was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Exec,
    Ssh,
}

/// What a session starts.
#[derive(Debug)]
pub(crate) struct Program {
    /// The program and its arguments. Empty for a login shell.
    pub command: Vec<OsString>,
    pub terminal: Option<Terminal>,
    pub protocol: Protocol,
}

/// A started process. It leads a session of its own, and keeps running if this is dropped.
pub(crate) struct Process {
    pub child: Child,
    pub stdin: Writer,
    pub stdout: Reader,
    pub stderr: Reader,
    /// The master side of its terminal.
    pub terminal: Option<OwnedFd>,
}

/// The shell of sessions.
pub(crate) fn shell() -> &'static str {
    if Path::new(BASH).exists() { BASH } else { "/bin/sh" }
}

/// Makes a write beyond the limit on file sizes fail, in this process and its children, instead of killing the writer.
pub(crate) fn survive_refused_writes() {
    // SAFETY: SIG_IGN runs no code of ours.
    let _ = unsafe { signal(Signal::SIGXFSZ, SigHandler::SigIgn) };
}

fn login_shell(has_terminal: bool) -> Command {
    let mut command = Command::new(shell());
    if has_terminal && shell() == BASH {
        // Without `--norc`, bash would read ~/.bashrc already for this command, as it does for any that sshd starts.
        command.args(["--norc", "-c", BASH_LOGIN, BASH, LOGIN]);
    } else {
        command.args((shell() == BASH).then_some("--norc")).args(["-c", r#"eval "$1"; exec "$0""#, shell(), LOGIN]);
    }
    command
}

fn command_of(entry: &Entry, program: &Program) -> Command {
    let has_terminal = program.terminal.is_some();
    let mut command = program.command.first().map_or_else(|| login_shell(has_terminal), Command::new);
    command.args(program.command.iter().skip(1)).current_dir(&entry.folder).env_clear();
    command.envs(entry.variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value))));

    if program.protocol == Protocol::Ssh {
        // bash reads ~/.bashrc for a command if it finds SSH_CLIENT and is the outermost shell. A stream has no addresses.
        command.env("SSH_CLIENT", "127.0.0.1 0 22").env("SSH_CONNECTION", "127.0.0.1 0 127.0.0.1 22");
        command.env_remove("SHLVL");
    }

    let may_write = entry.check_writable().is_ok();
    // SAFETY: the closure makes only system calls, and does not allocate.
    unsafe { command.pre_exec(move || detach(has_terminal, may_write)) };
    command
}

pub(crate) fn start(entry: &Entry, program: &Program) -> io::Result<Process> {
    let mut command = command_of(entry, program);
    let Some(terminal) = &program.terminal else {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(stdin), Some(stdout), Some(stderr)) = pipes else { return Err(io::Error::other("no pipe")) };
        let (stdin, stdout, stderr) = (Box::new(stdin), Box::new(stdout), Box::new(stderr));
        return Ok(Process { child, stdin, stdout, stderr, terminal: None });
    };

    let opened = terminal.open().map_err(|error| io::Error::other(format!("no terminal: {error}")));
    let Pair { master, slave, path } = opened?;
    command.env("TERM", &terminal.name).envs((program.protocol == Protocol::Ssh).then_some(("SSH_TTY", path)));

    let child = command.stdin(slave.try_clone()?).stdout(slave.try_clone()?).stderr(slave).spawn()?;
    Ok(Process {
        child,
        stdin: Box::new(pipe::Sender::from_owned_fd_unchecked(master.try_clone()?)?),
        stdout: Box::new(pipe::Receiver::from_owned_fd_unchecked(master.try_clone()?)?),
        stderr: Box::new(tokio::io::empty()),
        terminal: Some(master),
    })
}

/// Runs in the child: begins a session, and resets the signals that the node or the platform may have ignored.
fn detach(has_terminal: bool, may_write: bool) -> io::Result<()> {
    nix::unistd::setsid()?;
    if has_terminal {
        // SAFETY: standard input is the terminal, and TIOCSCTTY takes no pointer.
        nix::errno::Errno::result(unsafe { nix::libc::ioctl(0, nix::libc::TIOCSCTTY as _, 0) })?;
    }
    if !may_write {
        setrlimit(Resource::RLIMIT_FSIZE, 0, getrlimit(Resource::RLIMIT_FSIZE)?.1)?;
    }
    for which in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGPIPE] {
        // SAFETY: SIG_DFL runs no code of ours.
        unsafe { signal(which, SigHandler::SigDfl) }?;
    }
    Ok(SigSet::empty().thread_set_mask()?)
}
