//! Creates entries in an open folder, on Unix. `by_path` has the same methods for Windows.

use super::tree::Folder;
use rustix::fs::{AtFlags, Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

pub(super) fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// `owner` is a user and group id.
pub(super) fn set_owner(file: &File, owner: Option<u32>) -> io::Result<()> {
    owner.map_or(Ok(()), |id| std::os::unix::fs::fchown(file, Some(id), Some(id)))
}

impl Folder {
    pub(super) fn create_folder(&self, name: &OsStr, mode: u32, owner: Option<u32>) -> io::Result<Self> {
        rustix::fs::mkdirat(self.file(), name, Mode::from_raw_mode(mode as _))?;

        let created = self.child(name)?;
        set_owner(created.file(), owner)?;
        Ok(created)
    }

    pub(super) fn create_file(&self, name: &OsStr, mode: u32) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        Ok(File::from(rustix::fs::openat(self.file(), name, flags, Mode::from_raw_mode(mode as _))?))
    }

    pub(super) fn create_link(&self, name: &OsStr, target: &Path, owner: Option<u32>) -> io::Result<()> {
        rustix::fs::symlinkat(target, self.file(), name)?;

        if let Some(id) = owner {
            let user = Some(Uid::from_raw(id));
            let group = Some(Gid::from_raw(id));
            rustix::fs::chownat(self.file(), name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }

    pub(super) fn create_hard_link(&self, name: &OsStr, from: &Self, source: &OsStr) -> io::Result<()> {
        Ok(rustix::fs::linkat(from.file(), source, self.file(), name, AtFlags::empty())?)
    }

    /// Renames the file at a trusted path into this folder.
    pub(super) fn move_in(&self, from: &Path, name: &OsStr) -> io::Result<()> {
        Ok(rustix::fs::renameat(rustix::fs::CWD, from, self.file(), name)?)
    }

    pub(super) fn rename(&self, from: &OsStr, to: &OsStr) -> io::Result<()> {
        Ok(rustix::fs::renameat(self.file(), from, self.file(), to)?)
    }

    pub(super) fn remove_file(&self, name: &OsStr) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self.file(), name, AtFlags::empty())?)
    }

    pub(super) fn set_mode(&self, mode: u32) -> io::Result<()> {
        set_mode(self.file(), mode)
    }

    /// Sets the modification time of an entry, if that exists.
    pub(super) fn set_time(&self, name: &OsStr, seconds: i64, nanos: u32) -> io::Result<()> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_OMIT },
            last_modification: Timespec { tv_sec: seconds, tv_nsec: nanos.into() },
        };

        match rustix::fs::utimensat(self.file(), name, &times, AtFlags::SYMLINK_NOFOLLOW) {
            // Some network file systems do not let times be set.
            Ok(()) | Err(Errno::NOENT | Errno::PERM | Errno::NOTSUP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
