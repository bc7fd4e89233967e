//! Records when each user last received the whole of an artifact. `node-tasks` counts a result's expiry from then.
//!
//! A receipt belongs to one user, so a download of the same content by anybody else starts nothing.

use crate::ArtifactStore;
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, TaskId};
use node_storage::{Table, tables};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// By digest and user, in Unix milliseconds.
const RECEIPTS: Table<(ContentDigest, String), u64> = Table::plain(tables::ARTIFACT_RECEIPTS).skipping_damaged();
/// The newest of them, in their order. Only these are in escrow.
const ESCROWED: Table<u64, (ContentDigest, String, u64)> =
    Table::bincode::<1>(tables::ESCROWED_RECEIPTS).skipping_damaged();
const ESCROWED_MAX: u64 = 20_000;
/// The receipts of release 0.5.0, which name no user. None is added.
const DOWNLOADS: Table<ContentDigest, u64> = Table::plain(tables::ARTIFACT_DOWNLOADS).skipping_damaged();

/// The receipts that `node-tasks` has yet to take.
#[derive(Debug, Default)]
pub(crate) struct NewReceipts {
    digests: Mutex<BTreeSet<ContentDigest>>,
    ticket_tasks: Mutex<BTreeSet<TaskId>>,
    added: Notify,
    /// The next key in [`ESCROWED`].
    next_escrowed: AtomicU64,
}

/// Who has received something, and when.
#[derive(Debug, Clone, Copy)]
pub struct Receipt<'a> {
    /// A user's name in this region, or that of a ticket's holder.
    pub user: &'a str,
    /// The task of that ticket.
    pub ticket_task: Option<TaskId>,
    /// In Unix milliseconds.
    pub at_ms: u64,
}

/// When `user` last received an artifact, in Unix milliseconds.
pub fn last_ms(records: &Records, digest: &ContentDigest, user: &str) -> Result<Option<u64>, StoreError> {
    Ok(RECEIPTS.get(records, &(*digest, user.to_owned()))?.max(DOWNLOADS.get(records, digest)?))
}

impl ArtifactStore {
    /// Records a receipt of `digests`, under each of their names. Durable on return.
    pub async fn note_received(
        &self,
        records: &Records,
        digests: &[ContentDigest],
        receipt: Receipt<'_>,
    ) -> Result<(), StoreError> {
        let mut names = digests.to_vec();
        names.extend(digests.iter().flat_map(|digest| self.catalog().first_names(digest)));

        let new = &self.inner.new_receipts;
        let last = ESCROWED.rows(records).descending().keys().next().transpose()?;
        new.next_escrowed.fetch_max(last.map_or(0, |last| last + 1), Ordering::Relaxed);

        let mut batch = RecordBatch::default();
        for name in &names {
            if last_ms(records, name, receipt.user)? < Some(receipt.at_ms) {
                RECEIPTS.put(&mut batch, &(*name, receipt.user.to_owned()), &receipt.at_ms);

                let number = new.next_escrowed.fetch_add(1, Ordering::Relaxed);
                ESCROWED.put(&mut batch, &number, &(*name, receipt.user.to_owned(), receipt.at_ms));
                if let Some(oldest) = number.checked_sub(ESCROWED_MAX) {
                    ESCROWED.delete(&mut batch, &oldest);
                }
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        records.commit(batch).await?;

        lock(&new.digests).extend(names);
        lock(&new.ticket_tasks).extend(receipt.ticket_task);
        new.added.notify_one();
        Ok(())
    }

    /// Adds the receipts that a restore has brought from the escrow, and treats all as new. Call it once after a start. Blocking.
    pub fn reload_receipts(&self, records: &Records) -> Result<(), StoreError> {
        let mut batch = RecordBatch::default();
        for row in ESCROWED.rows(records).values() {
            let (digest, user, at_ms) = row?;
            if last_ms(records, &digest, &user)? < Some(at_ms) {
                RECEIPTS.put(&mut batch, &(digest, user), &at_ms);
            }
        }
        if !batch.is_empty() {
            records.commit_blocking(batch)?;
        }

        let received = RECEIPTS.rows(records).keys().map(|key| key.map(|(digest, _)| digest));
        let digests: Vec<_> = received.chain(DOWNLOADS.rows(records).keys()).collect::<Result<_, _>>()?;
        lock(&self.inner.new_receipts.digests).extend(digests);
        Ok(())
    }

    /// Returns after a new receipt. Only one caller may wait.
    pub async fn receipt_added(&self) {
        self.inner.new_receipts.added.notified().await;
    }

    /// The tasks that have an artifact which was received since the last call.
    pub fn take_tasks_with_receipts(&self) -> BTreeSet<TaskId> {
        let digests = std::mem::take(&mut *lock(&self.inner.new_receipts.digests));
        digests.iter().flat_map(|digest| self.pins().tasks_with(digest)).collect()
    }

    /// The tasks with whose tickets something was received since the last call.
    pub fn take_ticket_tasks(&self) -> BTreeSet<TaskId> {
        std::mem::take(&mut *lock(&self.inner.new_receipts.ticket_tasks))
    }
}

/// Removes the rows of artifacts that are neither stored nor pinned. Blocking.
pub(crate) fn prune(records: &Records, store: &ArtifactStore) -> Result<(), StoreError> {
    let is_gone = |digest: &ContentDigest| store.size(digest).is_none() && !store.pins().is_pinned(digest);
    for key in RECEIPTS.rows(records).keys() {
        let key = key?;
        if is_gone(&key.0) {
            drop(RECEIPTS.remove(records, &key));
        }
    }

    for row in ESCROWED.rows(records) {
        let (number, (digest, ..)) = row?;
        if is_gone(&digest) {
            drop(ESCROWED.remove(records, &number));
        }
    }

    for digest in DOWNLOADS.rows(records).keys() {
        let digest = digest?;
        if is_gone(&digest) {
            drop(DOWNLOADS.remove(records, &digest));
        }
    }
    Ok(())
}

node_storage::stored_tables!(binary: DOWNLOADS, RECEIPTS, ESCROWED);
