//! Hashes a whole artifact on a second thread. SHA-256 is sequential, and is the slowest step for a reused chunk.

use crate::objects::THREADS;
use adapter_files::store::Hasher;
use bytes::Bytes;
use cpi::ids::ContentDigest;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

/// All methods block.
#[derive(Default)]
pub(super) struct BackgroundHasher {
    /// The state from which the thread has started.
    hasher: Hasher,
    thread: Option<(SyncSender<Bytes>, JoinHandle<Hasher>)>,
}

impl BackgroundHasher {
    pub fn update(&mut self, bytes: &Bytes) {
        if self.thread.is_none() {
            self.start();
        }
        match &self.thread {
            Some((queue, _)) => queue.send(bytes.clone()).expect("the thread runs until its queue is closed"),
            None => self.hasher.update(bytes),
        }
    }

    fn start(&mut self) {
        let (queue, queued) = sync_channel::<Bytes>(THREADS);
        let mut hasher = self.hasher.clone();
        let started = std::thread::Builder::new().spawn(move || {
            queued.into_iter().for_each(|bytes| hasher.update(&bytes));
            hasher
        });
        self.thread = started.ok().map(|thread| (queue, thread));
    }

    /// Ends the thread until the next update.
    pub fn pause(&mut self) {
        if let Some((queue, thread)) = self.thread.take() {
            drop(queue);
            self.hasher = thread.join().expect("hashing does not panic");
        }
    }

    pub fn finish(mut self) -> ContentDigest {
        self.pause();
        self.hasher.finish()
    }
}
