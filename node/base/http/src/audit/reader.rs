//! Reads the log's files in bounded memory, also while a node writes and rotates them.

use super::FILE;
use super::chain::{Head, Link};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// No record is this long. A longer line is read in pieces, none of which is a record.
const LINE_BYTES_MAX: u64 = 256 << 10;
/// The highest suffix of a rotated file: above the limit of `audit.files_max`.
pub const NUMBER_MAX: u32 = 128;

/// The name of the file with this number: 0 is the current one, and 1 the newest rotated one.
pub fn file_name(number: u32) -> PathBuf {
    if number == 0 { FILE.into() } else { format!("{FILE}.{number}").into() }
}

/// Turns "not found" into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

/// An open file of the log. What is appended later is not read.
#[derive(Debug)]
pub struct LogFile {
    /// The file.
    pub file: File,
    /// Its length.
    pub bytes: u64,
}

impl LogFile {
    /// Takes the file's current length.
    pub fn new(file: File) -> io::Result<Self> {
        Ok(Self { bytes: file.metadata()?.len(), file })
    }

    /// Opens a consistent set of the files in a data folder, the oldest first.
    pub fn open_all(folder: &Path) -> io::Result<Vec<Self>> {
        let current = || if_found(folder.join(FILE).metadata()).map(|found| found.map(|metadata| metadata.ino()));
        loop {
            let before = current()?;
            let (mut files, mut inodes) = (Vec::new(), Vec::new());
            // A rotation only raises numbers, so counting upwards may meet a file twice but misses none.
            for number in 0..=NUMBER_MAX {
                let Some(file) = if_found(File::open(folder.join(file_name(number))))? else { continue };
                let inode = file.metadata()?.ino();
                if !inodes.contains(&inode) {
                    inodes.push(inode);
                    files.push(file);
                }
            }
            // Lengths are taken last, so they include the record of any expiry that happened meanwhile.
            let files = files.into_iter().rev().map(Self::new).collect();
            if current()? == before {
                return files;
            }
        }
    }

    /// Visits each line, with its line break, while `visit` returns true. Returns false if it stopped early.
    pub fn lines(&self, mut visit: impl FnMut(&[u8]) -> bool) -> io::Result<bool> {
        (&self.file).rewind()?;
        let (mut reader, mut line) = (BufReader::with_capacity(64 << 10, (&self.file).take(self.bytes)), Vec::new());
        while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
            if !visit(&line) {
                return Ok(false);
            }
            line.clear();
        }
        Ok(true)
    }

    /// Like [`Self::lines`], but backwards from the offset `end`, and with the offset of each line.
    pub fn lines_before(&self, mut end: u64, mut visit: impl FnMut(u64, &[u8]) -> bool) -> io::Result<bool> {
        let mut chunk = Vec::new();
        while end > 0 {
            let start = end.saturating_sub(LINE_BYTES_MAX);
            chunk.resize((end - start) as usize, 0);
            self.file.read_exact_at(&mut chunk, start)?;
            let first_break = memchr::memchr(b'\n', &chunk[..chunk.len() - 1]);
            let mut rest = &chunk[first_break.filter(|_| start > 0).map_or(0, |at| at + 1)..];
            while let Some((_, head)) = rest.split_last() {
                let (earlier, line) = rest.split_at(memchr::memrchr(b'\n', head).map_or(0, |at| at + 1));
                rest = earlier;
                end -= line.len() as u64;
                if !visit(end, line) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The last line; empty if there is none.
    pub fn last_line(&self) -> io::Result<Vec<u8>> {
        let mut last = Vec::new();
        self.lines_before(self.bytes, |_, line| {
            last = line.to_vec();
            false
        })?;
        Ok(last)
    }

    /// The last chained record.
    pub fn head(&self) -> io::Result<Option<Head>> {
        let mut head = None;
        self.lines_before(self.bytes, |_, line| {
            head = Link::parse(line).map(|link| link.head());
            head.is_none()
        })?;
        Ok(head)
    }
}
