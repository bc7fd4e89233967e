//! Reports what runs do besides their command, such as waiting in a queue or pulling an image, and gives up those that
//! stay pending on their platform for too long while another pool has room.

use crate::channel::{RunReport, RunReportState};
use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use adapter_contract::contract::{Adapter, RunKey};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval for asking the backends. A run that starts sooner is never asked about.
pub(super) const ACTIVITY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a report grows by [`ACTIVITY_POLL_INTERVAL`] each time, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Interval for a running task, which may still be transferring files, or fail to save its checkpoints.
const RUNNING_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// With thousands of runs, that interval is this much for each.
const INTERVAL_PER_RUN: Duration = Duration::from_millis(3);
/// A starting run is polled at a tenth of the time since its last report, up to this.
const STARTING_POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Reports are not acknowledged, so an unchanged one is repeated at this interval.
const REPEAT_INTERVAL: Duration = Duration::from_secs(900);
/// A run beyond its pool's limit is given up after this long even if no other pool has room, in case its job is stuck.
const PENDING_MAX: Duration = Duration::from_secs(14 * 86_400);

/// What a backend reports about a run.
pub(super) enum Observation {
    /// It is pulling an image, transferring files or running its command.
    Busy(Option<String>),
    /// The platform has not started it, for this reason if it gives one.
    Pending(Option<Reason>),
    /// It has been pending for this limit, and is to be given up.
    Overdue(Duration, Option<Reason>),
    /// The backend cannot see it.
    Unknown(Reason),
}

impl Observation {
    async fn of(adapter: &dyn Adapter, key: RunKey, is_starting: bool) -> Self {
        // The polls of the run's status deal with a backend that fails.
        let progress = adapter.progress(key).await.ok().flatten();
        if progress.is_some() || !is_starting {
            return Self::Busy(progress);
        }
        match adapter.waiting(key).await {
            Ok(Some(reason)) if reason.code == ReasonCode::WaitingForInputs => Self::Busy(Some(words(&reason))),
            Ok(reason) => Self::Pending(reason),
            Err(error) => Self::Unknown(error.reason),
        }
    }

    fn report(&self) -> Option<RunReportState> {
        let waiting = |code, what: &str, reason: &Reason| {
            RunReportState::Waiting(Reason::new(code, format!("{what}: {}", words(reason))))
        };
        match self {
            Self::Busy(text) => text.clone().map(RunReportState::Activity),
            Self::Pending(Some(reason)) => Some(waiting(ReasonCode::Queued, "pending on the platform", reason)),
            Self::Pending(None) | Self::Overdue(..) => None,
            Self::Unknown(reason) => {
                Some(waiting(ReasonCode::AdapterDown, "waiting for the platform to respond", reason))
            }
        }
    }
}

/// The platform's own words, on one line.
fn words(reason: &Reason) -> String {
    let text = if reason.detail.is_empty() { reason.code.sentence() } else { &reason.detail };
    text.replace(char::is_control, " ")
}

/// The reporting state of one run.
#[derive(Default)]
pub(super) struct Activity {
    /// The latest report, and when it was sent.
    reported: Option<(RunReportState, Instant)>,
    pause: Duration,
    next_at: Option<Instant>,
    is_polling: bool,
    /// The sum of the intervals between consecutive polls that both found the run pending.
    pending_for: Duration,
    /// The time of the latest poll, if it found the run pending.
    pending_at: Option<Instant>,
}

impl Activity {
    fn count_pending(&mut self, now: Instant, is_pending: bool) {
        let before = std::mem::replace(&mut self.pending_at, is_pending.then_some(now));
        self.pending_for += before.filter(|_| is_pending).map_or(Duration::ZERO, |before| now - before);
    }

    fn is_new(&self, now: Instant, state: &RunReportState) -> bool {
        self.reported.as_ref().is_none_or(|(reported, at)| reported != state || now - *at >= REPEAT_INTERVAL)
    }
}

impl RunExecutor {
    /// Asks the backends about the runs that are due.
    pub(super) fn poll_activity(&mut self) {
        let now = Instant::now();
        for (key, job) in &mut self.jobs {
            let transfers = !job.spec.job.downloads.is_empty() || !job.spec.job.uploads.is_empty();
            let (activity, is_starting) = (&mut job.activity, job.phase == Phase::Starting);
            let may_warn = job.saver.is_some() || job.spec.ranks > 1;
            let may_be_busy = is_starting || (job.phase == Phase::Running && (transfers || may_warn));
            if !may_be_busy
                || activity.is_polling
                || *activity.next_at.get_or_insert(now + ACTIVITY_POLL_INTERVAL) > now
            {
                continue;
            }
            activity.is_polling = true;
            let (key, adapter, done) = (*key, Arc::clone(&job.adapter), self.done.clone());
            let backends = self.backends.clone();
            let pending_for = activity.pending_for;
            let limit = if is_starting { (self.settings.pending_limit)(&job.lease.pool) } else { None };

            spawn_task(async move {
                let mut observation = Observation::of(adapter.as_ref(), key, is_starting).await;
                if let Observation::Pending(reason) = &observation
                    && let Some(limit) = limit.filter(|limit| pending_for >= *limit)
                    && (pending_for >= PENDING_MAX || backends.has_room_elsewhere(key).await)
                {
                    observation = Observation::Overdue(limit, reason.clone());
                }
                let _ = done.send(Done::Activity(key, observation));
            });
        }
    }

    /// Reports a backend's description of a run if it is new, or gives the run up.
    pub(super) fn note_activity(&mut self, key: RunKey, observation: Observation) {
        let running_interval = RUNNING_POLL_INTERVAL.max(INTERVAL_PER_RUN * self.jobs.len() as u32);
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let (activity, now) = (&mut job.activity, Instant::now());
        activity.is_polling = false;
        let is_busy = matches!(observation, Observation::Busy(_));
        if !(job.phase == Phase::Starting || (job.phase == Phase::Running && is_busy)) {
            return;
        }
        activity.count_pending(now, matches!(observation, Observation::Pending(_)));
        if let Observation::Overdue(limit, reason) = &observation
            && !job.cancel
        {
            return self.give_up(key, *limit, reason.as_ref());
        }
        match observation.report().filter(|state| activity.is_new(now, state)) {
            Some(state) => {
                activity.pause = (activity.pause + ACTIVITY_POLL_INTERVAL).min(PAUSE_MAX);
                activity.next_at = Some(now + activity.pause);
                activity.reported = Some((state.clone(), now));
                self.waiting.push_back(RunReport { key, state });
            }
            None if job.phase == Phase::Running => activity.next_at = Some(now + running_interval),
            None => {
                let unchanged_for = activity.reported.as_ref().map_or(activity.pending_for, |(_, at)| now - *at);
                activity.next_at = Some(now + (unchanged_for / 10).min(STARTING_POLL_INTERVAL_MAX));
            }
        }
    }

    /// Cancels a run that has been pending for `limit`. The failure is reported without waiting for the cancellation,
    /// whose own reason would end the task. Releasing the run repeats the cancellation until it takes effect.
    fn give_up(&mut self, key: RunKey, limit: Duration, reason: Option<&Reason>) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        job.cancel = true;
        let is_quota = reason.is_some_and(|reason| reason.code == ReasonCode::QuotaExceeded);
        let code = if is_quota { ReasonCode::QuotaExceeded } else { ReasonCode::NoCapacityNow };
        let limit = DurationText { ms: limit.as_millis() as u64 };
        let why = reason.map_or_else(|| "the platform gives no reason".to_owned(), words);
        tracing::info!(task_id = %key.task, fence = %key.fence, pool = job.lease.pool, why, "giving up a pending run");
        let failure = Reason::new(code, format!("still pending after {limit}: {why}"));
        self.cancel_run(key);
        self.fail_unstarted(key, failure);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_time_between_two_pending_polls_counts() {
        let (start, mut activity) = (Instant::now(), Activity::default());
        for (second, is_pending) in [(1, true), (3, true), (10, false), (500, false), (600, true), (604, true)] {
            activity.count_pending(start + Duration::from_secs(second), is_pending);
        }
        assert_eq!(activity.pending_for, Duration::from_secs(6));
    }
}
