//! Creates, finds, stops and deletes the Jobs of runs.

use crate::cache::Run;
use crate::facts::JobFacts;
use crate::inner::Inner;
use crate::{client, dra, job, quota, tag};
use adapter_contract::contract::{AdapterError, RunKey, RunRequest, RunState, RunStatus};
use adapter_contract::sync::lock;
use adapter_contract::ticket::RunnerTicket;
use cpi::reason::ReasonCode;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use serde_json::{Value, json};
use std::time::Duration;

/// How long to wait for the Job controller to notice that a run ended before deleting its Job.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
/// The first minor version that tracks pods with finalizers, so a deleted Job's status cannot reach a new Job with the
/// same name.
const COUNTS_BY_FINALIZER_MINOR: u32 = 26;
/// Interval for polling the cache.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum attempts for a deletion that conflicts with a concurrent update.
const TRIES: usize = 8;

pub(super) fn not_found(key: RunKey) -> AdapterError {
    AdapterError::fatal(ReasonCode::RunLost, format!("run {} {} not found", key.task, key.fence))
}

impl Inner {
    /// Fetches a run's Job from the API server and updates the cache.
    async fn fetch_job(&self, key: RunKey) -> Result<Option<JobFacts>, AdapterError> {
        let name = tag::tag(&key);
        // While the probe fails, a 404 may come from a proxy in front of the server.
        let failure = lock(&self.status).failure.clone();
        let found = match failure {
            Some(failure) => Err(failure),
            None => client::timed(self.jobs().get_opt(&name)).await.map_err(|error| self.map_error(&error)),
        };
        // No failure to read a Job means that its run has ended.
        let found = found.map_err(|error| AdapterError::passing(ReasonCode::AdapterDown, error.reason.detail))?;
        let is_own = |facts: &JobFacts| facts.key == key && !lock(&self.cache).is_others(facts);
        let facts = found.as_ref().and_then(JobFacts::of).filter(is_own);
        if let Some(facts) = &facts {
            lock(&self.cache).apply_response(&self.name(&key), facts.clone());
        }
        Ok(facts)
    }

    /// The run's current status, from the cache if possible.
    pub async fn run(&self, key: RunKey) -> Result<Option<Run>, AdapterError> {
        let stale = self.stale();
        if let Some(run) = lock(&self.cache).run(&key)
            && (stale.is_none() || matches!(run.status.state, RunState::Ended(_)))
        {
            return Ok(Some(run));
        }
        match (self.fetch_job(key).await?, stale) {
            (None, _) => Ok(None),
            // The Job exists, but its state is unknown while the watch is down.
            (Some(_), Some(error)) => Err(error),
            (Some(_), None) => Ok(lock(&self.cache).run(&key)),
        }
    }

    /// Stops a run: prevents new pods and terminates existing ones within `grace_ms`, or else within their own grace
    /// period. If called repeatedly, the first `code` is kept.
    pub async fn stop(
        &self,
        key: RunKey,
        code: ReasonCode,
        detail: &str,
        grace_ms: Option<u64>,
    ) -> Result<(), AdapterError> {
        let name = tag::tag(&key);
        let Some(facts) = self.fetch_job(key).await? else { return Ok(()) };
        if facts.stop.is_none() && !facts.complete && facts.failed.is_none() {
            let patch = json!({
                "metadata": { "uid": facts.uid, "annotations": { tag::STOP: code.code(), tag::STOP_DETAIL: detail } },
                "spec": { "parallelism": 0 },
            });
            let patched = client::timed(self.jobs().patch(&name, &PatchParams::default(), &Patch::Merge(patch))).await;
            match patched {
                Ok(job) => {
                    if let Some(facts) = JobFacts::of(&job) {
                        lock(&self.cache).apply_response(&self.name(&key), facts);
                    }
                }
                // Already gone, or replaced by another Job with the same name.
                Err(error) if matches!(client::status(&error), Some(404 | 409)) => return Ok(()),
                Err(error) => return Err(self.map_error(&error)),
            }
        }
        match grace_ms {
            Some(grace_ms) => self.end_pods(&name, &facts.uid, grace_ms).await,
            None => Ok(()),
        }
    }

    /// Deletes a Job's unfinished pods. A pod that finishes in the meantime keeps its result.
    async fn end_pods(&self, name: &str, job: &str, grace_ms: u64) -> Result<(), AdapterError> {
        // With a grace period of 0, the pod object would disappear before its processes exit.
        let grace = u32::try_from(grace_ms.div_ceil(1000)).unwrap_or(u32::MAX).max(1);
        let ours = ListParams::default().labels(&format!("{}={name}", tag::TAG));
        for _ in 0..TRIES {
            let pods = client::timed(self.pods().list(&ours)).await.map_err(|error| self.map_error(&error))?;
            let mut again = false;
            for pod in pods {
                let mine = pod.owner_references().iter().any(|owner| owner.uid == job);
                let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
                let shorter = pod.metadata.deletion_grace_period_seconds.is_none_or(|left| left > i64::from(grace));
                if !mine || matches!(phase, Some("Succeeded" | "Failed")) || !shorter {
                    continue;
                }
                let mut how = DeleteParams::default().grace_period(grace);
                how.preconditions = Some(Preconditions { resource_version: pod.resource_version(), uid: pod.uid() });
                match client::timed(self.pods().delete(&pod.name_any(), &how)).await {
                    Ok(_) => {}
                    Err(error) if client::status(&error) == Some(404) => {}
                    Err(error) if client::status(&error) == Some(409) => again = true,
                    Err(error) => return Err(self.map_error(&error)),
                }
            }
            if !again {
                return Ok(());
            }
        }
        Err(AdapterError::passing(ReasonCode::AdapterDown, "cannot delete the run's pod: too many conflicting updates"))
    }

    /// Pending briefly for the Job controller to record the end of a run. Older controllers write status by Job name, so
    /// a late write could land on a new Job with the same name.
    pub async fn await_job_status(&self, key: RunKey) {
        if self.minor() >= COUNTS_BY_FINALIZER_MINOR {
            return;
        }
        let deadline = tokio::time::Instant::now() + CONTROLLER_TIMEOUT;
        loop {
            let counted = lock(&self.cache)
                .jobs
                .all
                .get(&self.name(&key))
                .is_none_or(|job| job.complete || job.failed.is_some() || job.stop.is_some());
            if counted || tokio::time::Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails unless the nodes are known, and the pool exists and its pods are admitted.
    pub fn check_pool(&self, name: &str) -> Result<(), AdapterError> {
        self.check_inventory()?;
        if !self.classes().pools.iter().any(|pool| pool.name == name) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, format!("pool: unknown pool {name:?}")));
        }
        self.check_admission(name)
    }

    /// Builds a run's Job and checks it against the quotas.
    fn job_of(&self, request: &RunRequest, ticket: Option<&RunnerTicket>) -> Result<job::RunObjects, AdapterError> {
        self.check_pool(&request.pool)?;
        let inventory = self.classes();
        let mut context = self.context(&inventory, &request.pool, &request.class, ticket);
        let refusing = lock(&self.cache).refusing_nodes(request.key.task);
        context.placement.avoided.extend(inventory.nodes_to_avoid(request, &refusing));
        context.placement.suspects = inventory.suspect_nodes(request);

        let mut objects = job::job(request, &context)?;
        if let Some(owner) = &lock(&self.cache).owner {
            tag::mark(&mut objects.job, owner);
        }
        let claimed = if self.config.volumes.is_some() { request.volumes.as_slice() } else { &[] };
        quota::check_quotas(&objects.job, claimed, &lock(&self.cache).quotas.all)?;
        Ok(objects)
    }

    /// Creates a ResourceClaimTemplate unless it exists.
    pub async fn create_claim_template(&self, template: Option<&Value>) -> Result<(), AdapterError> {
        let Some(template) = template else { return Ok(()) };
        let resource = dra::resource("ResourceClaimTemplate");
        let path = <kube::api::DynamicObject as kube::Resource>::url_path(&resource, Some(&self.config.namespace));
        match client::create::<Value>(&self.client(), path, template).await {
            Err(error) if client::status(&error) != Some(409) => Err(self.map_error(&error)),
            _ => Ok(()),
        }
    }

    /// Creates a run's Job, or returns the status of the existing one.
    pub async fn submit(&self, request: RunRequest, ticket: Option<&RunnerTicket>) -> Result<RunStatus, AdapterError> {
        let key = request.key;
        let known = if self.stale().is_some() { self.run(key).await? } else { lock(&self.cache).run(&key) };
        if let Some(Run { status, .. }) = known {
            if status.state == RunState::Starting {
                // The process that created the Job may have been killed before it created the claims.
                self.create_claims(&request).await?;
            }
            return Ok(status);
        }
        // A Job that the watch has not delivered yet is detected below, by the name conflict.
        let objects = match self.job_of(&request, ticket) {
            Ok(objects) => objects,
            Err(error) => return self.run(key).await?.map(|run| run.status).ok_or(error),
        };
        self.create_claim_template(objects.claim_template.as_ref()).await?;
        self.release_hold(&key).await?;
        let path = <Job as kube::Resource>::url_path(&(), Some(&self.config.namespace));
        let made = client::create::<Job>(&self.client(), path, &objects.job).await;
        let was_there = made.as_ref().is_err_and(|error| client::status(error) == Some(409));
        let facts = match made {
            Ok(job) => JobFacts::of(&job).filter(|facts| facts.key == key),
            // Another submission with the same key came first.
            Err(_) if was_there => self.fetch_job(key).await?,
            Err(error) => return Err(self.map_error(&error)),
        };
        let facts = facts.ok_or_else(|| {
            let why = format!("a Job named {} already exists and does not belong to this run", tag::tag(&key));
            AdapterError::fatal(ReasonCode::Internal, why)
        })?;
        lock(&self.cache).apply_response(&self.name(&key), facts);
        if let Err(refused) = self.create_claims(&request).await {
            // A new Job's pod would wait for the claims forever. An existing Job may already be running with its
            // claims.
            if !was_there {
                self.delete_job(&key).await?;
            }
            return Err(refused);
        }
        let run = lock(&self.cache).run(&key);
        Ok(run.map_or(RunStatus { key, state: RunState::Starting }, |run| run.status))
    }

    /// Deletes a run's Job and its dependents, and drops the run from the cache.
    pub async fn delete_job(&self, key: &RunKey) -> Result<(), AdapterError> {
        let uid = lock(&self.cache).jobs.all.get(&self.name(key)).map(|job| job.uid.clone());
        let mut how = DeleteParams::background();
        how.preconditions = Some(Preconditions { resource_version: None, uid });
        match client::timed(self.jobs().delete(&tag::tag(key), &how)).await {
            Ok(_) => {}
            Err(error) if matches!(client::status(&error), Some(404 | 409)) => {}
            Err(error) => return Err(self.map_error(&error)),
        }
        lock(&self.cache).forget(&self.name(key));
        Ok(())
    }
}
