//! Linux and macOS.

use super::INTERRUPT;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::termios::{FlushArg, LocalFlags, SetArg, SpecialCharacterIndices, tcflush, tcgetattr, tcsetattr};
use std::fs::{File, Metadata};
use std::io::{self, BufRead as _, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The file that discards what is written to it.
pub(crate) const NULL_DEVICE: &str = "/dev/null";

/// Makes the terminal obey escape sequences, which it does already.
pub(crate) fn prepare_terminal() {}

/// Makes a terminal in raw mode report keys as escape sequences, which it does already.
pub(crate) fn report_keys(_: bool) {}

/// Prompts for a line without echo. It ends in [`INTERRUPT`] after Ctrl-C. `None` if standard input is no terminal.
pub(crate) fn read_hidden(label: &str) -> io::Result<Option<Vec<u8>>> {
    let stdin = io::stdin();
    let Ok(saved) = tcgetattr(&stdin) else { return Ok(None) };

    // Ctrl-C ends the line instead of the process, so that echo is always restored.
    let mut hidden = saved.clone();
    hidden.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
    hidden.control_chars[SpecialCharacterIndices::VEOL as usize] = INTERRUPT;
    tcsetattr(&stdin, SetArg::TCSANOW, &hidden)?;

    let _ = write!(io::stderr(), "{label}: ");
    let read = stdin.lock().fill_buf().map(<[u8]>::to_vec);
    let _ = tcsetattr(&stdin, SetArg::TCSANOW, &saved);
    let _ = writeln!(io::stderr());

    let line = read?;
    stdin.lock().consume(line.len());
    Ok(Some(line))
}

/// Discards the lines that were pasted after the one read, which the shell would run. Returns whether there were any.
pub(crate) fn discard_typed_lines() -> bool {
    let stdin = io::stdin();
    let is_waiting = poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], 50_u8).is_ok_and(|ready| ready > 0);
    let _ = tcflush(&stdin, FlushArg::TCIFLUSH);
    is_waiting
}

/// A standard stream of this program, unbuffered and asynchronous.
pub(crate) fn standard(stream: impl AsFd) -> io::Result<tokio::fs::File> {
    Ok(tokio::fs::File::from_std(stream.as_fd().try_clone_to_owned()?.into()))
}

pub(crate) fn stdout_metadata() -> io::Result<Metadata> {
    File::from(io::stdout().as_fd().try_clone_to_owned()?).metadata()
}

pub(crate) fn is_pipe(metadata: &Metadata) -> bool {
    metadata.file_type().is_fifo()
}

/// The space on the disk of `path` that this user may take.
#[allow(clippy::useless_conversion, reason = "the count has 32 bits on macOS")]
pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
    let disk = nix::sys::statvfs::statvfs(path).ok()?;
    Some(u64::from(disk.blocks_available()) * disk.fragment_size())
}

pub(crate) fn resizes() -> io::Result<Signal> {
    signal(SignalKind::window_change())
}

pub(crate) fn interrupts() -> io::Result<Signal> {
    signal(SignalKind::interrupt())
}

pub(crate) fn terminations() -> io::Result<Signal> {
    signal(SignalKind::terminate())
}

/// Continues as `command`. Returns only if it cannot be started.
pub(crate) fn become_command(command: &mut Command) -> io::Error {
    command.exec()
}

/// A command line for OpenSSH's `ProxyCommand`.
pub(crate) fn command_line(words: &[String]) -> io::Result<String> {
    shlex::try_join(words.iter().map(String::as_str)).map_err(io::Error::other)
}

/// The command that opens a URL, if this machine has a desktop.
pub(crate) fn browser() -> Option<Command> {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if cfg!(target_os = "macos") {
        return (!is_set("SSH_CONNECTION")).then(|| Command::new("open"));
    }
    (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")).then(|| Command::new("xdg-open"))
}
