//! Passes renewed leases on to the runs' backends, which freeze a run whose lease expires.

use crate::executor::RunExecutor;
use crate::job::{Done, Job, Phase};
use adapter_contract::contract::{Adapter, RunKey, RunState};
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the first renewal after a restart waits to learn whether the run is frozen.
const STATUS_WITHIN: Duration = Duration::from_secs(5);

/// An active run and its backend.
type ActiveRun = (RunKey, Arc<dyn Adapter>);

impl RunExecutor {
    pub(super) fn renew(&mut self, keys: Vec<RunKey>, until: Instant) {
        for key in &keys {
            if let Some(job) = self.jobs.get_mut(key) {
                // A lease becomes shorter again after a planned stop.
                job.lease_until = until;
                if std::mem::take(&mut job.is_restaged) {
                    self.start(*key, until);
                }
            }
        }
        // One task per pool, so an unresponsive backend cannot make other pools' runs freeze.
        let mut living: BTreeMap<&str, Vec<ActiveRun>> = BTreeMap::new();
        for key in keys {
            let Some(job) = self.jobs.get(&key) else { continue };
            if matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen)
                && !self.renew_reattached(job, until)
            {
                living.entry(&job.lease.pool).or_default().push((key, Arc::clone(&job.adapter)));
            }
        }
        for runs in living.into_values() {
            // A pool's earlier runs keep their backend if it is replaced.
            let backends: Vec<(Arc<dyn Adapter>, Vec<RunKey>)> = runs
                .chunk_by(|one, next| Arc::ptr_eq(&one.1, &next.1))
                .map(|runs| (Arc::clone(&runs[0].1), runs.iter().map(|run| run.0).collect()))
                .collect();
            let done = self.done.clone();
            spawn_task(async move {
                for (adapter, keys) in backends {
                    for (key, error) in adapter.renew_all(keys.clone(), until).await {
                        tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to renew the lease of a run");
                    }
                    let _ = done.send(Done::Renewed(keys, until));
                }
            });
        }
    }

    /// Renewals run concurrently, so one that has just ended may have overwritten the extension for a planned stop.
    /// No later renewal would correct that, so the extension is repeated.
    pub(super) fn restore_extensions(&mut self, keys: Vec<RunKey>, renewed_until: Instant) {
        let mut extended: BTreeMap<Instant, Vec<RunKey>> = BTreeMap::new();
        for key in keys {
            let Some(job) = self.jobs.get(&key) else { continue };
            if job.lease_until > renewed_until + Duration::from_millis(job.lease.lease_ttl_ms) {
                extended.entry(job.lease_until).or_default().push(key);
            }
        }

        for (until, keys) in extended {
            self.renew(keys, until);
        }
    }

    /// Renews a reattached run whose state is not known yet. Asks for that first, because the renewal would hide a freeze.
    /// Returns false for any other run.
    fn renew_reattached(&self, job: &Job, until: Instant) -> bool {
        if job.phase != Phase::Starting || job.start {
            return false;
        }

        let key = job.lease.key;
        let adapter = Arc::clone(&job.adapter);
        let done = self.done.clone();
        spawn_task(async move {
            if let Ok(Ok(Some(status))) = tokio::time::timeout(STATUS_WITHIN, adapter.status(key)).await
                && status.state == RunState::Frozen
            {
                let _ = done.send(Done::Found(key, Ok(Some(RunState::Frozen))));
            }
            for (_, error) in adapter.renew_all(vec![key], until).await {
                tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to renew the lease of a run");
            }
            let _ = done.send(Done::Renewed(vec![key], until));
        });
        true
    }
}
