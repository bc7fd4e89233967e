//! Gives a reattached run its secrets again. The runner gateway keeps them only in memory, and a job that waited on its
//! platform during the node's restart has not received them yet.

use crate::executor::RunExecutor;
use crate::stage;
use adapter_contract::contract::{RunKey, RunState};
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl RunExecutor {
    /// Repeats the run's submission in the background, until that succeeds or the run has ended.
    pub(super) fn resupply_secrets(&self, key: RunKey) {
        let (Some(job), Some(custodians)) = (self.jobs.get(&key), &self.custodians) else { return };
        if !crate::custodians::needs_secrets(&job.spec) {
            return;
        }
        let origin = (self.settings.region_of)(job.lease.origin);
        let Ok(request) = stage::request(&job.lease, &job.spec, job.kind, origin, self.fetcher.store()) else { return };
        let (lease, mut options) = (job.lease.clone(), stage::options(&job.spec));
        let (adapter, source) = (Arc::clone(&job.adapter), Arc::clone(&custodians.secrets));
        spawn_task(job.stop.clone().run_until_cancelled_owned(async move {
            let mut has_secrets = false;
            loop {
                // Submitting a run that the backend does not have would start it.
                match adapter.status(key).await.map(|status| status.map(|status| status.state)) {
                    Ok(None | Some(RunState::Ended(_))) => return,
                    Ok(Some(_)) if !adapter.capabilities().by_runner => return,
                    Ok(Some(_)) if has_secrets => {
                        if adapter.submit_job(request.clone(), options.clone()).await.is_ok() {
                            return;
                        }
                    }
                    Ok(Some(_)) => match source.fetch(&lease).await {
                        Ok(secrets) => {
                            (options.secrets, has_secrets) = (secrets, true);
                            continue;
                        }
                        Err(reason) if reason.code == cpi::reason::ReasonCode::SecretMissing => return,
                        Err(reason) => tracing::debug!(task_id = %key.task, %reason, "failed to fetch secrets again"),
                    },
                    Err(_) => {}
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }));
    }
}
