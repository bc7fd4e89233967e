//! Decides whether a file's *version*, which is its inode, length and times, will differ after any later edit.
//!
//! The kernel sets the change time at each write, and no program can set it back. That misses an edit in three cases,
//! which [`FileSystems::trust`] rules out before the file is read:
//!
//! | case | what rules it out |
//! |---|---|
//! | The edit falls into the same tick of the kernel's clock as the one before. | A tick has passed since the file was listed. |
//! | A write is in progress, or goes to a mapped page that is dirty already. | No process has the file open for writing, or it is old. |
//! | The file system has no true change time, as FAT and most FUSE mounts. | Only known file systems count. |
//!
//! Only Linux is covered. Elsewhere no version is trusted.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::time::{Duration, Instant, SystemTime};

/// The resolution of times, on file systems that keep fractions of a second and on those that do not.
const FINE_TICK: Duration = Duration::from_millis(20);
const COARSE_TICK: Duration = Duration::from_secs(2);
/// A file that has not changed for this long has no dirty pages, also by the clock of a file server that is a bit off.
const OLD: Duration = Duration::from_secs(3600);

/// One state of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    device: u64,
    inode: u64,
    size_bytes: u64,
    /// Seconds since 1970 and nanoseconds.
    modified: (i64, u32),
    changed: (i64, u32),
}

/// What an unchanged version proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Trust {
    None,
    /// The same content, if the version is that of the opened file. An NFS client caches attributes until then.
    AfterOpening,
    /// The same content.
    Full,
}

/// Where a file system's writers can be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux's file systems are known"))]
enum Kind {
    /// On this machine, where a lease finds them.
    Disk,
    /// The same, and its pages are never written back, so age proves nothing.
    Memory,
    /// On other machines or below an overlay, where a lease does not find them.
    Layered,
    Nfs,
    Unknown,
}

impl Version {
    pub fn of(meta: &Metadata) -> Self {
        let (device, inode, changed) = system::identity(meta);
        Self { device, inode, size_bytes: meta.len(), modified: crate::portable::modified(meta), changed }
    }

    pub fn to_bytes(self) -> Vec<u8> {
        let numbers = [self.device, self.inode, self.size_bytes].map(u64::to_be_bytes);
        let seconds = [self.modified.0, self.changed.0].map(i64::to_be_bytes);
        let nanos = [self.modified.1, self.changed.1].map(u32::to_be_bytes);
        [numbers.as_flattened(), seconds.as_flattened(), nanos.as_flattened()].concat()
    }

    pub fn is_of(self, file: &File) -> bool {
        file.metadata().is_ok_and(|meta| Self::of(&meta) == self)
    }

    fn is_old(self) -> bool {
        let changed = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(self.changed.0.max(0).unsigned_abs()));
        changed.and_then(|time| time.elapsed().ok()).is_some_and(|age| age >= OLD)
    }

    /// Whether a tick has passed since `listed`. It waits for that if hashing the file, at 1 GB/s, takes longer.
    fn await_tick(self, listed: Instant) -> bool {
        let tick = if self.changed.1 == 0 { COARSE_TICK } else { FINE_TICK };
        let left = tick.saturating_sub(listed.elapsed());
        if left > Duration::from_nanos(self.size_bytes) {
            return false;
        }

        std::thread::sleep(left);
        true
    }
}

/// The kinds of the devices that have been seen.
#[derive(Debug, Default)]
pub(super) struct FileSystems(BTreeMap<u64, Kind>);

impl FileSystems {
    /// Call this before reading `file`, which had `version` at the time `listed`. Blocking.
    pub fn trust(&mut self, file: &File, version: Version, listed: Instant) -> Trust {
        let kind = *self.0.entry(version.device).or_insert_with(|| system::kind_of(file));
        let is_old = version.is_old();
        let is_idle = match kind {
            Kind::Disk => is_old || (version.await_tick(listed) && system::has_no_writer(file)),
            Kind::Memory => version.await_tick(listed) && system::has_no_writer(file),
            Kind::Layered | Kind::Nfs => is_old,
            Kind::Unknown => false,
        };

        // The path may lead to another file by now.
        match kind {
            _ if !is_idle || !version.is_of(file) => Trust::None,
            Kind::Nfs => Trust::AfterOpening,
            _ => Trust::Full,
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use super::Kind;
    use nix::libc;
    use std::fs::{File, Metadata};
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::MetadataExt as _;

    /// The magic numbers of ext4, XFS, Btrfs, ZFS, F2FS and bcachefs.
    const DISKS: [u32; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0xca45_1a4e];
    /// Those of overlayfs, Lustre, GPFS and CephFS.
    const LAYERED: [u32; 4] = [0x794c_7630, 0x0bd0_0bd0, 0x4750_4653, 0x00c3_6400];
    const TMPFS: u32 = 0x0102_1994;
    const NFS: u32 = 0x6969;
    const F_SETSIG: libc::c_int = 10;

    /// The device, the inode and the change time.
    pub fn identity(meta: &Metadata) -> (u64, u64, (i64, u32)) {
        (meta.dev(), meta.ino(), (meta.ctime(), meta.ctime_nsec() as u32))
    }

    pub fn kind_of(file: &File) -> Kind {
        match rustix::fs::fstatfs(file).map(|found| found.f_type as u32) {
            Ok(magic) if DISKS.contains(&magic) => Kind::Disk,
            Ok(magic) if LAYERED.contains(&magic) => Kind::Layered,
            Ok(TMPFS) => Kind::Memory,
            Ok(NFS) => Kind::Nfs,
            _ => Kind::Unknown,
        }
    }

    /// Whether no process has the file open or mapped for writing. The kernel grants a read lease only then, and only to
    /// the file's owner.
    #[allow(unsafe_code, reason = "neither nix nor rustix has file leases")]
    pub fn has_no_writer(file: &File) -> bool {
        // SAFETY: the descriptor is open, and these commands take an integer.
        let fcntl = |command: libc::c_int, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) };

        // A writer that arrives during the lease causes a signal. The default one would end this process.
        fcntl(F_SETSIG, libc::SIGURG) == 0
            && fcntl(libc::F_SETLEASE, libc::F_RDLCK) == 0
            && fcntl(libc::F_SETLEASE, libc::F_UNLCK) == 0
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::Kind;
    use std::fs::{File, Metadata};

    pub fn identity(_: &Metadata) -> (u64, u64, (i64, u32)) {
        (0, 0, (0, 0))
    }

    pub fn kind_of(_: &File) -> Kind {
        Kind::Unknown
    }

    pub fn has_no_writer(_: &File) -> bool {
        false
    }
}
