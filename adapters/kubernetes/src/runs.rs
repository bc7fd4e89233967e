//! Creates, finds, stops and deletes the Jobs of runs.

use crate::cache::Run;
use crate::facts::JobFacts;
use crate::inner::{Inner, JobContext};
use crate::watching::lock;
use crate::{client, job, tag};
use adapter_contract::contract::{AdapterError, RunKey, RunRequest, RunState, RunStatus};
use adapter_contract::ticket::RunnerTicket;
use cpi::reason::ReasonCode;
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Request;
use serde_json::json;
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

impl Inner {
    /// Fetches a run's Job from the API server and updates the cache.
    async fn ask(&self, key: RunKey) -> Result<Option<JobFacts>, AdapterError> {
        let name = tag::tag(&key);
        let found = client::within(self.jobs().get_opt(&name)).await.map_err(|error| self.meaning(&error))?;
        let is_own = |facts: &JobFacts| facts.key == key && !lock(&self.seen).is_others(facts);
        let facts = found.as_ref().and_then(JobFacts::of).filter(is_own);
        if let Some(facts) = &facts {
            lock(&self.seen).answered(&self.name(&key), facts.clone());
        }
        Ok(facts)
    }

    /// The run's current status, from the cache if possible.
    pub async fn run(&self, key: RunKey) -> Result<Option<Run>, AdapterError> {
        let blind = self.blind();
        if let Some(run) = lock(&self.seen).run(&key)
            && (blind.is_none() || matches!(run.status.state, RunState::Ended(_)))
        {
            return Ok(Some(run));
        }
        match (self.ask(key).await?, blind) {
            (None, _) => Ok(None),
            // The Job exists, but its state is unknown while the watch is down.
            (Some(_), Some(error)) => Err(error),
            (Some(_), None) => Ok(lock(&self.seen).run(&key)),
        }
    }

    /// Stops a run: prevents new pods and terminates existing ones within `grace_ms`. If called repeatedly, the first
    /// `code` is kept.
    pub async fn stop(&self, key: RunKey, code: ReasonCode, detail: &str, grace_ms: u64) -> Result<(), AdapterError> {
        let name = tag::tag(&key);
        let Some(facts) = self.ask(key).await? else { return Ok(()) };
        if facts.complete || facts.failed.is_some() {
            return Ok(());
        }
        if facts.stop.is_none() {
            let patch = json!({
                "metadata": { "uid": facts.uid, "annotations": { tag::STOP: code.code(), tag::STOP_DETAIL: detail } },
                "spec": { "parallelism": 0 },
            });
            let patched = client::within(self.jobs().patch(&name, &PatchParams::default(), &Patch::Merge(patch))).await;
            match patched {
                Ok(job) => {
                    if let Some(facts) = JobFacts::of(&job) {
                        lock(&self.seen).answered(&self.name(&key), facts);
                    }
                }
                // Already gone, or replaced by another Job with the same name.
                Err(error) if matches!(client::status(&error), Some(404 | 409)) => return Ok(()),
                Err(error) => return Err(self.meaning(&error)),
            }
        }
        self.end_pods(&name, &facts.uid, grace_ms).await
    }

    /// Deletes a Job's unfinished pods. A pod that finishes in the meantime keeps its result.
    async fn end_pods(&self, name: &str, job: &str, grace_ms: u64) -> Result<(), AdapterError> {
        // With a grace period of 0, the pod object would disappear before its processes exit.
        let grace = u32::try_from(grace_ms.div_ceil(1000)).unwrap_or(u32::MAX).max(1);
        let ours = ListParams::default().labels(&format!("{}={name}", tag::TAG));
        for _ in 0..TRIES {
            let pods = client::within(self.pods().list(&ours)).await.map_err(|error| self.meaning(&error))?;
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
                match client::within(self.pods().delete(&pod.name_any(), &how)).await {
                    Ok(_) => {}
                    Err(error) if client::status(&error) == Some(404) => {}
                    Err(error) if client::status(&error) == Some(409) => again = true,
                    Err(error) => return Err(self.meaning(&error)),
                }
            }
            if !again {
                return Ok(());
            }
        }
        Err(AdapterError::passing(ReasonCode::AdapterDown, "cannot delete the run's pod: too many conflicting updates"))
    }

    /// Waits briefly for the Job controller to record the end of a run. Older controllers write status by Job name, so
    /// a late write could land on a new Job with the same name.
    pub async fn until_counted(&self, key: RunKey) {
        if self.minor >= COUNTS_BY_FINALIZER_MINOR {
            return;
        }
        let deadline = tokio::time::Instant::now() + CONTROLLER_TIMEOUT;
        loop {
            let counted = lock(&self.seen)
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

    /// Builds a run's Job and checks it against the quotas.
    fn job_of(&self, request: &RunRequest, ticket: Option<&RunnerTicket>) -> Result<serde_json::Value, AdapterError> {
        if !self.pools.iter().any(|pool| pool.name == request.pool) {
            return Err(AdapterError::fatal(ReasonCode::InvalidTask, format!("pool: unknown pool {:?}", request.pool)));
        }
        let (classes, rules) = (self.classes(), self.rules_for(&request.pool));
        let class = classes.of.get(&(request.pool.clone(), request.class.clone()));
        let runner = ticket.zip(self.config.runner.as_deref());
        let making = JobContext { runner, ..self.making(&rules, class, &classes.with_chips) };
        let mut job = job::job(request, &making)?;
        if let Some(owner) = &lock(&self.seen).owner {
            tag::mark(&mut job, owner);
        }
        let claimed = if self.config.volumes.is_some() { request.volumes.as_slice() } else { &[] };
        job::check_quotas(&job, claimed, &lock(&self.seen).quotas.all)?;
        Ok(job)
    }

    /// Creates a run's Job, or returns the status of the existing one.
    pub async fn submit(&self, request: RunRequest, ticket: Option<&RunnerTicket>) -> Result<RunStatus, AdapterError> {
        let key = request.key;
        let known = if self.blind().is_some() { self.run(key).await? } else { lock(&self.seen).run(&key) };
        if let Some(Run { status, .. }) = known {
            if status.state == RunState::Starting {
                // The process that created the Job may have been killed before it created the claims.
                self.make_claims(&request).await?;
            }
            return Ok(status);
        }
        // A Job that the watch has not delivered yet is detected below, by the name conflict.
        let job = match self.job_of(&request, ticket) {
            Ok(job) => job,
            Err(error) => return self.run(key).await?.map(|run| run.status).ok_or(error),
        };
        self.give_hold(&key).await?;
        let body = serde_json::to_vec(&job)
            .map_err(|error| AdapterError::fatal(ReasonCode::Internal, format!("cannot serialize the Job: {error}")))?;
        // Send raw JSON, so that fields unknown to the compiled-in types still reach newer servers.
        let path = <Job as kube::Resource>::url_path(&(), Some(&self.config.namespace));
        let create = Request::new(path)
            .create(&PostParams::default(), body)
            .map_err(|error| AdapterError::fatal(ReasonCode::Internal, error.to_string()))?;
        let made = client::within(self.client.request::<Job>(create)).await;
        let was_there = made.as_ref().is_err_and(|error| client::status(error) == Some(409));
        let facts = match made {
            Ok(job) => JobFacts::of(&job).filter(|facts| facts.key == key),
            // Another submission with the same key came first.
            Err(_) if was_there => self.ask(key).await?,
            Err(error) => return Err(self.meaning(&error)),
        };
        let facts = facts.ok_or_else(|| {
            let why = format!("a Job named {} already exists and does not belong to this run", tag::tag(&key));
            AdapterError::fatal(ReasonCode::Internal, why)
        })?;
        lock(&self.seen).answered(&self.name(&key), facts);
        if let Err(refused) = self.make_claims(&request).await {
            // A new Job's pod would wait for the claims forever. An existing Job may already be running with its
            // claims.
            if !was_there {
                self.delete_job(&key).await?;
            }
            return Err(refused);
        }
        let run = lock(&self.seen).run(&key);
        Ok(run.map_or(RunStatus { key, state: RunState::Starting }, |run| run.status))
    }

    /// Deletes a run's Job and its dependents, and drops the run from the cache.
    pub async fn delete_job(&self, key: &RunKey) -> Result<(), AdapterError> {
        let uid = lock(&self.seen).jobs.all.get(&self.name(key)).map(|job| job.uid.clone());
        let mut how = DeleteParams::background();
        how.preconditions = Some(Preconditions { resource_version: None, uid });
        match client::within(self.jobs().delete(&tag::tag(key), &how)).await {
            Ok(_) => {}
            Err(error) if matches!(client::status(&error), Some(404 | 409)) => {}
            Err(error) => return Err(self.meaning(&error)),
        }
        lock(&self.seen).forget(&self.name(key));
        Ok(())
    }
}
