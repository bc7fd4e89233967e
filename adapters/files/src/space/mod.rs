//! The ledger of a disk. Writers claim space before they use it, and caches give way to them.
//!
//! ```text
//! spare = free space - the floor - what claims have yet to write - what volumes may still write
//! ```
//!
//! The file system is the only record of what is written, so a crash leaves nothing to repair. The node or worker keeps
//! the ledgers in memory ([`manage`]), and the supervisors of its runs reach it through a socket ([`delegate`]).

mod claim;
mod inode_watch;
mod inodes;
mod socket;
#[cfg(test)]
mod tests;

pub use claim::Claim;
pub use inode_watch::{InodeWatch, TooManyFiles};
pub use inodes::Inodes;
pub(crate) use inodes::check_while_unpacking;
pub use socket::{listen, serve};

use adapter_contract::sync::lock;
use claim::Balance;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

/// Up to this size a write needs only the floor, so that large claims hold up no log or small task.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// A claim leaves its own size free above the floor, up to a hundredth of the disk and up to this.
const MARGIN_BYTES_MAX: u64 = 10 << 30;
/// The default floor is a twentieth of the disk, up to this.
const DEFAULT_FLOOR_BYTES_MAX: u64 = 1 << 30;
/// Other writers may take what an eviction has freed, so it is tried this often.
const EVICTIONS_MAX: usize = 3;

static ROLE: Mutex<Role> = Mutex::new(Role::Unmanaged);

/// Where this process's ledgers are.
enum Role {
    /// Each call of [`Ledger::of`] makes a new one, without a floor.
    Unmanaged,
    Manager {
        floor: Option<u64>,
        by_device: BTreeMap<u64, Arc<Disk>>,
    },
    /// The process that listens in this folder has the ledger of the folder's disk.
    Delegate(PathBuf),
}

/// From now on, this process has one ledger for each disk. Without `floor`, that follows from each disk's size.
pub fn manage(floor: Option<u64>) {
    let mut role = lock(&ROLE);
    if !matches!(*role, Role::Manager { .. }) {
        *role = Role::Manager { floor, by_device: BTreeMap::new() };
    }
}

/// From now on, claims on the disk of `folder` go to the process that listens there. While that is down, only the free
/// space limits them.
pub fn delegate(folder: &Path) {
    *lock(&ROLE) = Role::Delegate(folder.to_owned());
}

/// A write does not fit, even without the caches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the disk is full: {needed_bytes} bytes are needed and {available_bytes} are available ({free_bytes} are free, of \
    which {free_bytes_min} must stay free)"
)]
pub struct NoSpace {
    /// The size of the write.
    pub needed_bytes: u64,
    /// The largest claim that would be granted.
    pub available_bytes: u64,
    /// What the file system reports.
    pub free_bytes: u64,
    /// The floor.
    pub free_bytes_min: u64,
}

impl From<NoSpace> for io::Error {
    fn from(error: NoSpace) -> Self {
        Self::new(io::ErrorKind::StorageFull, error)
    }
}

/// Something on a disk that can give space back, or has promised space. Its methods must not claim any.
pub trait Occupant: Send + Sync {
    /// What it could delete now.
    fn reclaimable_bytes(&self) -> u64 {
        0
    }

    /// Deletes at least this much, or all that it can.
    fn reclaim(&self, _bytes: u64) {}

    /// Frees inodes: offers each folder that is unused and can be made again, oldest first, and deletes it if it `must_go`.
    fn reclaim_folders(&self, _must_go: &dyn Fn(&Path) -> bool) {}

    /// Whether all that it deletes can be made again. It then gives way first, and also to [`Ledger::make_headroom`].
    fn is_cache(&self) -> bool {
        false
    }

    /// What it may still write without a claim.
    fn promised_bytes(&self) -> u64 {
        0
    }
}

#[derive(Debug, Default)]
struct Disk {
    /// Held from the check of the free space until the claim that passed it is counted.
    claims: Mutex<Vec<Weak<Balance>>>,
    occupants: Mutex<Vec<Weak<dyn Occupant>>>,
    /// The free and the total bytes.
    #[cfg(test)]
    simulated: Mutex<Option<(u64, u64)>>,
    #[cfg(test)]
    simulated_inodes: Mutex<Option<Inodes>>,
}

/// The state of a disk at one moment.
#[derive(Clone, Copy)]
struct Reading {
    free_bytes: u64,
    /// The floor, the claims and the promises.
    committed_bytes: u64,
    margin_bytes_max: u64,
}

impl Reading {
    /// What must be freed before `bytes` can be claimed.
    fn lacking(self, bytes: u64) -> u64 {
        let needed = bytes.saturating_add(bytes.min(self.margin_bytes_max));
        needed.saturating_add(self.committed_bytes).saturating_sub(self.free_bytes)
    }

    /// The largest claim that fits once `reclaimable_bytes` are freed.
    fn available(self, reclaimable_bytes: u64) -> u64 {
        let spare = self.free_bytes.saturating_add(reclaimable_bytes).saturating_sub(self.committed_bytes);
        spare.saturating_sub(self.margin_bytes_max).max(spare / 2)
    }
}

/// A handle to the ledger of one disk. Its calls block, because they may evict.
#[derive(Debug, Clone)]
pub struct Ledger {
    path: PathBuf,
    floor: u64,
    disk: Arc<Disk>,
    /// The folder in which the process that has the ledger listens, if that is not this one.
    manager: Option<PathBuf>,
}

impl Ledger {
    /// The ledger of the disk that has `path`, or will have it.
    pub fn of(path: &Path) -> Self {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let device = device_of(&path);
        let mut ledger = Self { path, floor: 0, disk: Arc::default(), manager: None };
        let default_floor = ledger.sizes().map_or(0, |(_, total)| (total / 20).min(DEFAULT_FLOOR_BYTES_MAX));

        match &mut *lock(&ROLE) {
            Role::Unmanaged => {}
            Role::Manager { floor, by_device } => {
                ledger.floor = floor.unwrap_or(default_floor);
                ledger.disk = Arc::clone(by_device.entry(device).or_default());
            }
            Role::Delegate(folder) => ledger.manager = (device_of(folder) == device).then(|| folder.clone()),
        }
        ledger
    }

    /// The ledger of an empty disk of this size, whose free space never changes.
    #[cfg(test)]
    pub(crate) fn simulated(bytes: u64) -> Self {
        let disk = Disk { simulated: Mutex::new(Some((bytes, bytes))), ..Disk::default() };
        Self { path: PathBuf::new(), floor: 0, disk: Arc::new(disk), manager: None }
    }

    /// The same ledger, for a writer that must leave `floor` bytes free.
    pub fn keeping(&self, floor: u64) -> Self {
        Self { floor, ..self.clone() }
    }

    /// What must stay free.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Counts `occupant` for as long as it exists.
    pub fn register(&self, occupant: Weak<dyn Occupant>) {
        let mut occupants = lock(&self.disk.occupants);
        occupants.retain(|known| known.strong_count() > 0);
        occupants.push(occupant);
    }

    /// The free and the total bytes of the file system.
    pub fn sizes(&self) -> io::Result<(u64, u64)> {
        #[cfg(test)]
        if let Some(sizes) = *lock(&self.disk.simulated) {
            return Ok(sizes);
        }

        for path in self.path.ancestors() {
            let disk = match rustix::fs::statvfs(path) {
                Err(rustix::io::Errno::NOENT | rustix::io::Errno::NOTDIR) => continue,
                found => found?,
            };
            return Ok((disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize)));
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// What the file system reports, whatever is claimed.
    pub fn free_bytes(&self) -> io::Result<u64> {
        self.sizes().map(|(free, _)| free)
    }

    /// The largest claim that would be granted. Evicts nothing.
    pub fn available_bytes(&self) -> u64 {
        self.check(u64::MAX).err().map_or(u64::MAX, |refusal| refusal.available_bytes)
    }

    /// Claims `bytes`, and evicts as much as that takes. Nothing is evicted for a claim that cannot fit.
    pub fn reserve(&self, bytes: u64) -> Result<Claim, NoSpace> {
        let claim = self.empty_claim();
        claim.grow(bytes)?;
        Ok(claim)
    }

    /// A claim that grows later. Unlike `reserve(0)`, this succeeds on a disk that is below its floor.
    pub fn empty_claim(&self) -> Claim {
        Claim::empty(self.clone())
    }

    /// Like [`Self::reserve`], for a write that follows at once.
    pub fn check(&self, bytes: u64) -> Result<(), NoSpace> {
        self.reserve(bytes).map(drop)
    }

    /// Evicts from caches until `bytes` are spare, or they are empty. This is for programs, which claim nothing.
    pub fn make_headroom(&self, bytes: u64) {
        self.make_inode_headroom();
        if self.lacking(bytes) == 0 {
            return;
        }
        self.measure_claims();

        for cache in self.occupants().iter().filter(|occupant| occupant.is_cache()) {
            let lacking = self.lacking(bytes);
            if lacking > 0 {
                cache.reclaim(lacking);
            }
        }
    }

    /// Caches come first.
    fn occupants(&self) -> Vec<Arc<dyn Occupant>> {
        let mut occupants: Vec<_> = lock(&self.disk.occupants).iter().filter_map(Weak::upgrade).collect();
        occupants.sort_by_key(|occupant| !occupant.is_cache());
        occupants
    }

    fn measure_claims(&self) {
        let claims: Vec<_> = lock(&self.disk.claims).iter().filter_map(Weak::upgrade).collect();
        claims.iter().for_each(|balance| balance.measure());
    }

    fn lacking(&self, bytes: u64) -> u64 {
        self.add_if_spare(&Balance::default(), bytes).err().map_or(0, |reading| reading.lacking(bytes))
    }

    /// Adds `bytes` to a claim if that needs no eviction.
    fn add_if_spare(&self, balance: &Balance, bytes: u64) -> Result<(), Reading> {
        let is_large = bytes > SMALL_BYTES_MAX;
        let mut committed_bytes = self.floor;
        if is_large {
            let occupants = self.occupants();
            committed_bytes = occupants.iter().map(|it| it.promised_bytes()).fold(committed_bytes, u64::saturating_add);
        }

        let claims = lock(&self.disk.claims);
        if is_large {
            let unwritten = claims.iter().filter_map(Weak::upgrade).map(|claim| claim.unwritten_bytes());
            committed_bytes = unwritten.fold(committed_bytes, u64::saturating_add);
        }

        // The claims are read first, so a write in between counts twice instead of not at all.
        let (free_bytes, total_bytes) = self.sizes().unwrap_or_default();
        let margin_bytes_max = (total_bytes / 100).min(MARGIN_BYTES_MAX);
        let reading = Reading { free_bytes, committed_bytes, margin_bytes_max };
        if reading.lacking(bytes) > 0 {
            return Err(reading);
        }

        balance.add(bytes);
        Ok(())
    }

    /// Adds `bytes` to a claim.
    fn add(&self, balance: &Balance, bytes: u64) -> Result<(), NoSpace> {
        if self.add_if_spare(balance, bytes).is_ok() {
            return Ok(());
        }
        self.measure_claims();

        let occupants = self.occupants();
        let mut evictions = 0;
        while let Err(reading) = self.add_if_spare(balance, bytes) {
            let reclaimable_bytes = match evictions {
                EVICTIONS_MAX => 0,
                _ => occupants.iter().map(|it| it.reclaimable_bytes()).fold(0, u64::saturating_add),
            };
            if reclaimable_bytes < reading.lacking(bytes) {
                return Err(NoSpace {
                    needed_bytes: bytes,
                    available_bytes: reading.available(reclaimable_bytes),
                    free_bytes: reading.free_bytes,
                    free_bytes_min: self.floor,
                });
            }

            for occupant in &occupants {
                let lacking = self.lacking(bytes);
                if lacking > 0 {
                    occupant.reclaim(lacking);
                }
            }
            evictions += 1;
        }
        Ok(())
    }
}

fn device_of(path: &Path) -> u64 {
    path.ancestors().find_map(|path| path.metadata().ok()).map_or(0, |metadata| metadata.dev())
}
