//! Keeps predicted run times and fair-share history across restarts.

use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Negotiator, QueueHistory};
use consensus_store::Records;
use node_api::time::now;
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const HISTORY: Table<(), Row> = Table::versioned::<1>(tables::QUEUE_HISTORY);
/// The pause between snapshots, and what each of their entries adds to it: 5 minutes at the most entries.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_PER_ENTRY: Duration = Duration::from_millis(5);

#[derive(Default, Serialize, Deserialize)]
struct Row {
    at: Timestamp,
    history: QueueHistory,
}

/// Reads the stored history. Apply the result to the negotiator before its first input.
pub fn restore_history(records: &Records) -> impl FnOnce(&mut Negotiator) + use<> {
    let row = HISTORY.get(records, &()).inspect_err(|error| tracing::warn!(%error, "the queues start without history"));
    let Row { at, history } = row.ok().flatten().unwrap_or_default();
    move |machine: &mut Negotiator| machine.restore_queue_history(now(), at, history)
}

/// Stores the history whenever it has changed. It never returns.
pub async fn keep_history(records: Records, negotiation: NegotiationHandle) {
    let mut stored = QueueHistory::default();
    loop {
        tokio::time::sleep(PAUSE + PAUSE_PER_ENTRY * stored.entries() as u32).await;
        let Ok(history) = negotiation.inspect(Negotiator::queue_history).await else { continue };
        if history == stored {
            continue;
        }
        let row = Row { at: now(), history };
        match HISTORY.store(&records, &(), &row).await {
            Ok(()) => stored = row.history,
            Err(error) => tracing::warn!(%error, "failed to store the history of the queues; will retry"),
        }
    }
}

node_storage::stored_tables!(json: HISTORY);
