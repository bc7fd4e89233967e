//! Reports what runs do besides their command, such as pulling an image or downloading an input.

use crate::channel::{RunReport, RunReportState};
use crate::executor::RunExecutor;
use crate::job::{Done, Phase};
use adapter_contract::contract::RunKey;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval for asking the backends. A run that starts sooner is never asked about.
pub(super) const ACTIVITY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a report grows by [`ACTIVITY_POLL_INTERVAL`] each time, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Interval for a running task, which may still be transferring files.
const RUNNING_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The reporting state of one run.
#[derive(Default)]
pub(super) struct Activity {
    reported: String,
    pause: Duration,
    next_at: Option<Instant>,
    is_polling: bool,
}

impl RunExecutor {
    /// Asks the backends about the runs that are due.
    pub(super) fn poll_activity(&mut self) {
        let now = Instant::now();
        for (key, job) in &mut self.jobs {
            let transfers = !job.spec.job.downloads.is_empty() || !job.spec.job.uploads.is_empty();
            let activity = &mut job.activity;
            let may_be_busy = job.phase == Phase::Starting || (job.phase == Phase::Running && transfers);
            if !may_be_busy
                || activity.is_polling
                || *activity.next_at.get_or_insert(now + ACTIVITY_POLL_INTERVAL) > now
            {
                continue;
            }
            activity.is_polling = true;
            let (key, adapter, done) = (*key, Arc::clone(&job.adapter), self.done.clone());
            tokio::spawn(async move {
                // The polls of the run's status deal with a backend that fails.
                let _ = done.send(Done::Activity(key, adapter.progress(key).await.ok().flatten()));
            });
        }
    }

    /// Reports a backend's description of a run, if it is new.
    pub(super) fn note_activity(&mut self, key: RunKey, text: Option<String>) {
        let Some(job) = self.jobs.get_mut(&key) else { return };
        let activity = &mut job.activity;
        activity.is_polling = false;
        match text.filter(|text| *text != activity.reported && matches!(job.phase, Phase::Starting | Phase::Running)) {
            Some(text) => {
                activity.pause = (activity.pause + ACTIVITY_POLL_INTERVAL).min(PAUSE_MAX);
                activity.next_at = Some(Instant::now() + activity.pause);
                activity.reported.clone_from(&text);
                self.waiting.push_back(RunReport { key, state: RunReportState::Activity(text) });
            }
            None if job.phase == Phase::Running => activity.next_at = Some(Instant::now() + RUNNING_POLL_INTERVAL),
            None => {}
        }
    }
}
