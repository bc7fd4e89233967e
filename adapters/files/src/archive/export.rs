//! Writes a volume as a tar stream, while runs may change it. Unlike `pack`, it keeps every link as it is and follows
//! none, so only a run may unpack the result.

use super::tree::{Folder, kind};
use super::{ArchiveError, header};
use rustix::fs::FileType;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::io::{self, BufReader, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use tar::EntryType;

/// The most entries of one folder, whose names are sorted in memory.
const NAMES_MAX: u64 = 10_000_000;
/// The most files with several names that are remembered. Further ones are written once for each name.
const LINKED_MAX: usize = 1_000_000;

/// Writes the files, folders and links below `root`, of at most `bytes_max` with their holes. One that cannot be read is
/// an error, unless it has vanished. Blocking.
pub fn export(root: &Path, out: &mut dyn Write, bytes_max: u64) -> Result<(), ArchiveError> {
    let mut exporter = Exporter { tar: tar::Builder::new(out), bytes_left: bytes_max, linked: HashMap::new() };
    exporter.add_contents(&Folder::root(root)?)?;
    exporter.tar.into_inner().and_then(|out| out.flush()).map_err(ArchiveError::Write)
}

struct Exporter<'a> {
    tar: tar::Builder<&'a mut dyn Write>,
    bytes_left: u64,
    /// The first name of each file that has several, by inode and change time. An inode may be reused meanwhile.
    linked: HashMap<(u64, i64, i64), PathBuf>,
}

impl Exporter<'_> {
    fn add_contents(&mut self, folder: &Folder) -> Result<(), ArchiveError> {
        for name in folder.list(NAMES_MAX)? {
            match self.add_entry(folder, &name) {
                Err(error) if error.is_not_found() => {}
                added => added?,
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, folder: &Folder, name: &OsStr) -> Result<(), ArchiveError> {
        let path = folder.path().join(name);
        let failed = |error: io::Error| ArchiveError::io(&path, error);
        let stat = folder.stat(name).map_err(failed)?;
        let mtime = u64::try_from(i128::from(stat.st_mtime)).unwrap_or(0);

        match kind(&stat) {
            FileType::Directory => {
                let child = folder.child(name).map_err(failed)?;
                let mode = child.file().metadata().map_err(failed)?.mode();
                let mut head = header(EntryType::Directory, mode, 0, mtime);
                self.tar.append_data(&mut head, &path, io::empty()).map_err(ArchiveError::Write)?;
                self.add_contents(&child)
            }
            FileType::Symlink => {
                let target = folder.read_link(name).map_err(failed)?;
                let mut head = header(EntryType::Symlink, 0o777, 0, mtime);
                self.tar.append_link(&mut head, &path, target).map_err(ArchiveError::Write)
            }
            FileType::RegularFile => self.add_file(folder, name, mtime),
            // Sockets and pipes hold no data.
            _ => Ok(()),
        }
    }

    fn add_file(&mut self, folder: &Folder, name: &OsStr, mtime: u64) -> Result<(), ArchiveError> {
        let path = folder.path().join(name);
        let (file, metadata) = folder.open(name).map_err(|error| ArchiveError::io(&path, error))?;

        let identity = (metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        if let Some(first) = self.linked.get(&identity) {
            let mut head = header(EntryType::Link, metadata.mode(), 0, mtime);
            return self.tar.append_link(&mut head, &path, first).map_err(ArchiveError::Write);
        }
        if metadata.nlink() > 1 && self.linked.len() < LINKED_MAX {
            self.linked.insert(identity, path.clone());
        }

        let length = metadata.len();
        self.bytes_left = self.bytes_left.checked_sub(length).ok_or(ArchiveError::TooLarge(self.bytes_left))?;

        // The header promises this length, so a file that shrinks is padded.
        let content = file.chain(io::repeat(0)).take(length);
        let content = BufReader::with_capacity(length.clamp(1, 256 << 10) as usize, content);
        let mut head = header(EntryType::Regular, metadata.mode(), length, mtime);
        self.tar.append_data(&mut head, &path, content).map_err(ArchiveError::Write)
    }
}
