//! Stores what billing misses after its driver has failed, and replays it when the driver next starts.
//!
//! Machines need no backlog: their operations are stored, and a meter catches up at its next poll.

use crate::inbox::{Inbox, now};
use crate::store::NodeStore;
use consensus_base::time::Timestamp;
use consensus_billing::charging::Fact;
use consensus_billing::{Billing, Observation};
use consensus_store::{RecordBatch, Records, StoreError};
use node_storage::{Table, tables};
use node_telemetry::background::Ticks;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const BACKLOG: Table<u64, Entry> = Table::versioned::<1>(tables::BILLING_BACKLOG);
const WRITE_EVERY: Duration = Duration::from_millis(500);
/// A longer pause between two writes is replayed as an outage of the node.
const PAUSE_MS_MAX: u64 = 2_000;
/// Entries replayed in one commit.
const PAGE: usize = 4_096;

#[derive(Serialize, Deserialize)]
pub(crate) enum Entry {
    Observed(Timestamp, Box<Observation>),
    /// The node ran from one time to the other. The last entry is extended while nothing else happens.
    Alive(Timestamp, Timestamp),
    Noted(Timestamp, Fact),
}

/// Stores the observations in `inbox` until `stop` is cancelled. Its other inputs are dropped.
pub(crate) async fn record(inbox: &Inbox, records: &Records, stop: &CancellationToken) -> Result<(), StoreError> {
    let mut key = BACKLOG.rows(records).descending().keys().next().transpose()?.unwrap_or(0);
    let (mut ticks, mut alive) = (Ticks::new(WRITE_EVERY, stop), None);
    loop {
        let is_last = !ticks.next().await;
        let (now, mut batch) = (now(), RecordBatch::default());
        drop(inbox.take());
        for entry in inbox.take_uncommitted() {
            (key, alive) = (key + 1, None);
            BACKLOG.put(&mut batch, &key, &entry);
        }
        let extended = alive.filter(|(_, Timestamp(until))| now.0.abs_diff(*until) <= PAUSE_MS_MAX);
        key += u64::from(extended.is_none());
        let from = extended.map_or(now, |(from, _)| from);
        alive = Some((from, now));
        BACKLOG.put(&mut batch, &key, &Entry::Alive(from, now));
        records.commit(batch).await?;
        if is_last {
            return Ok(());
        }
    }
}

/// Applies each entry once, at the time when it was made. The receipts wait in the outbox, from which they are resent.
pub(crate) fn replay(billing: &mut Billing<NodeStore>, store: &NodeStore) -> Result<(), crate::driver::Error> {
    loop {
        let page = BACKLOG.rows(&store.records).page(PAGE)?;
        let Some(&(_, Entry::Observed(last, _) | Entry::Noted(last, _) | Entry::Alive(_, last))) = page.last() else {
            return Ok(());
        };
        let mut batch = RecordBatch::default();
        for (key, entry) in page {
            match entry {
                Entry::Observed(at, observation) => crate::driver::observe(billing, at, *observation),
                Entry::Noted(_, fact) => billing.note(fact),
                Entry::Alive(from, until) => billing.was_alive(from, until),
            }
            BACKLOG.delete(&mut batch, &key);
        }
        store.write(&billing.commit(last), batch)?;
    }
}

node_storage::stored_tables!(json: BACKLOG);
