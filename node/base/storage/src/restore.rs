//! What features need to know about a restore from a backup. `node-backup` performs it.

use crate::layout::ESCROWED;
use crate::{Table, tables};
use consensus_store::{RecordBatch, Records, StoreError, TableWatch};
use node_api::backups::EscrowState;
use node_api::problem::ApiError;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

const LAST: Table<(), Restore> = Table::versioned::<1>(tables::ESCROW).under(b"restore");
const SKIPPED: Table<(), u32> = Table::plain(tables::SKIPPED_VERSIONS).under(b"total");
/// The part of [`SKIPPED`] that each counter has passed.
const PASSED: Table<String, u32> = Table::plain(tables::SKIPPED_VERSIONS).under(b"counter/");

/// A restore skips this many version numbers, and one more for each second since its backup. So a later restore of the
/// same backup also skips those that were issued after the first.
const SKIPPED_MIN: u64 = 1_000;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// A slow member must not hold up this region's users.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// A restore from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// When the backup was taken, in Unix ms.
    pub backup_at_ms: u64,
    /// When it was restored.
    pub restored_at_ms: u64,
    /// Whether the other members have returned what they hold.
    pub is_caught_up: bool,
}

impl Restore {
    /// Makes this the [`last`] restore.
    pub fn put(&self, batch: &mut RecordBatch) {
        LAST.put(batch, &(), self);
    }

    /// Makes every counter skip the version numbers that it may have issued since the backup. Returns how many.
    pub fn skip_versions(&self, records: &Records, batch: &mut RecordBatch) -> Result<u32, StoreError> {
        let seconds = self.restored_at_ms.saturating_sub(self.backup_at_ms) / 1000;
        let count = (SKIPPED_MIN + seconds).min(1 << 26) as u32;

        let total = SKIPPED.get(records, &())?.unwrap_or(0);
        SKIPPED.put(batch, &(), &total.saturating_add(count));
        Ok(count)
    }
}

/// The last restore of these records, if there was one.
pub fn last(records: &Records) -> Result<Option<Restore>, StoreError> {
    LAST.get(records, &())
}

/// Whether rows may still return from other members. Until then, nothing may be ended as an orphan.
pub fn is_catching_up(records: &Records) -> bool {
    !matches!(last(records), Ok(None | Some(Restore { is_caught_up: true, .. })))
}

/// Calls `reconcile` once no more rows can return, and again until it succeeds. Each controller does so after every
/// start, to adopt or end what exists without its knowledge.
pub async fn reconcile<F: Future<Output = Result<(), ApiError>>>(records: Records, mut reconcile: impl FnMut() -> F) {
    let mut delay = RETRY_MIN;
    loop {
        if !is_catching_up(&records) {
            let Err(error) = reconcile().await else { return };
            tracing::warn!(error = error.detail, "failed to reconcile after the start; will retry");
            delay = (2 * delay).min(RETRY_MAX);
        }
        node_telemetry::background::pause(delay).await;
    }
}

/// How many numbers `counter` must skip before its next version. Write `batch` with that version, or after it.
pub fn take_skipped(records: &Records, batch: &mut RecordBatch, counter: &str) -> Result<u32, StoreError> {
    let Some(total) = SKIPPED.get(records, &())? else { return Ok(0) };
    let passed = PASSED.get(records, counter)?.unwrap_or(0);

    if passed < total {
        PASSED.put(batch, counter, &total);
    }
    Ok(total.saturating_sub(passed))
}

/// Lets a response wait until the request's writes are in escrow. Clones share it.
#[derive(Clone)]
pub struct EscrowBarrier {
    writes: Arc<TableWatch>,
    revision: Arc<Mutex<u64>>,
    requested: watch::Sender<u64>,
    confirmed: watch::Sender<(u64, EscrowState)>,
}

impl EscrowBarrier {
    /// Follows the escrowed tables of `records`.
    pub fn new(records: &Records) -> Self {
        Self {
            writes: records.watch(ESCROWED),
            revision: Arc::default(),
            requested: watch::Sender::new(0),
            confirmed: watch::Sender::new((0, EscrowState::Pending)),
        }
    }

    /// Differs between two calls if an escrowed table was written in between.
    pub fn revision(&self) -> u64 {
        let mut revision = self.revision.lock().unwrap_or_else(PoisonError::into_inner);
        *revision += u64::from(!self.writes.take().is_empty());
        *revision
    }

    /// Waits for a deposit that begins after this call, and returns what has become of it.
    pub async fn wait(&self) -> EscrowState {
        self.requested.send_modify(|ticket| *ticket += 1);
        let ticket = *self.requested.borrow();

        let mut confirmed = self.confirmed.subscribe();
        let deposit = confirmed.wait_for(|(last, _)| *last >= ticket);
        match tokio::time::timeout(BARRIER_TIMEOUT, deposit).await {
            Ok(Ok(confirmation)) => confirmation.1,
            Ok(Err(_)) | Err(_) => EscrowState::Pending,
        }
    }

    /// Has the newest ticket. Read it before a deposit, and [confirm](Self::confirm) it afterwards.
    pub fn requests(&self) -> watch::Receiver<u64> {
        self.requested.subscribe()
    }

    /// Releases the responses up to `ticket`.
    pub fn confirm(&self, ticket: u64, state: EscrowState) {
        self.confirmed.send_replace((ticket, state));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_counter_skips_the_numbers_of_each_restore_once() {
        let folder = tempfile::tempdir().unwrap();
        let records = Records::open(folder.path()).unwrap();
        let take = |counter| {
            let mut batch = RecordBatch::default();
            let count = take_skipped(&records, &mut batch, counter).unwrap();
            records.commit_blocking(batch).unwrap();
            count
        };
        assert_eq!(take("used"), 0);

        for _ in 0..2 {
            let mut batch = RecordBatch::default();
            let restore = Restore { backup_at_ms: 0, restored_at_ms: 60_000, is_caught_up: true };
            restore.skip_versions(&records, &mut batch).unwrap();
            records.commit_blocking(batch).unwrap();
            assert_eq!([take("used"), take("used")], [1_060, 0]);
        }
        assert_eq!(take("unused"), 2_120);
    }
}
