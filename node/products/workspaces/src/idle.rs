//! Stops workspaces that are idle, after a warning.
//!
//! Idle means little input, CPU and chip load. An open connection alone is no activity, or a forgotten editor would keep
//! the chips for ever. What is not known counts as busy, and a restart of the node begins the idle time again.

use crate::service::{Key, Row, WORKSPACES, Workspaces, state_of};
use adapter_contract::attach::Target;
use adapter_contract::sync::lock;
use consensus_store::StoreError;
use cpi::ids::TaskId;
use futures::StreamExt as _;
use node_api::problem::ApiError;
use node_api::tasks::usage::UsagePoint;
use node_api::workspaces::WorkspaceState;
use node_streams::Activity;
use std::time::{Duration, Instant};

const IDLE_AFTER_S: u64 = 3600;
/// The warning comes this long before the stop, or after half of a shorter idle time.
const WARNING: Duration = Duration::from_secs(600);
const CHECK_EVERY_MAX: Duration = Duration::from_secs(30);
/// Load is averaged over half the workspace's age, within these bounds: old runs are sampled less often.
const LOAD_WINDOW: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(300));
const CPU_MILLI_MAX: u64 = 100;
const CHIP_PERMILLE_MAX: u64 = 20;
/// Who stops an idle workspace, in its task's history and the provider's audit log.
const USER: &str = "idle-stop";

/// What is known of a running workspace's activity.
pub(crate) struct Monitor {
    input: Activity,
    idle_after: Duration,
    began: Instant,
    checked: Instant,
    active: Instant,
    /// When it stops; set by the warning.
    deadline: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Warn(Duration),
    Stop,
}

impl Monitor {
    fn new(input: Activity, idle_after: Duration, now: Instant) -> Self {
        Self { input, idle_after, began: now, checked: now, active: now, deadline: None }
    }

    /// The time from `now` to the stop, once the warning has been given.
    pub fn warned_for(&self, now: Instant) -> Option<Duration> {
        Some(self.deadline?.saturating_duration_since(now))
    }

    /// The time over which to average the load, if a check is due.
    fn due(&self, now: Instant) -> Option<Duration> {
        let is_due = now - self.checked >= (self.idle_after / 10).min(CHECK_EVERY_MAX);
        is_due.then(|| ((now - self.began) / 2).clamp(LOAD_WINDOW.0, LOAD_WINDOW.1))
    }

    fn check(&mut self, now: Instant, is_loaded: bool) -> Step {
        self.checked = now;
        if self.input.take() || is_loaded {
            (self.active, self.deadline) = (now, None);
        }
        let warning = WARNING.min(self.idle_after / 2);
        match self.deadline {
            Some(deadline) if now >= deadline => Step::Stop,
            None if now - self.active >= self.idle_after - warning => {
                self.deadline = Some(now + warning);
                Step::Warn(warning)
            }
            _ => Step::Wait,
        }
    }
}

pub(crate) fn warning(name: &str, left: Duration) -> String {
    let left = cpi::units::DurationText { ms: left.as_secs().saturating_mul(1000) };
    format!("workspace {name} is idle, and stops in {left} unless it is used")
}

fn is_loaded(load: Option<&UsagePoint>, has_chips: bool) -> bool {
    let Some(load) = load else { return true };
    load.cpu_milli.is_none_or(|milli| milli > CPU_MILLI_MAX)
        || (has_chips && load.chip_load_permille.is_none_or(|permille| permille > CHIP_PERMILLE_MAX))
}

impl Workspaces {
    pub(crate) async fn round(self) -> Result<(), StoreError> {
        let rows = WORKSPACES.rows(&self.records).collect::<Result<Vec<(Key, Row)>, StoreError>>()?;
        lock(&self.monitors).retain(|id, _| rows.iter().any(|(_, row)| row.task == Some(*id)));
        lock(&self.warned).retain(|id, _| rows.iter().any(|(_, row)| row.task == Some(*id)));
        let mut checks = futures::stream::FuturesUnordered::new();
        for (key, row) in rows {
            checks.push(self.clone().check_logged(key, row));
        }
        while checks.next().await.is_some() {}
        Ok(())
    }

    async fn check_logged(self, key: Key, row: Row) {
        if let Err(error) = self.check(&key, &row).await {
            tracing::warn!(project = %key.0, workspace = %key.1, error = %error.detail, "failed to check a workspace");
        }
    }

    async fn check(&self, key: &Key, row: &Row) -> Result<(), ApiError> {
        if row.submission.is_some() {
            return self.resume(key).await;
        }
        if row.awaited_start.is_some() {
            return self.start_if_recovered(key).await;
        }
        let Some(id) = row.task else { return Ok(()) };
        let task = self.task_of(row)?;
        let state = state_of(task.as_ref());
        if state == WorkspaceState::Stopped && row.renewal.is_some() {
            return self.renew(key).await;
        }

        let Some(task) = task.filter(|_| state == WorkspaceState::Running) else {
            lock(&self.monitors).remove(&id);
            return Ok(());
        };
        self.warn_of_limits(&key.1, row, id, &task).await;
        self.check_idle(key, row, id).await
    }

    async fn check_idle(&self, key: &Key, row: &Row, id: TaskId) -> Result<(), ApiError> {
        let idle_after = Duration::from_secs(row.spec.idle_after_s.unwrap_or(IDLE_AFTER_S));
        if idle_after.is_zero() {
            return Ok(());
        }

        let Some(window) = self.due(id, idle_after) else { return Ok(()) };
        let load = self.tasks.recent_load(id, window).await;
        let is_loaded = is_loaded(load.as_ref(), row.has_chips() && !row.without_chips);
        let step = lock(&self.monitors).get_mut(&id).map(|monitor| monitor.check(Instant::now(), is_loaded));
        match step {
            Some(Step::Warn(left)) => {
                let text = warning(&key.1, left);
                // The API shows the warning too.
                let _ = self.streams.open(id, 0, Target::Notice { text }, USER).await;
                Ok(())
            }
            Some(Step::Stop) => {
                tracing::info!(project = %key.0, workspace = %key.1, task_id = %id, "stopping an idle workspace");
                self.stop(USER, key, Some(id)).await
            }
            Some(Step::Wait) | None => Ok(()),
        }
    }

    fn due(&self, id: TaskId, idle_after: Duration) -> Option<Duration> {
        let (mut monitors, now) = (lock(&self.monitors), Instant::now());
        monitors.entry(id).or_insert_with(|| Monitor::new(self.streams.activity(id), idle_after, now)).due(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_comes_a_whole_warning_after_the_warning_and_use_cancels_it() {
        let began = Instant::now();
        let mut monitor = Monitor::new(Activity::default(), Duration::from_secs(3600), began);
        let mut at = |minute: u64, is_loaded| monitor.check(began + Duration::from_secs(minute * 60), is_loaded);
        let steps = [at(49, false), at(50, false), at(59, true), at(61, false)];
        assert_eq!(steps, [Step::Wait, Step::Warn(WARNING), Step::Wait, Step::Wait]);
        // Checks that were missed do not shorten the warning.
        assert_eq!([at(500, false), at(509, false), at(510, false)], [Step::Warn(WARNING), Step::Wait, Step::Stop]);
    }

    #[test]
    fn background_work_and_unknown_load_count_as_busy() {
        let load = |cpu_milli, chip_load_permille| {
            let mut point = UsagePoint::default();
            (point.cpu_milli, point.chip_load_permille) = (cpu_milli, chip_load_permille);
            point
        };
        assert!(is_loaded(None, false) && is_loaded(Some(&load(None, Some(0))), true));
        assert!(is_loaded(Some(&load(Some(900), Some(0))), true) && is_loaded(Some(&load(Some(5), Some(700))), true));
        assert!(is_loaded(Some(&load(Some(5), None)), true));
        assert!(!is_loaded(Some(&load(Some(5), None)), false) && !is_loaded(Some(&load(Some(5), Some(0))), true));
    }
}
