//! Copies a staged checkpoint to another file system, with its links, holes, modes and times.

use rustix::fs::{AtFlags, CWD, SeekFrom, Timespec, Timestamps};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

/// Creates `target` as a copy of `source`, which no program may be changing.
pub(super) fn copy_tree(source: &Path, target: &Path) -> io::Result<()> {
    copy_entry(source, target, &mut BTreeMap::new())
}

/// `copies` has the first copy of each file with several names, by inode.
fn copy_entry(source: &Path, target: &Path, copies: &mut BTreeMap<u64, PathBuf>) -> io::Result<()> {
    let meta = source.symlink_metadata()?;

    if meta.is_dir() {
        fs::create_dir(target)?;
        for entry in source.read_dir()? {
            let entry = entry?;
            copy_entry(&entry.path(), &target.join(entry.file_name()), copies)?;
        }
    } else if meta.is_symlink() {
        symlink(source.read_link()?, target)?;
    } else if let Some(first) = copies.get(&meta.ino()) {
        return fs::hard_link(first, target);
    } else {
        copy_data(&File::open(source)?, &File::create_new(target)?, meta.len())?;
        if meta.nlink() > 1 {
            copies.insert(meta.ino(), target.to_owned());
        }
    }

    if !meta.is_symlink() {
        fs::set_permissions(target, meta.permissions())?;
    }
    copy_time(&meta, target)
}

fn copy_data(mut source: &File, mut target: &File, length: u64) -> io::Result<()> {
    let mut offset = 0;
    while offset < length {
        let start = match rustix::fs::seek(source, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        offset = rustix::fs::seek(source, SeekFrom::Hole(start))?;

        source.seek(io::SeekFrom::Start(start))?;
        target.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut source.take(offset - start), &mut target)?;
    }

    target.set_len(length)?;
    // NFS reports a full disk only when the data is flushed.
    target.sync_data()
}

fn copy_time(meta: &Metadata, target: &Path) -> io::Result<()> {
    let time = Timespec { tv_sec: meta.mtime(), tv_nsec: meta.mtime_nsec() };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, target, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
