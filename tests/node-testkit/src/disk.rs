//! Makes the records' syncs take no paused time, and lets them fail.
//!
//! Tokio advances a paused clock whenever all tasks wait, and does not know of the records' sync thread. So a task
//! blocks the runtime after each write until that thread has caught up.

use consensus_store::{RecordBatch, Records, Replica, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ThreadId};
use tokio::sync::Notify;

/// The length of a batch without changes.
const EMPTY_BATCH_BYTES: usize = 12;

pub(crate) struct Disk {
    runtime_thread: ThreadId,
    written: Notify,
    pub is_broken: AtomicBool,
}

impl Disk {
    pub fn attach(records: Records) -> Arc<Self> {
        let runtime_thread = thread::current().id();
        let disk = Arc::new(Self { runtime_thread, written: Notify::new(), is_broken: false.into() });
        records.replicate_to(disk.clone());

        let watched = Arc::clone(&disk);
        tokio::spawn(async move {
            loop {
                watched.written.notified().await;
                // The writer gets the same error.
                let _ = records.write_blocking(RecordBatch::default());
            }
        });
        disk
    }
}

impl Replica for Disk {
    fn written(&self, batch: Vec<u8>) {
        // Tokio itself holds the clock while a blocking task runs.
        if batch.len() > EMPTY_BATCH_BYTES && thread::current().id() == self.runtime_thread {
            self.written.notify_one();
        }
    }

    fn request(&self) -> u64 {
        0
    }

    fn wait(&self, _: u64) -> Result<(), StoreError> {
        if self.is_broken.load(Ordering::Relaxed) { Err(StoreError::Stopped) } else { Ok(()) }
    }
}
