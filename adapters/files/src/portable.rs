//! Paths, modes and times of files on each operating system of the client.
//!
//! A run's paths are bytes with `/` between their names. On Windows, a byte that a name cannot have is written as `%XX`,
//! so `..\x` and `C:x` are ordinary names that stay in their folder.

use std::fs::Metadata;
use std::io::Read as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

pub use system::{changed, local_path, mode_of, path_bytes, path_from_bytes, read_exact_at};

/// Names that open a device on Windows, in any case and with any extension. `COM` and `LPT` are followed by a digit.
const DEVICES: [&str; 6] = ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"];

/// The modification time, in seconds since 1970 and nanoseconds.
pub fn modified(metadata: &Metadata) -> (i64, u32) {
    match metadata.modified().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH) {
        Ok(after) => (after.as_secs().cast_signed(), after.subsec_nanos()),
        Err(before) => match (before.duration().as_secs().cast_signed(), before.duration().subsec_nanos()) {
            (seconds, 0) => (-seconds, 0),
            (seconds, nanos) => (-seconds - 1, 1_000_000_000 - nanos),
        },
    }
}

/// The mode of a file from a system without modes. Scripts with a `#!` line and Linux programs are executable.
pub fn mode_by_content(path: &Path, metadata: &Metadata) -> u32 {
    if !metadata.is_file() {
        return 0o755;
    }

    let mut head = Vec::new();
    let _ = std::fs::File::open(path).and_then(|file| file.take(4).read_to_end(&mut head));
    if head.starts_with(b"#!") || head == b"\x7fELF" { 0o755 } else { 0o644 }
}

/// A run's path as it is written on Windows. Its slashes, `.` and `..` stay as they are.
pub fn windows_path(path: &[u8]) -> String {
    path.split(|byte| *byte == b'/').map(windows_name).collect::<Vec<_>>().join("/")
}

fn windows_name(name: &[u8]) -> String {
    let escape = |byte: u8| format!("%{byte:02X}");
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\0'..='\x1f' | '<' | '>' | ':' | '"' | '\\' | '|' | '?' | '*' => text.push_str(&escape(letter as u8)),
                _ => text.push(letter),
            }
        }
        text.extend(chunk.invalid().iter().copied().map(escape));
    }

    // Windows drops a final dot or space.
    if text.ends_with(['.', ' ']) && text != "." && text != ".." {
        let last = text.pop().unwrap_or_default();
        text.push_str(&escape(last as u8));
    }
    if is_device(&text) {
        let first = text.remove(0);
        text.insert_str(0, &escape(first as u8));
    }
    text
}

fn is_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default().trim_end_matches(' ').to_ascii_uppercase();
    let port = stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT"));

    DEVICES.contains(&stem.as_str())
        || port.is_some_and(|port| port.chars().count() == 1 && "0123456789¹²³".contains(port))
}

#[cfg(unix)]
mod system {
    use std::borrow::Cow;
    use std::ffi::OsStr;
    use std::fs::{File, Metadata};
    use std::io;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::{FileExt, MetadataExt as _};
    use std::path::{Path, PathBuf};
    use std::time::{Duration, SystemTime};

    /// A local path as a run has it.
    pub fn path_bytes(path: &Path) -> Cow<'_, [u8]> {
        Cow::Borrowed(path.as_os_str().as_bytes())
    }

    /// A path that a program on this machine has printed.
    pub fn path_from_bytes(bytes: &[u8]) -> PathBuf {
        OsStr::from_bytes(bytes).into()
    }

    /// A run's path as it is written on this machine.
    pub fn local_path(bytes: &[u8]) -> PathBuf {
        path_from_bytes(bytes)
    }

    /// The permission bits with which the file at a path is sent.
    pub fn mode_of(_: &Path, metadata: &Metadata) -> u32 {
        metadata.mode() & 0o777
    }

    /// When a file was last written, created or moved.
    pub fn changed(metadata: &Metadata) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::new(metadata.ctime().max(0) as u64, metadata.ctime_nsec() as u32)
    }

    /// Fills `buffer` from `offset` on. Several threads may read one file.
    pub fn read_exact_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        FileExt::read_exact_at(file, buffer, offset)
    }
}

#[cfg(windows)]
mod system {
    use std::borrow::Cow;
    use std::fs::{File, Metadata};
    use std::io;
    use std::os::windows::fs::FileExt as _;
    use std::path::{Path, PathBuf};
    use std::time::SystemTime;

    pub use super::mode_by_content as mode_of;

    pub fn path_bytes(path: &Path) -> Cow<'_, [u8]> {
        Cow::Owned(path.to_string_lossy().replace('\\', "/").into_bytes())
    }

    pub fn path_from_bytes(bytes: &[u8]) -> PathBuf {
        String::from_utf8_lossy(bytes).into_owned().into()
    }

    pub fn local_path(bytes: &[u8]) -> PathBuf {
        super::windows_path(bytes).into()
    }

    pub fn changed(metadata: &Metadata) -> SystemTime {
        metadata.modified().ok().max(metadata.created().ok()).unwrap_or(SystemTime::UNIX_EPOCH)
    }

    pub fn read_exact_at(file: &File, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let count = file.seek_read(buffer, offset)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }

            buffer = &mut buffer[count..];
            offset += count as u64;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_windows_would_misread_are_escaped() {
        for (path, written) in [
            (&br"..\..\x"[..], "..%5C..%5Cx"),
            (b"C:/logs/10:00.txt", "C%3A/logs/10%3A00.txt"),
            (b"nul/Com1.tar.gz/aux .c", "%6Eul/%43om1.tar.gz/%61ux .c"),
            (b".. /end./caf\xe9", "..%20/end%2E/caf%E9"),
            ("./../模型/console/com10/50%".as_bytes(), "./../模型/console/com10/50%"),
        ] {
            assert_eq!(windows_path(path), written);
        }
    }

    #[test]
    fn without_modes_scripts_and_programs_are_executable() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");

        for (content, mode) in [("#!/bin/sh\n", 0o755), ("\x7fELF\x02", 0o755), ("# notes", 0o644), ("", 0o644)] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(mode_by_content(&path, &path.metadata().unwrap()), mode, "{content}");
        }
    }
}
