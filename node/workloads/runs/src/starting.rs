//! Takes a run from its lease to its backend: admits, stages and submits it, or finds it again after a restart.

use crate::channel::{RunLease, RunReportState};
use crate::custodians::BoundInputs;
use crate::executor::RunExecutor;
use crate::images::Unpinned;
use crate::job::{Done, Job, Phase};
use crate::judging::Judging;
use crate::opening::NextStep;
use crate::stage;
use crate::store_wait::Waiter;
use crate::submission::{Submission, with_retries};
use crate::table::RunSnapshot;
use adapter_contract::contract::{AdapterError, RunKey};
use cpi::reason::{Reason, ReasonCode};
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// Milliseconds from now, at least 1.
fn millis_left(until: Instant) -> u64 {
    (until.saturating_duration_since(Instant::now()).as_millis() as u64).max(1)
}

impl RunExecutor {
    /// Creates the job for a lease. If the job exists or cannot run here, reports its state or the failure and returns
    /// `None`.
    fn admit(&mut self, lease: RunLease, phase: Phase) -> Option<RunKey> {
        let key = lease.key;
        if self.jobs.contains_key(&key) {
            self.repeat(key);
            return None;
        }
        let failure = match (self.backends.of_pool(&lease.pool), stage::read_document(&lease)) {
            (Some(adapter), Ok(mut spec)) => {
                let kind = self.backends.kind_of(key, &spec);
                self.backends.add_defaults(&lease.pool, &mut spec);
                self.table.set_pool(key, &lease.pool);
                self.table.set(key, RunSnapshot { readers: lease.readers(), adapter: Some(Arc::clone(&adapter)) });
                let link = self.fetcher.store().link_for(key);
                if let Some(backend) = adapter.chunks() {
                    backend.attach_store(key, &link);
                }

                self.jobs.insert(key, Job::new(lease, spec, kind, adapter, link, phase));
                return Some(key);
            }
            (None, _) => {
                Reason::new(ReasonCode::AdapterDown, format!("pool {:?} currently has no backend", lease.pool))
            }
            (_, Err(reason)) => reason,
        };
        self.report(key, RunReportState::Failed(failure));
        None
    }

    pub(super) fn prepare(&mut self, lease: RunLease) {
        let is_outline = lease.is_outline;
        match self.admit(lease, Phase::Staging) {
            Some(key) if is_outline => self.fetch_document(key, NextStep::Stage),
            Some(key) => self.stage_inputs(key),
            None => {}
        }
    }

    pub(super) fn stage_inputs(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let trace = job.lease.trace;
        tracing::debug!(%trace, task_id = %key.task, fence = %key.fence, origin = %job.lease.origin, "preparing run");
        let sources = self.backends.folder_sources_of(&job.spec);
        if job.spec.inputs.is_empty() && job.spec.job.folders.is_empty() && sources.is_empty() {
            self.report(key, RunReportState::Staged);
            return self.start_fetched(key);
        }
        let lease = job.lease.clone();
        let spec = Arc::clone(&job.spec);
        let stop = job.stop.clone();
        let (fetcher, done, bytes_max) =
            (self.fetcher.clone(), self.done.clone(), self.input_bytes_max.load(Ordering::Relaxed));
        let run = crate::shared::StagingRun {
            lease: lease.clone(),
            spec: Arc::clone(&spec),
            adapter: Arc::clone(&job.adapter),
            done: done.clone(),
        };
        let judging = Judging::of(job, &self.backends);
        spawn_task(async move {
            let staging = trace.scope(async {
                let waiter = Waiter { key, done: done.clone() };
                let manifests = waiter.outlast(|| stage::stage(&lease, &spec, &fetcher, bytes_max)).await?;
                stage::check_stated_digests(&run, &manifests, fetcher.store()).await?;
                let _ = done.send(Done::Manifests(key, manifests));
                waiter.outlast(|| crate::shared::stage(&sources, &run, fetcher.store())).await
            });
            let staged = stop.run_until_cancelled(staging).await;
            if let Some(Err(reason)) = &staged {
                judging.conclude_staging(reason.clone()).await;
            }
            if let Some(staged) = staged {
                let _ = done.send(Done::Staged(key, staged));
            }
        });
    }

    pub(super) fn start(&mut self, key: RunKey, until: Instant) {
        let Some(job) = self.jobs.get_mut(&key) else {
            let reason =
                Reason::new(ReasonCode::RunLost, "received a start command for a run that was not prepared here");
            return self.report(key, RunReportState::Lost(reason));
        };
        job.start = true;
        job.lease_until = job.lease_until.max(until);
        match job.phase {
            Phase::Staged => self.submit(key),
            Phase::Staging => {}
            _ => self.repeat(key),
        }
    }

    pub(super) fn submit(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let needs_pins = !Unpinned::of(job, self.backends.image_pins()).is_empty();
        if job.bound.is_none() && (needs_pins || BoundInputs::are_needed(&job.spec)) {
            return self.stage_bound(key);
        }

        // Staging may have been slow. The run gets the rest of its lease, and freezes immediately if none is left.
        job.lease.lease_ttl_ms = millis_left(job.lease_until);
        let origin = (self.settings.region_of)(job.lease.origin);
        let guest = (self.settings.isolation_of)(&job.lease, &job.spec);
        let submission = match Submission::of(job, origin, guest, self.fetcher.store()) {
            Ok(submission) => submission,
            Err(reason) => return self.fail(key, reason),
        };

        job.phase = Phase::Starting;
        let trace = job.lease.trace;
        tracing::info!(%trace, task_id = %key.task, fence = %key.fence, pool = job.lease.pool, "starting run");

        let judging = Judging::of(job, &self.backends);
        let done = self.done.clone();
        spawn_task(async move {
            let submitted = submission.send(judging).await;
            let _ = done.send(Done::Submitted(key, submitted));
        });
    }

    pub(super) fn fail_start(&mut self, key: RunKey, error: AdapterError) {
        let Some(job) = self.jobs.get(&key).filter(|job| job.phase == Phase::Starting) else { return };
        // An unanswered submission may have started the command, unless that takes a runner, which would have reported.
        let is_unanswered = error.reason.code == ReasonCode::AdapterDown;
        let may_have_run = is_unanswered && !job.adapter.capabilities().by_runner;
        if (is_unanswered && !may_have_run) || job.spec.ranks > 1 {
            // Turn away a runner that connects before the run is released, and stop the ranks that were submitted.
            self.cancel_run(key);
        }
        if may_have_run { self.fail(key, error.reason) } else { self.fail_unstarted(key, error.reason) }
    }

    pub(super) fn reattach(&mut self, lease: RunLease) {
        let key = lease.key;
        if !self.jobs.contains_key(&key) && self.fetcher.store().is_unsubmitted(key) {
            self.prepare(lease);
            if let Some(job) = self.jobs.get_mut(&key) {
                job.is_restaged = true;
                job.lease_until = Instant::now();
            }
        } else if lease.is_outline {
            // This node has lost its records, and has the lease from the task's custodians.
            if self.admit(lease, Phase::Staging).is_some() {
                self.fetch_document(key, NextStep::Reattach);
            }
        } else if self.admit(lease, Phase::Starting).is_some() {
            self.find(key);
            self.resupply_secrets(key);
        }
    }

    /// Queries a run's status in the background.
    pub(super) fn find(&self, key: RunKey) {
        let Some(job) = self.jobs.get(&key) else { return };
        let adapter = Arc::clone(&job.adapter);
        let done = self.done.clone();
        spawn_task(async move {
            let status = with_retries(|| adapter.status(key)).await;
            let found = status.map(|status| status.map(|status| status.state));
            let _ = done.send(Done::Found(key, found));
        });
    }
}
