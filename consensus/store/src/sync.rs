//! Group commit: one thread per database syncs the write-ahead log once for all writes that are waiting. A write
//! that is not urgent starts no sync before its deadline, so that it usually shares the sync of a later write.

use crate::StoreError;
use crate::replica::ReplicaSlot;
use rocksdb::DB;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Capacity of the waiter queue. If it is full, `after_sync` blocks its caller (backpressure).
/// It is allocated at the start, so it is long only where a replica may hold syncs up.
const WAITING_MAX: usize = 4_096;
const REPLICATED_WAITING_MAX: usize = 65_536;

struct Waiter {
    /// When its sync must start at the latest.
    due: Instant,
    durable: Box<dyn FnOnce(Result<(), StoreError>) + Send>,
}

/// Handle to the sync thread. Dropping it joins the thread.
pub(super) struct Syncer {
    waiters: Option<SyncSender<Waiter>>,
    thread: Option<JoinHandle<()>>,
    failed: Arc<AtomicBool>,
    syncs: Arc<AtomicU64>,
}

impl Syncer {
    /// Starts the thread for `db`, whose folder is `path`.
    pub fn start(name: &str, db: Arc<DB>, path: PathBuf) -> Result<Self, StoreError> {
        Self::spawn(name, db, path, ReplicaSlot::default(), WAITING_MAX)
    }

    /// Like [`Syncer::start`]. Each sync also waits for the replica in `slot`, which syncs concurrently.
    pub fn start_replicated(name: &str, db: Arc<DB>, path: PathBuf, slot: ReplicaSlot) -> Result<Self, StoreError> {
        Self::spawn(name, db, path, slot, REPLICATED_WAITING_MAX)
    }

    fn spawn(
        name: &str,
        db: Arc<DB>,
        path: PathBuf,
        slot: ReplicaSlot,
        waiting_max: usize,
    ) -> Result<Self, StoreError> {
        let (waiters, inbox) = sync_channel::<Waiter>(waiting_max);
        let failed = Arc::new(AtomicBool::new(false));
        let flag = failed.clone();
        let syncs = Arc::new(AtomicU64::new(0));
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn({
                let (path, syncs) = (path.clone(), syncs.clone());
                move || {
                    let sync = || {
                        syncs.fetch_add(1, Ordering::Relaxed);
                        let replica = slot.read().unwrap_or_else(PoisonError::into_inner).clone();
                        let requested = replica.map(|replica| (replica.request(), replica));
                        db.flush_wal(true).map_err(|error| StoreError::rocks(&path, &error))?;
                        requested.map_or(Ok(()), |(ticket, replica)| replica.wait(ticket))
                    };
                    run(sync, &path, &inbox, &flag);
                }
            })
            .map_err(|error| StoreError::folder(&path, &error))?;
        Ok(Self { waiters: Some(waiters), thread: Some(thread), failed, syncs })
    }

    /// Number of syncs since the start.
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Whether a sync failed; nothing may be written after that.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Calls `waiter` once everything that was written before this call is on disk.
    pub fn after_sync(&self, waiter: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        self.after_sync_within(Duration::ZERO, waiter);
    }

    /// Like [`Syncer::after_sync`], but waits up to `delay` for a sync that another write needs.
    pub fn after_sync_within(&self, delay: Duration, waiter: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        let sender = self.waiters.as_ref().expect("taken by drop only");
        if let Err(refused) = sender.send(Waiter { due: Instant::now() + delay, durable: Box::new(waiter) }) {
            (refused.0.durable)(Err(StoreError::Stopped));
        }
    }

    /// Blocks until everything that was written before this call is on disk.
    pub fn wait(&self) -> Result<(), StoreError> {
        let (done, waiting) = sync_channel(1);
        self.after_sync(move |result| {
            let _ = done.send(result);
        });
        waiting.recv().unwrap_or(Err(StoreError::Stopped))
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.waiters = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(
    mut sync: impl FnMut() -> Result<(), StoreError>,
    path: &std::path::Path,
    inbox: &Receiver<Waiter>,
    failed: &AtomicBool,
) {
    while let Ok(first) = inbox.recv() {
        let mut due = first.due;
        let mut waiting = vec![first];
        while let Some(left) = due.checked_duration_since(Instant::now()) {
            // A closed queue also ends the wait, so everything is synced before the database closes.
            let Ok(next) = inbox.recv_timeout(left) else { break };
            due = due.min(next.due);
            waiting.push(next);
        }
        waiting.extend(inbox.try_iter());
        let result = if failed.load(Ordering::Acquire) {
            Err(StoreError::Stopped)
        } else {
            sync().inspect_err(|error| {
                // Never retry: a second fsync may report success for pages that the kernel has dropped.
                failed.store(true, Ordering::Release);
                tracing::error!(path = %path.display(), %error, "sync failed; refusing all further writes");
            })
        };
        for waiter in waiting {
            (waiter.durable)(result.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_failed_is_never_tried_again() {
        let (waiters, inbox) = sync_channel(1);
        let (failed, path) = (Arc::new(AtomicBool::new(false)), PathBuf::from("log"));
        // Like the kernel, report the failure only once.
        let mut disk = [Ok(()), Err(StoreError::DiskFull { path: path.clone() })].into_iter();
        let flag = Arc::clone(&failed);
        let thread = std::thread::spawn(move || run(|| disk.next().unwrap_or(Ok(())), &path, &inbox, &flag));
        let syncer = Syncer { waiters: Some(waiters), thread: Some(thread), failed, syncs: Arc::default() };
        assert!(syncer.wait().is_ok() && !syncer.has_failed());
        assert!(matches!(syncer.wait(), Err(StoreError::DiskFull { .. })) && syncer.has_failed());
        assert!(matches!(syncer.wait(), Err(StoreError::Stopped)));
    }
}
