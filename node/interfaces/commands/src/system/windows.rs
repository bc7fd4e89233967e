//! Windows. `unix` describes each function.

use super::INTERRUPT;
use crossterm_winapi::{ConsoleMode, Handle};
use std::fs::{File, Metadata};
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::windows::io::AsHandle as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};

pub(crate) const NULL_DEVICE: &str = "NUL";

const ENABLE_VIRTUAL_TERMINAL_INPUT: u32 = 0x0200;
/// A console sends no signal when its size changes.
const SIZE_CHECK_EVERY: Duration = Duration::from_millis(250);

pub(crate) fn prepare_terminal() {
    // The check also switches the console to escape sequences.
    crossterm::ansi_support::supports_ansi();
}

pub(crate) fn report_keys(is_on: bool) {
    let Ok(console) = Handle::current_in_handle().map(ConsoleMode::from) else { return };
    if let Ok(mode) = console.mode() {
        let others = mode & !ENABLE_VIRTUAL_TERMINAL_INPUT;
        let _ = console.set_mode(if is_on { others | ENABLE_VIRTUAL_TERMINAL_INPUT } else { others });
    }
}

pub(crate) fn read_hidden(label: &str) -> io::Result<Option<Vec<u8>>> {
    if !io::stdin().is_terminal() {
        return Ok(None);
    }

    // In raw mode Ctrl-C is a key, so that echo is always restored.
    crossterm::terminal::enable_raw_mode()?;
    let _ = write!(io::stderr(), "{label}: ");
    let line = read_keys();
    let _ = crossterm::terminal::disable_raw_mode();
    let _ = writeln!(io::stderr());
    line.map(Some)
}

fn read_keys() -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    for key in io::stdin().lock().bytes() {
        match key? {
            b'\r' | b'\n' => break,
            INTERRUPT => return Ok(vec![INTERRUPT]),
            // Backspace removes a whole UTF-8 character.
            0x08 | 0x7f => while line.pop().is_some_and(|byte: u8| byte & 0xc0 == 0x80) {},
            byte => line.push(byte),
        }
    }
    Ok(line)
}

pub(crate) fn discard_typed_lines() -> bool {
    false
}

/// A standard stream. It passes through the standard library, which converts UTF-8 for a console.
pub(crate) trait Standard {
    type Async;

    fn into_async(self) -> Self::Async;
}

impl Standard for io::Stdin {
    type Async = Box<dyn AsyncRead + Send + Unpin>;

    fn into_async(self) -> Self::Async {
        Box::new(tokio::io::stdin())
    }
}

impl Standard for io::Stdout {
    type Async = Box<dyn AsyncWrite + Send + Unpin>;

    fn into_async(self) -> Self::Async {
        Box::new(tokio::io::stdout())
    }
}

impl Standard for io::Stderr {
    type Async = Box<dyn AsyncWrite + Send + Unpin>;

    fn into_async(self) -> Self::Async {
        Box::new(tokio::io::stderr())
    }
}

pub(crate) fn standard<S: Standard>(stream: S) -> io::Result<S::Async> {
    Ok(stream.into_async())
}

/// Fails unless standard output is a file. A pipe would pass for an empty one.
pub(crate) fn stdout_metadata() -> io::Result<Metadata> {
    let metadata = File::from(io::stdout().as_handle().try_clone_to_owned()?).metadata()?;
    let has_time = metadata.modified().is_ok_and(|time| time > std::time::UNIX_EPOCH);
    if has_time { Ok(metadata) } else { Err(io::ErrorKind::Unsupported.into()) }
}

pub(crate) fn is_pipe(_: &Metadata) -> bool {
    false
}

/// Unknown: a download fails when the disk is full.
pub(crate) fn free_bytes(_: &Path) -> Option<u64> {
    None
}

/// Changes of the console's size.
pub(crate) struct Resizes(Option<(u16, u16)>);

impl Resizes {
    pub async fn recv(&mut self) -> Option<()> {
        loop {
            tokio::time::sleep(SIZE_CHECK_EVERY).await;
            let size = crossterm::terminal::size().ok();
            if std::mem::replace(&mut self.0, size) != size {
                return Some(());
            }
        }
    }
}

pub(crate) fn resizes() -> io::Result<Resizes> {
    Ok(Resizes(crossterm::terminal::size().ok()))
}

pub(crate) fn interrupts() -> io::Result<CtrlC> {
    ctrl_c()
}

pub(crate) fn terminations() -> io::Result<CtrlBreak> {
    ctrl_break()
}

pub(crate) fn become_command(command: &mut Command) -> io::Error {
    // Ctrl-C is meant for the command.
    let _ignored = ctrl_c();
    match command.status() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}

pub(crate) fn command_line(words: &[String]) -> io::Result<String> {
    if words.iter().any(|word| word.contains('"')) {
        return Err(io::Error::other("a name or path with a quotation mark cannot be passed to ssh"));
    }

    let quote = |word: &String| match word.contains(' ') || word.is_empty() {
        true => format!("\"{}\"", word.trim_end_matches('\\')),
        false => word.clone(),
    };
    Ok(words.iter().map(quote).collect::<Vec<_>>().join(" "))
}

pub(crate) fn browser() -> Option<Command> {
    // `start` would need a shell, which reads the `&` of a URL.
    let mut command = Command::new("rundll32");
    command.arg("url.dll,FileProtocolHandler");
    Some(command)
}
