//! A claim on a disk, and the count of what it has yet to write.

use super::socket::Connection;
use super::{Ledger, NoSpace};
use adapter_contract::sync::lock;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// If counting a folder takes longer than this, the next count waits for [`PAUSE_FACTOR`] times as long.
const SLOW_COUNT: Duration = Duration::from_millis(100);
const PAUSE_FACTOR: u32 = 20;

/// The ledger's side of a claim.
#[derive(Debug, Default)]
pub(super) struct Balance {
    unwritten_bytes: AtomicU64,
    followed: Mutex<Option<FollowedFolder>>,
}

#[derive(Debug)]
struct FollowedFolder {
    path: PathBuf,
    /// The most that a count has found.
    bytes: u64,
    count_at: Instant,
}

impl Balance {
    pub fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    pub fn add(&self, bytes: u64) {
        self.unwritten_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn subtract(&self, bytes: u64) {
        let rest = |unwritten: u64| Some(unwritten.saturating_sub(bytes));
        let _ = self.unwritten_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, rest);
    }

    /// Counts the growth of the followed folder as written.
    pub fn measure(&self) {
        let began = Instant::now();
        let Ok(mut followed) = self.followed.try_lock() else { return };
        let Some(folder) = followed.as_mut().filter(|folder| folder.count_at <= began) else { return };

        let bytes = bytes_in(&folder.path).max(folder.bytes);
        self.subtract(bytes - folder.bytes);
        folder.bytes = bytes;

        if began.elapsed() > SLOW_COUNT {
            folder.count_at = began + began.elapsed() * PAUSE_FACTOR;
        }
    }
}

fn bytes_in(folder: &Path) -> u64 {
    crate::volume::used_bytes(folder, || true).unwrap_or(0)
}

/// Space that other writers leave alone, until it is written or this is dropped.
#[derive(Debug)]
pub struct Claim {
    ledger: Ledger,
    balance: Arc<Balance>,
    /// The connection to the process that has the ledger, if that is another one and responds.
    manager: Mutex<Option<Connection>>,
}

impl Claim {
    pub(super) fn empty(ledger: Ledger) -> Self {
        let balance = Arc::new(Balance::default());
        let mut claims = lock(&ledger.disk.claims);
        claims.retain(|claim| claim.strong_count() > 0);
        claims.push(Arc::downgrade(&balance));
        drop(claims);

        let manager = ledger.manager.as_deref().and_then(|folder| Connection::open(folder).ok());
        Self { ledger, balance, manager: Mutex::new(manager) }
    }

    /// The same claim, after this process has entered a sandbox in which the disk is at `path`.
    pub fn relocated(mut self, path: &Path) -> Self {
        self.ledger.path = path.to_owned();
        self
    }

    /// Claims `bytes` more. Blocking.
    pub fn grow(&self, bytes: u64) -> Result<(), NoSpace> {
        let mut manager = lock(&self.manager);
        if let Some(connection) = manager.as_mut() {
            match connection.grow(bytes, self.ledger.lacking(bytes) > 0) {
                Ok(response) => return response,
                Err(_) => *manager = None,
            }
        }
        drop(manager);

        self.ledger.add(&self.balance, bytes)
    }

    /// Records that `bytes` have reached the file system, which counts them from now on.
    pub fn written(&self, bytes: u64) {
        self.balance.subtract(bytes);
        lock(&self.manager).take_if(|connection| connection.written(bytes).is_err());
    }

    /// Counts the growth of `folder` as written, for a writer that cannot report its progress. Blocking.
    pub fn follow(&self, folder: &Path) {
        let followed = FollowedFolder { path: folder.to_owned(), bytes: bytes_in(folder), count_at: Instant::now() };
        *lock(&self.balance.followed) = Some(followed);
    }
}
