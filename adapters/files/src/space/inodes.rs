//! The inodes of a disk. Nobody claims them ahead, because few writers know how many files they will create.
//!
//! ```text
//! free inodes below    twice the floor    caches give way
//!                      the floor          datasets and inputs are no longer unpacked
//!                      half the floor     the run that takes them is stopped (InodeWatch)
//! ```

use super::{Ledger, ROLE, Role};
use adapter_contract::sync::lock;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::io;
use std::path::Path;

/// The floor is a twentieth of all inodes, up to this.
const FLOOR_MAX: u64 = 500_000;
/// What a small file takes.
const BLOCK_BYTES: u64 = 4096;

/// The inodes of a file system at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inodes {
    /// How many more files and folders fit.
    pub free: u64,
    /// The used and the free ones.
    pub total: u64,
}

impl Inodes {
    /// Reads the disk that has the folder `path`. Returns `None` unless its inodes can run out before its bytes do.
    pub fn of(path: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(path).ok()?;
        let inodes = Self::if_limiting(disk.f_favail, disk.f_files, disk.f_bavail.saturating_mul(disk.f_frsize))?;

        // Some network file systems always report that none is free.
        (inodes.free > 0 || refuses_files(path)).then_some(inodes)
    }

    /// Btrfs reports no inodes. XFS and ZFS derive theirs from the free space, and run out of them only with it.
    fn if_limiting(free: u64, total: u64, free_bytes: u64) -> Option<Self> {
        (total > 0 && free <= total && free.saturating_mul(BLOCK_BYTES) < free_bytes).then_some(Self { free, total })
    }

    /// How many must stay free.
    pub fn floor(self) -> u64 {
        (self.total / 20).min(FLOOR_MAX)
    }
}

fn refuses_files(folder: &Path) -> bool {
    let unnamed = rustix::fs::open(folder, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
    matches!(unnamed, Err(Errno::NOSPC | Errno::DQUOT))
}

/// Whether there are at least `count` files and folders below `folder`.
fn has_entries(folder: &Path, count: u64) -> bool {
    let mut folders = vec![folder.to_owned()];
    let mut found = 0;

    while let Some(folder) = folders.pop() {
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            found += 1;
            if found >= count {
                return true;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(entry.path());
            }
        }
    }
    false
}

impl Ledger {
    fn inodes(&self) -> Option<Inodes> {
        #[cfg(test)]
        if let Some(inodes) = *lock(&self.disk.simulated_inodes) {
            return Some(inodes);
        }

        Inodes::of(self.path.ancestors().find(|path| path.is_dir())?)
    }

    /// Evicts from caches while inodes are scarce. A few large files stay, since they would free almost none.
    pub fn make_inode_headroom(&self) {
        let scarce = || self.inodes().filter(|inodes| inodes.free < inodes.floor() * 2);
        if scarce().is_none() {
            return;
        }

        let must_go = |folder: &Path| scarce().is_some_and(|inodes| has_entries(folder, inodes.floor() / 100));
        for occupant in self.occupants() {
            occupant.reclaim_folders(&must_go);
        }
    }

    /// Fails if fewer inodes than the floor are free, even without the caches.
    pub fn check_inodes(&self) -> io::Result<()> {
        self.make_inode_headroom();
        let Some(inodes) = self.inodes().filter(|inodes| inodes.free < inodes.floor()) else { return Ok(()) };

        let why = format!(
            "the disk has too few inodes for so many files ({} of {} are free, and {} must stay free): pack small \
            files into larger ones, such as tar shards",
            inodes.free,
            inodes.total,
            inodes.floor()
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }
}

/// Call this now and then while creating many files in `folder`. It has no effect outside of a node or worker.
pub(crate) fn check_while_unpacking(folder: &Path) -> io::Result<()> {
    let is_manager = matches!(*lock(&ROLE), Role::Manager { .. });
    if is_manager { Ledger::of(folder).check_inodes() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::super::Occupant;
    use super::*;
    use std::path::PathBuf;
    use std::sync::{Arc, Mutex};

    #[test]
    fn inodes_count_only_if_they_can_run_out_before_the_bytes() {
        assert_eq!(Inodes::if_limiting(0, 0, 1 << 40), None, "btrfs");
        assert_eq!(Inodes::if_limiting(u64::MAX, 1000, 1 << 40), None, "CephFS");
        assert_eq!(Inodes::if_limiting(2048, 9_000_000, 1 << 20), None, "a nearly full XFS");
        assert_eq!(Inodes::if_limiting(0, 9_000_000, 0), None, "a full one");
        assert_eq!(Inodes::if_limiting(0, 20_000, 1 << 30), Some(Inodes { free: 0, total: 20_000 }));
    }

    fn set_free(ledger: &Ledger, free: u64) {
        *lock(&ledger.disk.simulated_inodes) = Some(Inodes { free, total: 20_000 });
    }

    /// Each eviction frees 1500 inodes.
    struct Cache {
        ledger: Ledger,
        folders: Mutex<Vec<PathBuf>>,
    }

    impl Occupant for Cache {
        fn reclaim_folders(&self, must_go: &dyn Fn(&Path) -> bool) {
            lock(&self.folders).retain(|folder| {
                let goes = must_go(folder);
                if goes {
                    set_free(&self.ledger, self.ledger.inodes().unwrap().free + 1500);
                }
                !goes
            });
        }
    }

    #[test]
    fn folders_of_many_files_give_way_until_enough_inodes_are_free() {
        let root = tempfile::tempdir().unwrap();
        let folder = |name: &str, files: u32| {
            let path = root.path().join(name);
            std::fs::create_dir(&path).unwrap();
            (0..files).for_each(|number| std::fs::write(path.join(number.to_string()), "").unwrap());
            path
        };
        let folders = vec![folder("shards", 2), folder("old", 10), folder("new", 10)];

        let ledger = Ledger::simulated(1 << 30);
        let cache = Arc::new(Cache { ledger: ledger.clone(), folders: Mutex::new(folders) });
        ledger.register(Arc::<Cache>::downgrade(&cache));

        set_free(&ledger, 900);
        ledger.check_inodes().unwrap();
        assert_eq!(*lock(&cache.folders), [root.path().join("shards"), root.path().join("new")]);

        lock(&cache.folders).pop();
        set_free(&ledger, 900);
        assert!(ledger.check_inodes().unwrap_err().to_string().contains("too few inodes"));
    }
}
