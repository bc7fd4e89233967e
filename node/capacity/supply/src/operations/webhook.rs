//! Webhooks: posts each operation's newest state, signed, and retries until it is acknowledged or a day has passed.
//!
//! The last delivered revision is persisted, so delivery resumes after a crash. Changes during a delivery are coalesced
//! into the newest state.

use super::rows::{OperationRows, OperationRowsError};
use adapter_contract::vault::Vault;
use consensus_core::operation::OperationRecord;
use cpi::ids::TaskId;
use node_api::operations::OperationView;
use node_telemetry::spawn::spawn_task;
use node_webhook::{Backoff, GIVE_UP, Notify, Sender};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// Maximum concurrent requests.
const AT_ONCE: usize = 32;

/// Delivers webhooks in the background.
#[derive(Clone)]
pub(super) struct Webhooks {
    shared: Arc<Shared>,
}

struct Shared {
    rows: OperationRows,
    sender: Sender,
    /// The newest state of each operation with a delivery in progress.
    newest: Mutex<BTreeMap<TaskId, OperationRecord>>,
    at_once: Semaphore,
    stop: CancellationToken,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Webhooks {
    /// Starts the sender and resumes the deliveries that an earlier process did not finish.
    pub(super) fn start(
        rows: OperationRows,
        vault: Arc<Vault>,
        records: &[OperationRecord],
        stop: CancellationToken,
    ) -> Result<Self, OperationRowsError> {
        let shared = Shared {
            rows,
            sender: Sender::new(vault),
            newest: Mutex::default(),
            at_once: Semaphore::new(AT_ONCE),
            stop,
        };
        let webhooks = Self { shared: Arc::new(shared) };
        for record in records.iter().filter(|record| record.notify.is_some()) {
            if webhooks.shared.rows.delivered_revision(record.id)? < record.revision {
                webhooks.schedule(record);
            }
        }
        Ok(webhooks)
    }

    /// Schedules delivery of an operation's newest state, if it has a webhook.
    pub(super) fn schedule(&self, record: &OperationRecord) {
        let notify = record.notify.as_deref().and_then(|text| serde_json::from_str::<Notify>(text).ok());
        let Some(notify) = notify else { return };
        let in_flight = lock(&self.shared.newest).insert(record.id, record.clone()).is_some();
        if !in_flight {
            let (shared, id) = (Arc::clone(&self.shared), record.id);
            spawn_task(async move { shared.deliver(id, &notify).await });
        }
    }
}

impl Shared {
    /// Sends the newest state until it is acknowledged and no newer one is waiting.
    async fn deliver(&self, id: TaskId, notify: &Notify) {
        let (mut wait, mut begun) = (Backoff::default(), Instant::now());
        loop {
            let Some(record) = lock(&self.newest).get(&id).cloned() else { return };
            let sent = tokio::select! {
                () = self.stop.cancelled() => return,
                sent = self.send(&record, notify) => sent,
            };
            match sent {
                Ok(()) => {
                    if let Err(error) = self.rows.set_delivered_revision(id, record.revision).await {
                        tracing::warn!(operation = %id, %error, "failed to record webhook delivery; will resend after a restart");
                    }
                    let mut newest = lock(&self.newest);
                    if newest.get(&id).is_none_or(|now| now.revision == record.revision) {
                        newest.remove(&id);
                        return;
                    }
                    (wait, begun) = (Backoff::default(), Instant::now());
                }
                Err(why) if begun.elapsed() > GIVE_UP => {
                    tracing::error!(operation = %id, url = notify.url, why, "giving up on webhook delivery");
                    lock(&self.newest).remove(&id);
                    return;
                }
                Err(why) => {
                    tracing::warn!(operation = %id, url = notify.url, why, "webhook delivery failed; will retry");
                    tokio::select! {
                        () = self.stop.cancelled() => return,
                        () = tokio::time::sleep(wait.next_delay()) => {}
                    }
                }
            }
        }
    }

    async fn send(&self, record: &OperationRecord, notify: &Notify) -> Result<(), String> {
        let _place = self.at_once.acquire().await.map_err(|error| error.to_string())?;
        let body = serde_json::to_vec(&OperationView::from(record)).expect("a view has only plain fields");
        self.sender.send(notify, body).await
    }
}
