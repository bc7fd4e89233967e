//! The time limit that a job requests, and how long before it Slurm is to warn the runner.

use super::limits::JobLimits;
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::job::{GRACE_VARIABLE, SAVES_CHECKPOINTS_VARIABLE, runner_input_bytes};
use adapter_contract::ticket::GATHER_MS;
use adapter_files::limits::SAVING_GRACE_MS;
use adapter_protocol::wire::sending_ms;
use cpi::reason::ReasonCode;

const MINUTE_MS: u64 = 60_000;
/// The most that the node adds to a task's `max_runtime` for uploads, beyond its grace period and `linger_ms`.
const UPLOAD_MS: u64 = 15 * MINUTE_MS;
/// The time for packing and sending the last checkpoint: a fixed part, and one for each GiB of the run's storage.
const CHECKPOINT_MS: u64 = 2 * MINUTE_MS;
const CHECKPOINT_MS_PER_GIB: u64 = 14_000;
/// The shortest limit to which Slurm's backfill may lower a job in order to start it sooner.
const BACKFILL_MS_MIN: u64 = 240 * MINUTE_MS;

/// The time that a job requests. The rules round the sum up to minutes and add one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct JobTime {
    pub runtime_ms: u64,
    pub linger_ms: u64,
    /// How long before the time limit Slurm signals the job; 0 if it does so at the limit.
    pub signal_seconds: u64,
    /// As for `sbatch --time-min`.
    pub minimum_minutes: Option<u64>,
}

pub(super) fn has_checkpoint(request: &RunRequest) -> bool {
    request.env.contains_key(SAVES_CHECKPOINTS_VARIABLE)
}

/// The grace period that the task states.
pub(super) fn grace_ms(request: &RunRequest) -> Option<u64> {
    request.env.get(GRACE_VARIABLE)?.parse().ok()
}

/// The run's time, including the wait for its other ranks.
fn wanted_ms(request: &RunRequest) -> u64 {
    request.max_runtime_ms.saturating_add(if request.ranks > 1 { GATHER_MS } else { 0 })
}

/// `notice_ms`, within half of the job's time and the range of Slurm's field.
fn signal_seconds(notice_ms: u64, limit_minutes: u64) -> u64 {
    notice_ms.div_ceil(1000).min(limit_minutes.saturating_mul(30)).min(u64::from(u16::MAX) - 2)
}

impl JobTime {
    /// `runtime_ms` and `linger_ms`, or exactly the limit if they exceed it.
    pub fn within(runtime_ms: u64, linger_ms: u64, limits: JobLimits) -> Self {
        let wanted = Self { runtime_ms, linger_ms, ..Self::default() };
        match limits.minutes {
            Some(limit) if wanted.minutes() > limit => {
                Self { runtime_ms: limit.saturating_sub(1) * MINUTE_MS, ..Self::default() }
            }
            _ => wanted,
        }
    }

    /// The job's time limit.
    fn minutes(self) -> u64 {
        self.runtime_ms.saturating_add(self.linger_ms).div_ceil(MINUTE_MS) + 1
    }

    /// The time of a run without a checkpoint. The margin for staging and reporting yields to the limit; the task's own
    /// time does not.
    pub fn of_run(request: &RunRequest, linger_ms: u64, limits: JobLimits) -> Result<Self, AdapterError> {
        let mut time = Self::within(wanted_ms(request), linger_ms, limits);
        let is_shortened = (time.runtime_ms, time.linger_ms) != (wanted_ms(request), linger_ms);
        let Some(limit) = limits.minutes.filter(|_| is_shortened) else { return Ok(time) };

        let grace_ms = grace_ms(request).unwrap_or(0);
        let transfers_ms = UPLOAD_MS + sending_ms(request.need.storage_bytes) + sending_ms(runner_input_bytes(request));
        let added_ms = grace_ms.saturating_add(linger_ms).saturating_add(transfers_ms);
        if request.max_runtime_ms.saturating_sub(added_ms) > limit * MINUTE_MS {
            let why = format!("Slurm limits jobs in pool {} to {limit} min", request.pool);
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        }

        // Slurm's limit may now come before the runner's, and its KillWait may be shorter than the grace period.
        time.signal_seconds = signal_seconds(grace_ms, limit);
        Ok(time)
    }

    /// The time of a run with a checkpoint, which takes what it can get, because its task continues in another job.
    /// `minutes_left` is the time until the next maintenance.
    pub fn of_part(request: &RunRequest, linger_ms: u64, limits: JobLimits, minutes_left: Option<u64>) -> Self {
        let checkpoint_ms = CHECKPOINT_MS + (request.need.storage_bytes >> 30) * CHECKPOINT_MS_PER_GIB;
        let notice_ms = grace_ms(request).unwrap_or(SAVING_GRACE_MS).saturating_add(checkpoint_ms);
        let whole = Self::within(wanted_ms(request).saturating_add(notice_ms), linger_ms, JobLimits::default());

        // A job that would mostly fetch and save is better started after the maintenance.
        let useful_ms = notice_ms.saturating_add(sending_ms(runner_input_bytes(request))).saturating_mul(2);
        let window = minutes_left.filter(|left| left.saturating_mul(MINUTE_MS) >= useful_ms);
        let limits = limits.tighter(JobLimits::of_minutes(window));

        let mut time = Self::within(whole.runtime_ms, linger_ms, limits);
        if time != whole {
            // Without a minimum, a job that has to queue would no longer fit before the maintenance.
            let minimum = useful_ms.max(BACKFILL_MS_MIN).div_ceil(MINUTE_MS);
            time.minimum_minutes = (minimum < time.minutes()).then_some(minimum);
        }
        time.signal_seconds = signal_seconds(notice_ms, time.minutes());
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::stand_in::request;
    use std::collections::BTreeMap;

    const DAY: u64 = 24 * 60;

    #[test]
    fn margin_yields_to_the_limit_but_the_tasks_time_does_not() {
        let limits = JobLimits::of_minutes(Some(60));
        let time = |minutes: u64| {
            let env = BTreeMap::from([(GRACE_VARIABLE.to_owned(), "90000".to_owned())]);
            let request = RunRequest { max_runtime_ms: minutes * MINUTE_MS, env, ..request() };
            let time = JobTime::of_run(&request, 10 * MINUTE_MS, limits).map_err(|error| error.reason.code)?;
            Ok((time.minutes(), time.signal_seconds))
        };
        assert_eq!(
            [49, 50, 60, 120].map(time),
            [Ok((60, 0)), Ok((60, 90)), Ok((60, 90)), Err(ReasonCode::BackendUnsupported)]
        );
    }

    #[test]
    fn a_run_with_a_checkpoint_ends_in_time_to_save_before_the_limit_or_the_maintenance() {
        let mut request = RunRequest { max_runtime_ms: 14 * DAY * MINUTE_MS, ..request() };
        request.need.storage_bytes = 120 << 30;
        let part = |minutes, minutes_left| {
            let time = JobTime::of_part(&request, 0, JobLimits::of_minutes(minutes), minutes_left);
            (time.minutes(), time.signal_seconds / 60, time.minimum_minutes)
        };

        assert_eq!(part(None, None), (14 * DAY + 36, 35, None), "the warning follows the task's own limit");
        assert_eq!(part(Some(2 * DAY), Some(3 * DAY)), (2 * DAY, 35, Some(240)));
        assert_eq!(part(Some(2 * DAY), Some(100)), (100, 35, None));
        assert_eq!(part(Some(2 * DAY), Some(40)), (2 * DAY, 35, Some(240)), "too short to be worth starting");
        assert_eq!(part(Some(2), None), (2, 1, None));
    }
}
