//! Ends a run: cancels it, has its end judged and its results stored, reports it and releases it.

use crate::channel::RunReportState;
use crate::executor::RunExecutor;
use crate::finish::Finisher;
use crate::job::{Done, Phase, keep_named, never_ran, outcome_of};
use crate::judging::Judging;
use adapter_contract::contract::{RunEnd, RunKey, Usage};
use consensus_core::negotiation::Cause;
use cpi::reason::{Reason, ReasonCode};
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;

impl RunExecutor {
    pub(super) fn cancel(&mut self, key: RunKey) {
        let Some(job) = self.jobs.get_mut(&key) else {
            return self.report(key, RunReportState::Ended(Box::new(never_ran())));
        };
        job.cancel = true;
        match job.phase {
            Phase::Staging | Phase::Staged => {
                job.stop.cancel();
                self.over(key, RunReportState::Ended(Box::new(never_ran())));
            }
            Phase::Starting | Phase::Running | Phase::Frozen => self.cancel_run(key),
            Phase::Ending => job.stop.cancel(),
            Phase::Over(_) => self.repeat(key),
        }
    }

    pub(super) fn cancel_run(&self, key: RunKey) {
        let Some(job) = self.jobs.get(&key) else { return };
        let adapter = Arc::clone(&job.adapter);
        let grace_ms = job.grace_ms(self.cancel_grace_ms);
        spawn_task(async move {
            if let Err(error) = adapter.cancel(key, grace_ms).await {
                tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to cancel run; will retry");
            }
        });
    }

    pub(super) fn release(&mut self, key: RunKey) {
        match self.jobs.get_mut(&key) {
            Some(job) if matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen | Phase::Ending) => {
                // The run is still active: cancel it, and release it once it has ended.
                job.release = true;
                job.cancel = true;
                job.stop.cancel();
                self.cancel_run(key);
            }
            Some(job) => {
                job.stop.cancel();
                let adapter = Arc::clone(&job.adapter);
                self.jobs.remove(&key);
                self.forget(key, vec![adapter]);
            }
            None => self.forget_everywhere(key),
        }
    }

    pub(super) fn finish(&mut self, key: RunKey, mut end: RunEnd) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        keep_named(&mut end, &job.spec);
        job.freezes.thaw(key, &self.backends);
        let judging = Judging::of(job, &self.backends);
        let started = job.phase == Phase::Starting && end.exit_code.is_some();
        let mut cause = Cause::Other;
        if job.phase == Phase::Starting
            && end.exit_code.is_none()
            && end.signal.is_none()
            && let Some(reason) = end.reason.take()
        {
            let (reason, found) = job.failure_before_start(reason);
            end.reason = Some(reason);
            cause = found;
        }
        if cause == Cause::StartFailure {
            // A platform may count the time in its queue.
            end.usage = Usage::default();
        }
        job.phase = Phase::Ending;
        let saver = job.saver.take();
        let pinning = std::mem::take(&mut job.pinning);
        if job.cancel {
            // A cancellation must not wait for space.
            job.stop.cancel();
        }
        if job.release {
            // The run was superseded, so nobody will ask for its files.
            end.outputs.clear();
        }
        let done = self.done.clone();
        let waits = self.done.clone();
        let finisher = Finisher {
            keepers: crate::shared::Keepers {
                sources: self.backends.folder_sources_of(&job.spec),
                lease: job.lease.clone(),
                spec: Arc::clone(&job.spec),
            },
            key,
            me: self.fetcher.member(),
            readers: job.lease.readers(),
            adapter: Arc::clone(&job.adapter),
            store: self.fetcher.store().clone(),
            log_bytes_max: self.log_bytes_max,
            stop: job.stop.clone(),
            on_wait: Box::new(move |text| drop(waits.send(Done::NoSpace(key, text)))),
        };
        if started {
            // The run ended before it was ever observed running.
            self.report(key, RunReportState::Started);
        }
        spawn_task(async move {
            let failure = end.reason.take();
            end.reason = judging.conclude(failure.clone()).await;
            // A check of the machines may have found another fault.
            let is_unstarted = cause != Cause::Other && end.reason == failure;
            for pinning in pinning {
                pinning.finish().await;
            }
            // The task stays bound to this run until its end is reported, so its last checkpoint still counts.
            if let Some(saver) = saver {
                saver.finish().await;
            }
            let outcome = Box::new(finisher.finish(end).await);
            let state =
                if is_unstarted { RunReportState::NotStarted(outcome, cause) } else { RunReportState::Ended(outcome) };
            let _ = done.send(Done::Finished(key, state));
        });
    }

    /// Reports that the run failed before its program started.
    pub(super) fn fail(&mut self, key: RunKey, reason: Reason) {
        self.over(key, RunReportState::Failed(reason));
    }

    /// Like [`Self::fail`], for a submitted run whose command has certainly not started.
    pub(super) fn fail_unstarted(&mut self, key: RunKey, reason: Reason) {
        let Some(job) = self.jobs.get(&key) else { return };
        match job.failure_before_start(reason) {
            (reason, Cause::Other) => self.fail(key, reason),
            (reason, cause) => self.over(key, RunReportState::not_started(reason, cause)),
        }
    }

    pub(super) fn lose(&mut self, key: RunKey, why: &str) {
        let Some(job) = self.jobs.get(&key) else { return };
        if matches!(job.phase, Phase::Starting | Phase::Running | Phase::Frozen) {
            let state = if job.cancel {
                RunReportState::Ended(Box::new(outcome_of(Reason::new(ReasonCode::Cancelled, why))))
            } else {
                RunReportState::Lost(Reason::new(ReasonCode::RunLost, why))
            };
            self.over(key, state);
        }
    }

    pub(super) fn over(&mut self, key: RunKey, state: RunReportState) {
        self.clear_inputs(key);
        let Some(job) = self.jobs.get_mut(&key) else { return };
        job.phase = Phase::Over(state.clone());
        job.saver = None;
        job.pinning.clear();
        if job.release {
            let adapter = Arc::clone(&job.adapter);
            self.jobs.remove(&key);
            self.forget(key, vec![adapter]);
        } else {
            self.report(key, state);
        }
    }
}
