//! Stores what tells each worker from copies of its folder, and raises an alert if a copy is refused.

use super::Workers;
use crate::hosts::unstored;
use crate::plugins::Plugins;
use adapter_contract::sync::lock;
use adapter_host::{Lineage, RefusedCopy};
use consensus_store::StoreError;
use node_api::alerts::NewAlert;
use node_api::problem::{ApiError, Code};
use node_storage::{Table, tables};
use node_telemetry::background;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Not a part of the worker's record, which is in escrow and must rarely change.
const WORKER_LINEAGES: Table<String, Lineage> = Table::versioned::<1>(tables::WORKER_LINEAGES);

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A refused copy keeps dialling, and is reported this often.
const ALERT_INTERVAL: Duration = Duration::from_secs(600);

impl Plugins {
    /// Stores the workers' lineages and reports their copies, until `stop` is cancelled.
    pub fn watch_worker_copies(&self, raise: Box<dyn Fn(NewAlert) + Send + Sync>, stop: &CancellationToken) {
        let workers = Arc::clone(self.workers());
        if workers.host.authority().is_some() {
            background::spawn("worker_copies", stop.clone().run_until_cancelled_owned(workers.watch_copies(raise)));
        }
    }
}

impl Workers {
    async fn watch_copies(self: Arc<Self>, raise: Box<dyn Fn(NewAlert) + Send + Sync>) {
        let mut alerted: BTreeMap<String, Instant> = BTreeMap::new();
        loop {
            let mut refused = Vec::new();
            for (name, worker) in lock(&self.workers).iter() {
                refused.extend(worker.adapter.copies().take_refused().map(|copy| (name.clone(), copy)));
            }

            // Stored first, so that a copy that was reported stays out after a restart.
            self.store_lineages().await;

            alerted.retain(|_, at| at.elapsed() < ALERT_INTERVAL);
            for (name, copy) in refused {
                alerted.entry(name.clone()).or_insert_with(|| {
                    raise(alert_of(&name, copy));
                    Instant::now()
                });
            }
            background::pause(POLL_INTERVAL).await;
        }
    }

    async fn store_lineages(&self) {
        let _one = self.writing.lock().await;
        let mut changed = Vec::new();
        for (name, worker) in lock(&self.workers).iter() {
            let lineage = worker.adapter.copies().lineage();
            if lineage.supersedes(&worker.stored_lineage) {
                changed.push((name.clone(), lineage));
            }
        }

        let stores = changed.into_iter().map(|(name, lineage)| async move {
            match WORKER_LINEAGES.store(self.rows.records(), &name, &lineage).await {
                Ok(()) => self.update(&name, |worker| worker.stored_lineage = lineage),
                Err(error) => tracing::warn!(worker = name, %error, "failed to store a worker's lineage; will retry"),
            }
        });
        futures::future::join_all(stores).await;
    }

    /// A damaged row must not lock the worker out, so it counts as none.
    pub(super) fn stored_lineage(&self, name: &str) -> Lineage {
        WORKER_LINEAGES.get(self.rows.records(), name).ok().flatten().unwrap_or_default()
    }

    /// The caller holds `writing`.
    pub(super) async fn remove_lineage(&self, name: &str) -> Result<(), StoreError> {
        WORKER_LINEAGES.remove(self.rows.records(), name).await
    }

    /// Makes the next copy of its folder that connects the worker. Durable on return.
    pub(crate) async fn readmit(&self, name: &str) -> Result<(), ApiError> {
        let _one = self.writing.lock().await;
        let worker = self.named(name)?;
        if worker.adapter.connection().is_some() {
            let hint = "Stop that copy first, and make sure that it does not start again.";
            return Err(ApiError::new(Code::Conflict, format!("worker {name} is connected")).hint(hint));
        }

        self.remove_lineage(name).await.map_err(unstored)?;
        worker.adapter.copies().set_lineage(Lineage::default());
        self.update(name, |worker| worker.stored_lineage = Lineage::default());
        Ok(())
    }
}

fn alert_of(name: &str, copy: RefusedCopy) -> NewAlert {
    NewAlert {
        kind: "worker_copied",
        subject: name.to_owned(),
        summary: format!("a copy of worker {name} at {} was refused: {}", copy.address, copy.evidence),
        next_step: format!(
            "On that machine, delete the copied folder and join with a new token. If the copy is to replace the \
            original, stop the original and run `causeway worker readmit {name}`."
        ),
        address: Some(copy.address),
        ..NewAlert::default()
    }
}

node_storage::stored_tables!(json: WORKER_LINEAGES);
