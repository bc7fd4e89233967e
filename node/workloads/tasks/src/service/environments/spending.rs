//! Limits what builds cost: a build shares the budget of the task that starts it, and ends once nothing waits for it.

use crate::service::{TaskError, TaskService};
use consensus_core::negotiation::{ListPrice, RunTime, TaskState, price_of};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::{Budget, TaskDocument};
use cpi::units::DurationText;
use node_api::access::Owner;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A build with less time would spend the budget without a result.
const RUNTIME_MS_MIN: u64 = 60_000;
/// A build is cancelled at the second check that finds no waiter, so it outlasts the replacement of a task.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What a build may use of `budget`. The task, whose runs have `time` and one of `prices`, keeps enough for a whole run
/// at the best price, and to start and stop at any price that the budget admits.
pub(super) fn share_of(budget: &Budget, time: RunTime, prices: &[ListPrice]) -> Budget {
    let cost =
        |price: &ListPrice, ms: u64| price_of(price.hour_micro, ms).saturating_add(price.egress_micro).div_ceil(10_000);
    let prices = prices.iter().filter(|price| price.currency == budget.currency);

    let run_minor = prices.clone().map(|price| cost(price, time.total_ms())).min().unwrap_or(0);
    let admitted = prices.filter(|price| cost(price, time.total_ms()) <= budget.amount_minor);
    let kept_minor = admitted.map(|price| cost(price, time.start_ms())).fold(run_minor, u64::max);

    Budget { amount_minor: budget.amount_minor.saturating_sub(kept_minor), currency: budget.currency.clone() }
}

/// Gives a build `budget`, and shortens its time limit to what that pays for at the best of `prices`.
pub(super) fn limit_to(build: &mut TaskDocument, budget: &Budget, prices: &[ListPrice]) -> Result<(), Reason> {
    let time = RunTime::of(build);
    let paid_ms = |price: &ListPrice| {
        let left_micro = budget.amount_minor.saturating_mul(10_000).saturating_sub(price.egress_micro);
        let total_ms = left_micro.saturating_mul(3_600_000).checked_div(price.hour_micro).unwrap_or(u64::MAX);
        total_ms.saturating_sub(time.stop_ms)
    };
    let longest_ms = prices.iter().filter(|price| price.currency == budget.currency).map(paid_ms).max();

    if let Some(ms) = longest_ms.filter(|ms| *ms < time.limit_ms) {
        let seconds = ms / 1000;
        if ms < RUNTIME_MS_MIN {
            let why = format!(
                "the task's environment is not built yet, and after one run its budget pays for only {seconds} s of \
                 the build, which needs at least a minute; raise `budget` or lower `max_runtime`"
            );
            return Err(Reason::new(ReasonCode::BudgetExceeded, why));
        }
        build.max_runtime = DurationText::from_secs(seconds);
    }

    build.budget = Some(budget.clone());
    Ok(())
}

/// Cancels the builds that no task waits for, until `stop` is cancelled. It polls only while a build is open.
pub(crate) async fn watch_builds(service: Arc<TaskService>, stop: CancellationToken) {
    let watch = async {
        let mut unwanted = BTreeSet::new();
        loop {
            match service.open_builds() {
                Ok(open) if open.is_empty() => service.build_started.notified().await,
                Ok(open) => unwanted = service.cancel_unwanted(open, &unwanted).await,
                Err(error) => tracing::debug!(%error, "failed to list the builds of environments; will retry"),
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(watch).await;
}

impl TaskService {
    /// Limits `build` to its share of the budget of `task`, if that has one.
    pub(super) async fn share_budget(
        &self,
        project: &str,
        task: &TaskDocument,
        build: &mut TaskDocument,
    ) -> Result<(), TaskError> {
        let Some(budget) = &task.budget else { return Ok(()) };
        let task_prices = self.list_prices(project, task).await?;
        let build_prices = self.list_prices(project, build).await?;

        let share = share_of(budget, RunTime::of(task), &task_prices);
        limit_to(build, &share, &build_prices).map_err(TaskError::Refused)
    }

    /// Returns those of `builds` that no task waits for, and cancels the ones that the `earlier` check returned too.
    async fn cancel_unwanted(&self, mut builds: BTreeSet<TaskId>, earlier: &BTreeSet<TaskId>) -> BTreeSet<TaskId> {
        // A submission may have chosen a build, and not be stored yet. Never wait here: it reads the lock twice.
        let Ok(_no_submission) = self.build_waiters_lock.try_write() else { return earlier.clone() };

        self.deferred().each_open(|task| builds.retain(|build| !task.schedule.snapshot().after.contains(build)));
        for build in builds.intersection(earlier) {
            if let Err(error) = self.cancel_build(*build).await {
                tracing::debug!(task_id = %build, %error, "failed to cancel the build of an environment; will retry");
            }
        }
        builds
    }

    async fn cancel_build(&self, build: TaskId) -> Result<(), TaskError> {
        let task = self.find(build)?;

        // A run that has ended is already paid for.
        if task.summary.state != TaskState::Finishing {
            self.cancel(Owner::parse(&task.record.principal).user, build).await?;
        }
        Ok(())
    }
}
