//! The most that a task can be charged. Plans, budgets and prepaid balances all count with it.

use super::need::{ChipNeed, Need};
use super::outage::interruptions_max;
use super::task_price::{ListPrice, TaskPrice, budget_micro};
use cpi::task::{GRACE_PERIOD_MS_MAX, TaskDocument};

/// The backends' default grace period, and that of a task with chips or a checkpoint.
const DEFAULT_GRACE_MS: [u64; 2] = [5_000, 300_000];
/// The time to notice that a run must stop, to reach its machine, and to end what survives the grace period.
const SIGNAL_MS: u64 = 3_000;
/// The time that uploads to URLs may take after the command, apart from that for their size.
const UPLOAD_MS: u64 = 16 * 60_000;
const HOUR_MS: u128 = 3_600_000;

/// The price of `ms` in millionths, rounded up.
pub fn price_of(price_hour_micro: u64, ms: u64) -> u64 {
    u64::try_from((u128::from(price_hour_micro) * u128::from(ms)).div_ceil(HOUR_MS)).unwrap_or(u64::MAX)
}

/// The time from SIGTERM to SIGKILL when a run of the task is stopped.
pub(super) fn grace_ms(task: &TaskDocument) -> u64 {
    let has_chips = task.all_resources().any(|it| it.chips.is_some() || it.compute.is_some());
    let default_ms = DEFAULT_GRACE_MS[usize::from(has_chips || task.job.checkpoint.is_some())];
    task.job.grace_period.map_or(default_ms, |grace| grace.ms.min(GRACE_PERIOD_MS_MAX))
}

/// The most results that a run of the task is declared to send to its origin: the `storage` in its document, if it has
/// an output. Outputs for a dataset count too, because a failed run returns them.
pub fn declared_result_bytes(task: &TaskDocument) -> u64 {
    if task.outputs.is_empty() {
        return 0;
    }

    let each = task.all_resources().map(|resources| resources.storage.0).max().unwrap_or(0);
    each.saturating_mul(task.ranks.into())
}

/// How long one run of a task can be charged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RunTime {
    /// The task's `max_runtime`.
    pub limit_ms: u64,
    /// From the decision to stop the run until its end.
    pub stop_ms: u64,
}

impl RunTime {
    /// That of a task.
    pub fn of(task: &TaskDocument) -> Self {
        let upload_ms = if task.job.uploads.is_empty() { 0 } else { UPLOAD_MS };
        Self { limit_ms: task.max_runtime.ms, stop_ms: grace_ms(task) + upload_ms + SIGNAL_MS }
    }

    /// That of a task with `need` that has no grace period, checkpoint or upload.
    pub fn by_default(need: &Need) -> Self {
        let has_chips = need.variants.iter().any(|way| way.chips != ChipNeed::None);
        Self { limit_ms: need.max_runtime_ms, stop_ms: DEFAULT_GRACE_MS[usize::from(has_chips)] + SIGNAL_MS }
    }

    /// The longest that a run is charged.
    pub fn total_ms(self) -> u64 {
        self.limit_ms.saturating_add(self.stop_ms)
    }

    /// The time that must be paid for before a run starts: it can stop, and first work for as long. With less, each
    /// waiting task in turn would start and be stopped at once.
    pub fn start_ms(self) -> u64 {
        self.stop_ms + self.stop_ms.min(self.limit_ms)
    }
}

/// What a task would cost at one price if every possible run took its whole time, in millionths. Its quote is lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MaxCost {
    /// One run, over all its ranks.
    pub run_micro: u64,
    /// The most runs: the task's attempts, and the interruptions that use none.
    pub runs: u32,
    /// All those runs, or the task's budget if that is lower.
    pub task_micro: u64,
}

impl MaxCost {
    /// `price_hour_micro` is the price of the whole lease, and `egress_micro` the most for the results of one run.
    pub fn of(task: &TaskDocument, price_hour_micro: u64, egress_micro: u64) -> Self {
        let TaskPrice { run_micro, .. } = TaskPrice::of(task, &ListPrice::offered("", price_hour_micro, egress_micro));
        let runs = task.retry.max_attempts.max(1).saturating_add(interruptions_max(task.max_runtime.ms));
        Self { run_micro, runs, task_micro: run_micro.saturating_mul(runs.into()).min(budget_micro(task)) }
    }
}

/// An amount with two decimals, rounded up.
pub(super) fn amount_in_words(micro: u64, currency: &str) -> String {
    let hundredths = micro.div_ceil(10_000);
    format!("{}.{:02} {currency}", hundredths / 100, hundredths % 100)
}
