//! The chunks of one transfer that are in its window and have not arrived. Streams take them in order.

use adapter_files::chunks::Chunk;
use cpi::ids::MemberId;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// After this long, an idle stream requests a chunk that another member has not delivered.
const OVERDUE: Duration = Duration::from_secs(2);

struct Job {
    chunk: Chunk,
    writer: oneshot::Sender<Vec<u8>>,
    /// The members that were asked for it, and when.
    requests: Vec<(MemberId, Instant)>,
}

impl Job {
    fn is_overdue_elsewhere(&self, member: MemberId) -> bool {
        self.requests.iter().all(|(asked, at)| *asked != member && at.elapsed() >= OVERDUE)
    }
}

#[derive(Default)]
pub(super) struct Queue {
    /// By offset.
    jobs: Mutex<BTreeMap<u64, Job>>,
    changed: Notify,
}

impl Queue {
    fn jobs(&self) -> MutexGuard<'_, BTreeMap<u64, Job>> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_empty(&self) -> bool {
        self.jobs().is_empty()
    }

    /// Adds a chunk, and returns where it arrives.
    pub fn add(&self, offset: u64, chunk: Chunk) -> oneshot::Receiver<Vec<u8>> {
        let (writer, arrival) = oneshot::channel();
        self.jobs().insert(offset, Job { chunk, writer, requests: Vec::new() });
        self.changed.notify_waiters();
        arrival
    }

    /// The first chunk that nobody was asked for or, for an idle stream, that is overdue at another member.
    pub fn take(&self, member: MemberId, is_idle: bool) -> Option<(u64, Chunk)> {
        let mut jobs = self.jobs();
        let is_free = |job: &Job| job.requests.is_empty() || (is_idle && job.is_overdue_elsewhere(member));
        let (offset, job) = jobs.iter_mut().find(|(_, job)| is_free(job))?;
        job.requests.push((member, Instant::now()));
        Some((*offset, job.chunk))
    }

    /// Waits until an idle stream to `member` has something to take.
    pub async fn wait(&self, member: MemberId) {
        loop {
            let changed = self.changed.notified();
            let has_work = self.jobs().values().any(|job| job.is_overdue_elsewhere(member));
            if has_work {
                return;
            }
            let _ = tokio::time::timeout(OVERDUE / 4, changed).await;
        }
    }

    /// Withdraws a request whose stream has failed.
    pub fn put_back(&self, member: MemberId, offset: u64) {
        if let Some(job) = self.jobs().get_mut(&offset) {
            job.requests.retain(|(asked, _)| *asked != member);
        }
        self.changed.notify_waiters();
    }

    /// Passes a verified chunk to the writer. Returns false if another member was faster.
    pub fn deliver(&self, offset: u64, bytes: Vec<u8>) -> bool {
        let job = self.jobs().remove(&offset);
        job.is_some_and(|job| job.writer.send(bytes).is_ok())
    }
}
