//! The one function that prices a task. Estimates, approvals, plans and the enforced quote all use it.
//!
//! The total is a length of time at the highest known rate, plus egress. That time is one run with a margin for the work
//! that faults make the task repeat, plus the restarts that its document asks for.

use super::charging::ChargingTerms;
use super::cost::{RunTime, price_of};
use super::outage::interruptions_max;
use cpi::task::TaskDocument;

/// A total covers at least this share of `max_runtime`, in percent.
const LIMIT_PERCENT: u64 = 120;
/// It also covers this share of one whole run, which is more if stopping takes a large part of that.
const RUN_PERCENT: u64 = 105;
/// The whole runs that are added for a task with a `stall_timeout`.
const STALLED_RUNS: u64 = 2;

/// The prices for one task in one server class or offer, in millionths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListPrice {
    /// Empty if the pool has no price.
    pub currency: String,
    /// For all ranks, at the highest rate that is known for the time in which the task may run.
    pub hour_micro: u64,
    /// For all ranks, at the rate that applies now.
    pub current_hour_micro: u64,
    /// The most for the results of one run.
    pub egress_micro: u64,
}

impl ListPrice {
    /// The prices of an offer or a bound run.
    pub fn offered(currency: &str, hour_micro: u64, egress_micro: u64) -> Self {
        Self { currency: currency.to_owned(), hour_micro, current_hour_micro: hour_micro, egress_micro }
    }
}

/// What a task costs at one [`ListPrice`], in millionths and without tax.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskPrice {
    /// Empty if the pool has no price.
    pub currency: String,
    /// All its runs, or its `budget` if that is lower. This is the amount that is shown as "up to".
    pub total_micro: u64,
    /// One whole run: its time limit, its time to stop, and egress.
    pub run_micro: u64,
    /// One run for `max_runtime` at the current rate, without egress. It is never above the total.
    pub expected_micro: u64,
    /// One hour at the highest rate.
    pub hour_micro: u64,
}

impl TaskPrice {
    /// Prices `task`. For an array, this is the price of one element.
    pub fn of(task: &TaskDocument, price: &ListPrice) -> Self {
        let run_micro = price_of(price.hour_micro, RunTime::of(task).total_ms()).saturating_add(price.egress_micro);

        let time_micro = price_of(price.hour_micro, quoted_ms(task));
        let egress_micro = price.egress_micro.saturating_mul(1 + further_attempts(task) + stalled_runs(task));
        let total_micro = time_micro.saturating_add(egress_micro).min(budget_micro(task));

        Self {
            currency: price.currency.clone(),
            total_micro,
            run_micro,
            expected_micro: price_of(price.current_hour_micro, task.max_runtime.ms).min(total_micro),
            hour_micro: price.hour_micro,
        }
    }

    /// The most that the files of one run of `task` cost on these terms. Its outputs, and each checkpoint if those are
    /// charged, can fill the lease's storage. Outputs for a dataset count too, because a failed run returns them.
    pub fn egress_micro(task: &TaskDocument, terms: &ChargingTerms) -> u64 {
        let results = u64::from(!task.outputs.is_empty());
        let checkpoint = task.job.checkpoint.as_ref().filter(|_| terms.charges_checkpoints);
        let saves = checkpoint.map_or(0, |checkpoint| task.max_runtime.ms / checkpoint.every.ms.max(1) + 1);

        terms.egress_micro_max().saturating_mul(results + saves)
    }
}

pub(super) fn budget_micro(task: &TaskDocument) -> u64 {
    task.budget.as_ref().map_or(u64::MAX, |budget| budget.amount_minor.saturating_mul(10_000))
}

/// The time beyond a `max_runtime` of `limit_ms` that every total pays for.
pub(super) fn margin_ms(limit_ms: u64) -> u64 {
    limit_ms.saturating_mul(LIMIT_PERCENT - 100) / 100
}

/// The running time that a task's total pays for.
pub(super) fn quoted_ms(task: &TaskDocument) -> u64 {
    let time = RunTime::of(task);
    let run_ms = time.total_ms();
    let first_ms = time.limit_ms.saturating_mul(LIMIT_PERCENT).max(run_ms.saturating_mul(RUN_PERCENT)) / 100;

    let attempts_ms = run_ms.saturating_mul(further_attempts(task));

    // A task with a checkpoint continues after each stall, and pays for the time until the stall is noticed.
    let mut stalls_ms = run_ms.saturating_mul(stalled_runs(task));
    if let Some(timeout) = task.job.stall_timeout.filter(|_| task.job.checkpoint.is_some()) {
        let each_ms = timeout.ms.saturating_add(time.stop_ms);
        stalls_ms = stalls_ms.max(each_ms.saturating_mul(interruptions_max(time.limit_ms).into()));
    }

    first_ms.saturating_add(attempts_ms).saturating_add(stalls_ms)
}

/// The runs after the first that `retry.on_exit` asks for.
fn further_attempts(task: &TaskDocument) -> u64 {
    if task.retry.on_exit.is_empty() { 0 } else { task.retry.max_attempts.saturating_sub(1).into() }
}

fn stalled_runs(task: &TaskDocument) -> u64 {
    if task.job.stall_timeout.is_some() { STALLED_RUNS } else { 0 }
}
