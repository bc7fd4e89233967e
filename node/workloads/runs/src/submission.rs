//! Builds a staged run's request, and submits it to the backend.

use crate::job::Job;
use crate::judging::Judging;
use crate::{delivery, folders, report, shared, stage};
use adapter_contract::chunks::CHUNKS_VARIABLE;
use adapter_contract::contract::{Adapter, AdapterError, RunKey, RunRequest, RunStatus};
use adapter_contract::isolation::{GuestIsolation, not_isolated};
use adapter_contract::job::RunOptions;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::ArtifactStore;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::Duration;

/// Attempts for a submit or status call that fails with a retryable error.
const TRIES: u32 = 6;
const BACK_OFF: Duration = Duration::from_millis(200);

pub(super) struct Submission {
    key: RunKey,
    request: RunRequest,
    options: RunOptions,
    adapter: Arc<dyn Adapter>,
    store: ArtifactStore,
}

impl Submission {
    /// Takes the job's secrets. `origin` is the name of the task's region.
    pub fn of(
        job: &mut Job,
        origin: String,
        guest: Option<GuestIsolation>,
        store: &ArtifactStore,
    ) -> Result<Self, Reason> {
        let mut request = stage::request(&job.lease, &job.spec, job.kind, origin, store)?;
        report::ask(&mut request, &job.spec, job.kind, job.adapter.job_features());

        let mut options = stage::options(&job.spec);
        options.guest = guest;
        folders::add(&job.spec.job.folders, &job.manifests, store, &mut request, &mut options);
        shared::add(&job.folders, &mut request, &mut options);
        if let Some(inputs) = &mut job.bound {
            inputs.add_to(&mut request, &mut options);
        }

        Ok(Self { key: job.lease.key, request, options, adapter: Arc::clone(&job.adapter), store: store.clone() })
    }

    /// A refusal by the backend is returned with the reason that `judging` finds for it.
    pub async fn send(self, judging: Judging) -> Result<RunStatus, AdapterError> {
        let Self { key, mut request, options, adapter, store } = self;
        if let Err(error) = mark_submitted(store, key).await {
            return Err(AdapterError::fatal(ReasonCode::DiskFull, format!("failed to record the start: {error}")));
        }
        if delivery::moves_chunks(adapter.as_ref(), key).await {
            request.env.insert(CHUNKS_VARIABLE.to_owned(), adapter_contract::run_key::name_of(&key));
        }

        // Submit is idempotent by key, so retrying is safe.
        let mut submitted = with_retries(|| async {
            check_isolation(adapter.as_ref(), &request.pool, options.guest).await?;
            adapter.submit_job(request.clone(), options.clone()).await
        })
        .await;
        if let Err(error) = &mut submitted {
            error.reason = judging.conclude(Some(error.reason.clone())).await.unwrap_or(error.reason.clone());
        }
        submitted
    }
}

/// Refuses a guest on a platform that cannot keep its machines apart. The negotiator has declined most of those, but it
/// does not know which regions a task accepts, and gets a pool's limits only some time after a start.
async fn check_isolation(adapter: &dyn Adapter, pool: &str, guest: Option<GuestIsolation>) -> Result<(), AdapterError> {
    if !guest.is_some_and(|guest| guest.is_required) || !adapter.capabilities().provisions {
        return Ok(());
    }

    match adapter.limits().await?.remove(pool).and_then(|limits| limits.unisolated) {
        Some(cause) => Err(AdapterError { retryable: false, reason: not_isolated(&cause) }),
        None => Ok(()),
    }
}

/// Ensures that a restart never stages and submits the run a second time.
async fn mark_submitted(store: ArtifactStore, key: RunKey) -> std::io::Result<()> {
    if store.is_unsubmitted(key) { spawn_blocking(move || store.mark_submitted(key)).await? } else { Ok(()) }
}

/// Repeats a call to a backend with exponential back-off while its error is retryable, up to [`TRIES`] times in all.
pub(super) async fn with_retries<T, F>(call: impl Fn() -> F) -> Result<T, AdapterError>
where
    F: Future<Output = Result<T, AdapterError>>,
{
    let mut wait = BACK_OFF;
    for _ in 1..TRIES {
        match call().await {
            Err(error) if error.retryable => {}
            other => return other,
        }
        tokio::time::sleep(wait).await;
        wait *= 2;
    }
    call().await
}
