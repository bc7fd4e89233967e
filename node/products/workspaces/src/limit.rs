//! A running workspace's limits: warnings on its terminals before its time or money runs out, and more time.

use crate::service::{Key, Row, Submission, Workspaces};
use adapter_contract::attach::{Refusal, Target};
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::task::TaskDocument;
use cpi::units::DurationText;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::spending::SpendKind;
use node_api::tasks::TaskView;
use node_streams::{ExtendError, RunClock};
use serde::{Deserialize, Serialize};

/// The times before the limit at which terminals are warned, in ms. The first is at most half the limit.
const WARNINGS_MS: [u64; 3] = [3_600_000, 600_000, 60_000];
/// The longest limit of any task.
const LIMIT_MS_MAX: u64 = 90 * 86_400_000;
/// Who opens the streams for warnings, in the provider's audit log.
const USER: &str = "workspace-controller";

/// The start that follows a run which its provider could not extend.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Renewal {
    pub for_ms: u64,
    pub submission: Submission,
}

/// The last warnings that a task's terminals got.
#[derive(Default)]
pub(crate) struct Warned {
    /// The limit, and the step of [`WARNINGS_MS`].
    time: Option<(u64, u64)>,
    reason: Option<String>,
}

/// How much time is wanted.
#[derive(Clone, Copy)]
pub(crate) enum Extension {
    By(u64),
    /// In all, from the run's start.
    To(u64),
}

/// The latest warning that is due, as its time before the limit.
fn due_warning(clock: RunClock) -> Option<u64> {
    let first_ms = WARNINGS_MS[0].min(clock.limit_ms / 2);
    WARNINGS_MS.into_iter().map(|ms| ms.min(first_ms)).filter(|ms| clock.left_ms <= *ms).min()
}

/// The seconds until the limit, if it is near.
pub(crate) fn stops_in_s(clock: RunClock) -> Option<u64> {
    (clock.left_ms <= WARNINGS_MS[0]).then_some(clock.left_ms / 1000)
}

/// The warning of the time limit, if one is due.
pub(crate) fn time_warning(name: &str, row: &Row, clock: RunClock) -> Option<String> {
    due_warning(clock)?;
    let step_ms = if clock.left_ms > 120_000 { 60_000 } else { 1000 };
    let left = DurationText { ms: clock.left_ms.div_ceil(step_ms) * step_ms };

    Some(match row.renewal {
        Some(_) => format!("workspace {name} restarts in {left}: its processes end, and its home is kept"),
        None => format!(
            "workspace {name} stops at its time limit in {left}; for more time, run `causeway workspace extend {name} --by 4h`"
        ),
    })
}

/// What the origin or the provider has reported of a running task, such as that its money runs out.
pub(crate) fn reported_warning(name: &str, task: &TaskView) -> Option<String> {
    let reason = task.reason.as_ref().filter(|reason| reason.code == ReasonCode::BudgetExceeded.code())?;
    Some(format!("workspace {name} is about to be stopped: {}", reason.detail))
}

pub(crate) fn check_limit(limit_ms: u64) -> Result<(), ApiError> {
    if limit_ms > LIMIT_MS_MAX {
        return Err(ApiError::new(Code::Conflict, "a workspace runs for at most 90 days from one start"));
    }
    Ok(())
}

impl Workspaces {
    /// Shows the warnings that are new on the terminals of a running workspace.
    pub(crate) async fn warn_of_limits(&self, name: &str, row: &Row, id: TaskId, task: &TaskView) {
        let clock = self.streams.run_clock(id);
        let time = clock.and_then(|clock| Some((clock.limit_ms, due_warning(clock)?)));
        let reason = task.reason.as_ref().map(|reason| reason.code.clone());
        let last = lock(&self.warned).insert(id, Warned { time, reason: reason.clone() }).unwrap_or_default();

        let of_time = clock.filter(|_| time != last.time).and_then(|clock| time_warning(name, row, clock));
        let reported = reported_warning(name, task).filter(|_| reason != last.reason);
        for text in [of_time, reported].into_iter().flatten() {
            // The API shows the warning too.
            let _ = self.streams.open(id, 0, Target::Notice { text }, USER).await;
        }
    }

    /// The task of a running workspace, its clock, and all the time that it has been promised, in ms.
    pub(crate) fn running_start(&self, key: &Key) -> Result<(TaskId, RunClock, u64), ApiError> {
        let row = self.row(key)?;
        let Some((id, clock)) = row.task.and_then(|id| Some((id, self.streams.run_clock(id)?))) else {
            let error = ApiError::new(Code::Conflict, format!("workspace {} is not running", key.1));
            return Err(
                error.hint(format!("To change its next start, run `causeway workspace update {} --time TIME`.", key.1))
            );
        };

        Ok((id, clock, clock.limit_ms + row.renewal.map_or(0, |renewal| renewal.for_ms)))
    }

    /// Gives a running workspace more time. If its provider cannot, it starts again at its limit, as `next`.
    pub(crate) async fn extend(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        extension: Extension,
        mut next: TaskDocument,
    ) -> Result<(), ApiError> {
        // Not `changing`, which a slow provider would withhold from every stop.
        let _extending = self.extending.lock().await;
        let (id, clock, promised_ms) = self.running_start(key)?;
        let limit_ms = match extension {
            Extension::By(ms) => promised_ms.saturating_add(ms),
            Extension::To(ms) => ms,
        };
        check_limit(limit_ms)?;

        // An approval is for the whole run, or small extensions would add up to any sum.
        next.max_runtime = DurationText { ms: limit_ms };
        let mut approval = self.tasks.reserve_runs(owner, SpendKind::Workspace, &next, 1).await?;

        let extended =
            if limit_ms > clock.limit_ms { self.streams.extend(id, limit_ms, owner.user).await } else { Ok(()) };
        let renewal = match extended {
            Ok(()) => None,
            Err(ExtendError::Run(error)) if matches!(error.refusal, Refusal::Unsupported | Refusal::Denied) => {
                let for_ms = limit_ms - clock.limit_ms;
                next.max_runtime = DurationText { ms: for_ms };
                tracing::info!(task_id = %id, %error, "a workspace cannot be extended, and will start again at its limit");
                Some(Renewal { for_ms, submission: self.submission(owner, key, next).await? })
            }
            Err(ExtendError::Origin(reason)) if reason.code == ReasonCode::BudgetExceeded => {
                let detail = format!("workspace {} was not extended: {}", key.1, reason.detail);
                return Err(ApiError::new(Code::Conflict, detail).hint("Ask for less time, or have the budget raised."));
            }
            Err(error) => {
                return Err(ApiError::new(Code::Conflict, format!("workspace {} was not extended: {error}", key.1)));
            }
        };

        approval.confirm();

        let _changing = self.changing.lock().await;
        let mut row = self.row(key)?;
        let is_same_run = row.task == Some(id) && self.task_of(&row)?.is_some_and(|task| !task.cancel_requested);
        row.renewal = renewal.filter(|_| is_same_run);
        self.store(key, &row).await
    }

    /// Makes the promised start of a workspace whose task has ended, if that was at its time limit.
    pub(crate) async fn renew(&self, key: &Key) -> Result<(), ApiError> {
        let _changing = self.changing.lock().await;
        let mut row = self.row(key)?;
        let is_due = self.task_of(&row)?.is_some_and(|task| is_at_limit(&task));

        row.submission = row.renewal.take().filter(|_| is_due).map(|renewal| renewal.submission).or(row.submission);
        self.store(key, &row).await?;
        self.submit(key, &mut row).await
    }
}

pub(crate) fn is_at_limit(task: &TaskView) -> bool {
    !task.cancel_requested && task.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::TimeLimit.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_come_an_hour_ten_minutes_and_a_minute_before_the_limit_but_not_in_its_first_half() {
        let due = |limit_s: u64, left_s: u64| {
            due_warning(RunClock { limit_ms: limit_s * 1000, left_ms: left_s * 1000 }).map(|ms| ms / 1000)
        };
        let week = [3601, 3600, 601, 600, 60, 0].map(|left_s| due(604_800, left_s));
        assert_eq!(week, [None, Some(3600), Some(3600), Some(600), Some(60), Some(60)]);
        assert_eq!([due(70, 36), due(70, 35), due(70, 1)], [None, Some(35), Some(35)]);
    }
}
