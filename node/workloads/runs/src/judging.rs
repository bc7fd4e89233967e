//! Judges the end of a run on any backend, from the backend's account, the machines' health and the run's freezes.

use crate::backends::Backends;
use crate::job::Job;
use crate::review::RunEnding;
use adapter_contract::contract::{Adapter, RunKey};
use adapter_contract::sync::lock;
use consensus_core::negotiation::HostInput;
use consensus_gang::{EndCause, Verdict, judge};
use cpi::reason::Reason;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A shorter freeze trips no watchdog.
const FREEZE_MIN: Duration = Duration::from_secs(5);

/// When a run was last frozen for long enough to harm it.
#[derive(Default)]
pub(super) struct Freezes {
    /// When the present freeze becomes that long.
    harmful_from: Option<Instant>,
    thawed_at: Option<Instant>,
}

impl Freezes {
    /// For a run that was found after a restart, the freeze may have begun much earlier.
    pub fn freeze(&mut self, is_reattached: bool) {
        self.harmful_from = Some(Instant::now() + if is_reattached { Duration::ZERO } else { FREEZE_MIN });
    }

    /// The negotiator stores the time of a harmful one, for a verdict after a restart.
    pub fn thaw(&mut self, key: RunKey, backends: &Backends) {
        let now = Instant::now();
        if self.harmful_from.take().is_some_and(|from| from <= now) {
            self.thawed_at = Some(now);
            if let Some(negotiator) = backends.fetch_reports() {
                let _ = negotiator.send(HostInput::Thawed(key));
            }
        }
    }
}

/// What the executor knows of a run when it ends.
pub(super) struct Judging {
    ending: RunEnding,
    adapter: Arc<dyn Adapter>,
    backends: Backends,
    since_thaw_ms: Option<u64>,
}

impl Judging {
    pub fn of(job: &Job, backends: &Backends) -> Self {
        let ending = RunEnding {
            key: job.lease.key,
            pool: job.lease.pool.clone(),
            admitted: job.admitted,
            failure: None,
            suspected: None,
            has_stalled: job.stall.has_timed_out,
            host_faults: Arc::default(),
        };
        let since_thaw_ms = job.freezes.thawed_at.map(|at| at.elapsed().as_millis() as u64);
        Self { ending, adapter: Arc::clone(&job.adapter), backends: backends.clone(), since_thaw_ms }
    }

    /// Has the machines examined, gives the negotiator the verdict, and returns the reason with which the run ends.
    pub async fn conclude(mut self, failure: Option<Reason>) -> Option<Reason> {
        let suspected = failure.clone().and_then(|failure| judge(&[self.account_of(failure)], self.since_thaw_ms));
        self.ending.failure = failure;
        self.ending.suspected.clone_from(&suspected);
        self.backends.review(self.ending.clone()).await;

        // A fault that a check finds was there before the run noticed it.
        let mut findings = lock(&self.ending.host_faults).clone();
        findings.push(suspected?);
        let verdict = judge(&findings, None)?;

        Some(self.publish(verdict).await.reason)
    }

    /// Names the machine that refused the run's files, if one did.
    pub async fn conclude_staging(self, failure: Reason) {
        self.publish(self.account_of(failure)).await;
    }

    fn account_of(&self, failure: Reason) -> Verdict {
        match self.adapter.verdict(self.ending.key).filter(|verdict| verdict.reason.code == failure.code) {
            Some(verdict) => Verdict { reason: failure, ..verdict },
            None => Verdict::of(failure),
        }
    }

    async fn publish(&self, mut verdict: Verdict) -> Verdict {
        // The negotiator knows why it cancelled a run.
        if verdict.cause != EndCause::Cancelled {
            verdict = self.backends.publish_verdict(self.ending.key, verdict).await;

            let RunKey { task, fence } = self.ending.key;
            tracing::info!(task_id = %task, %fence, cause = ?verdict.cause, rank = verdict.rank, host = verdict.host, "run failed");
        }
        verdict
    }
}
