//! Keeps a run in staging while a store that has its files is unavailable.
//!
//! The wait has no limit of its own: the task's deadline or a cancellation ends it. Meanwhile the task shows the cause,
//! and its chips are lent to other tasks (`fetch_first`).

use crate::channel::RunReportState;
use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use adapter_contract::contract::RunKey;
use cpi::reason::Reason;
use node_artifacts::reads;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// An attempt that has not failed for this long is making progress.
const RECOVERED_AFTER: Duration = Duration::from_secs(120);

/// A run's wait for a store.
pub(super) struct StoreWait {
    began: Instant,
    failed_at: Instant,
    report_at: Instant,
}

impl StoreWait {
    /// How long it has lasted, unless it is over.
    pub fn duration(&self) -> Option<Duration> {
        (self.failed_at.elapsed() < RECOVERED_AFTER).then(|| self.began.elapsed())
    }
}

/// Reports a run's waits to the executor.
#[derive(Clone)]
pub(super) struct Waiter {
    pub key: RunKey,
    pub done: mpsc::UnboundedSender<Done>,
}

impl Waiter {
    pub fn report(&self, cause: String) {
        let _ = self.done.send(Done::StoreWait(self.key, cause));
    }

    /// Repeats `step` for as long as it fails because a store is unavailable.
    pub async fn outlast<T, F: Future<Output = Result<T, Reason>>>(&self, step: impl Fn() -> F) -> Result<T, Reason> {
        let mut pause = PAUSE_MIN;
        loop {
            match step().await {
                Err(reason) if reads::is_outage(&reason) => self.report(reason.detail),
                result => return result,
            }

            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

impl RunExecutor {
    /// Reports the wait at doubling intervals, because a report can be lost and a task's history takes only so many.
    pub(super) fn note_store_wait(&mut self, key: RunKey, cause: &str) {
        let Some(job) = self.jobs.get_mut(&key).filter(|job| job.phase == Phase::Staging) else { return };
        self.fetcher.store().note_outage(key.task, job.lease.readers(), cause);

        let now = Instant::now();
        job.store_wait.take_if(|wait| wait.duration().is_none());

        let wait = job.store_wait.get_or_insert(StoreWait { began: now, failed_at: now, report_at: now });
        wait.failed_at = now;
        if wait.report_at <= now {
            wait.report_at = now + (now - wait.began);
            self.report(key, RunReportState::Activity(format!("waiting for stored data: {cause}")));
        }
    }

    /// Reports a step of the staging, unless it is one of the attempts during a wait.
    pub(super) fn note_progress(&mut self, key: RunKey, text: String) {
        if self.jobs.get(&key).and_then(|job| job.store_wait.as_ref()?.duration()).is_none() {
            self.report(key, RunReportState::Activity(text));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};
    use cpi::reason::ReasonCode;

    #[tokio::test(start_paused = true)]
    async fn an_outage_of_a_day_is_outlasted_and_a_loss_is_not() {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let (done, mut reports) = mpsc::unbounded_channel();
        let waiter = Waiter { key: RunKey { task: TaskId([1; 16]), fence }, done };

        let back_at = Instant::now() + Duration::from_secs(86_400);
        let step = || async move {
            let code = if Instant::now() < back_at { ReasonCode::WaitingForInputs } else { ReasonCode::InputLost };
            Err::<(), _>(Reason::from(code))
        };
        assert_eq!(waiter.outlast(step).await, Err(ReasonCode::InputLost.into()));
        assert!(matches!(reports.try_recv(), Ok(Done::StoreWait(..))));
    }
}
