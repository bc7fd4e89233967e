//! Reads a password or token from a prompt without echo, or from a line of standard input.

use crate::exit::CliError;
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};
use std::io::{BufRead as _, IsTerminal as _, Read as _, Write as _};

/// More than the longest password, in bytes.
const BYTES_MAX: u64 = 8 << 10;
const INTERRUPT: u8 = 3;

/// Reads one line. `label` names it in the prompt and in errors.
pub(crate) fn read(label: &str) -> Result<String, CliError> {
    let stdin = std::io::stdin();
    let mut line = Vec::new();
    match tcgetattr(&stdin) {
        Ok(saved) => {
            // Ctrl-C ends the line instead of the process, so that echo is always restored.
            let mut hidden = saved.clone();
            hidden.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
            hidden.control_chars[SpecialCharacterIndices::VEOL as usize] = INTERRUPT;
            tcsetattr(&stdin, SetArg::TCSANOW, &hidden).map_err(std::io::Error::from)?;
            let _ = write!(std::io::stderr(), "{label}: ");
            let read = stdin.lock().fill_buf().map(|typed| line.extend_from_slice(typed));
            let _ = tcsetattr(&stdin, SetArg::TCSANOW, &saved);
            let _ = writeln!(std::io::stderr());
            read?;
            stdin.lock().consume(line.len());
            if line.ends_with(&[INTERRUPT]) {
                return Err(CliError::Failed { message: "interrupted".to_owned(), exit: crate::Exit::Failed });
            }
        }
        Err(_) => drop(stdin.lock().take(BYTES_MAX).read_until(b'\n', &mut line)?),
    }
    parse(&line).map_err(|problem| CliError::usage(format!("{}: {problem}", label.to_lowercase())))
}

/// Reads a new password; twice from a terminal, where it cannot be seen.
pub(crate) fn read_twice(label: &str) -> Result<String, CliError> {
    let password = read(label)?;
    if std::io::stdin().is_terminal() && read("Repeat it")? != password {
        return Err(CliError::usage("the passwords differ"));
    }
    Ok(password)
}

/// Discards the lines that were pasted after the one read, which the shell would run. Returns whether there were any.
pub(crate) fn discard_typed_lines() -> bool {
    use nix::poll::{PollFd, PollFlags, poll};
    use std::os::fd::AsFd as _;
    let stdin = std::io::stdin();
    let is_waiting = poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], 50_u8).is_ok_and(|ready| ready > 0);
    let _ = nix::sys::termios::tcflush(&stdin, nix::sys::termios::FlushArg::TCIFLUSH);
    is_waiting
}

/// Removes the line ending, and the byte order mark that Windows tools write. Spaces are part of a password.
fn parse(line: &[u8]) -> Result<String, &'static str> {
    if line.len() as u64 >= BYTES_MAX {
        return Err("the line is too long");
    }
    let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0')).ok_or("expected UTF-8 text")?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err("expected it on a line of standard input"),
        secret => Ok(secret.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_endings_and_byte_order_marks_are_not_part_of_a_password() {
        for line in [" 口令 x ", " 口令 x \n", " 口令 x \r\n", "\u{feff} 口令 x \r\n"] {
            assert_eq!(parse(line.as_bytes()).as_deref(), Ok(" 口令 x "));
        }
        for line in [&b""[..], b"\n", b"\xff\xfea\0", b"a\0b\0", &[b'x'; BYTES_MAX as usize]] {
            assert!(parse(line).is_err(), "{line:?}");
        }
    }
}
