//! Reads a password or token from a prompt without echo, or from a line of standard input.

pub(crate) use crate::system::discard_typed_lines;

use crate::exit::CliError;
use crate::system::INTERRUPT;
use std::io::{BufRead as _, IsTerminal as _, Read as _};

/// More than the longest password, in bytes.
const BYTES_MAX: u64 = 8 << 10;

/// Reads one line. `label` names it in the prompt and in errors.
pub fn read(label: &str) -> Result<String, CliError> {
    let stdin = std::io::stdin();
    let mut line = Vec::new();
    match crate::system::read_hidden(label)? {
        Some(typed) if typed.ends_with(&[INTERRUPT]) => {
            return Err(CliError::Failed { message: "interrupted".to_owned(), exit: crate::Exit::Failed });
        }
        Some(typed) => line = typed,
        None => drop(stdin.lock().take(BYTES_MAX).read_until(b'\n', &mut line)?),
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
