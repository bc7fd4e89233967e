//! Decides whether a task runs again after an unsuccessful run, and what that run counts as.

use super::task::{Bound, Task};
use crate::admission::RunProfile;
use crate::negotiation::cause::Cause;
use crate::negotiation::continuation::{
    BACKOFF_MS_MAX, DEFAULT_RETRY_AFTER_MS, HEALTHY_RUN_MS, RunHistory, has_default_retry,
};
use crate::negotiation::document::edit_document;
use crate::negotiation::outage::{interruptions_max, is_interruption};
use crate::negotiation::outcome::RunOutcome;
use crate::negotiation::progress::{LEARNED_TIMEOUT_MS_MIN, REMAINDER_MS_MIN};
use crate::negotiation::task_price::margin_ms;
use cpi::ids::Fence;
use cpi::reason::{Fault, Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use cpi::units::DurationText;

/// A task ends after this many runs in a row that reach their `stall_timeout` or a pool's time limit without a new
/// checkpoint.
const UNSAVED_RUNS_MAX: u32 = 3;
/// With a `max_runtime` up to this, an hour of silence uses so much of the quote that a restarted run could hardly finish.
const SHORT_TASK_MS_MAX: u64 = 3 * LEARNED_TIMEOUT_MS_MIN;

/// The grounds for another run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restart {
    /// A guaranteed task took its spot capacity.
    Preempted,
    /// Its pool's time limit came before its `max_runtime`.
    Continued,
    /// It was silent for the learned timeout. That is a guess, so it counts against nothing.
    Hung,
    /// A fault, shortage or outage that can pass.
    Setback,
    /// Any other end that uses no attempt.
    Interrupted,
    /// A failure that the restored checkpoint may have caused.
    FellBack,
    /// A failure that uses an attempt.
    Failed,
}

impl Task {
    pub(super) fn history(&self) -> RunHistory {
        self.custody.facts.history.clone()
    }

    /// The caller persists the task.
    pub(super) fn change_history(&mut self, change: impl FnOnce(&mut RunHistory)) {
        change(&mut self.custody.facts_mut().history);
    }

    /// Adds the learned timeout for the next run. A long silence may be work, and the time that a restart loses counts
    /// against the quote. So a run is left alone if a wrong guess would leave too little for the task to finish.
    pub(super) fn set_learned_timeout(&self, profile: &mut RunProfile) {
        let history = &self.custody.facts.history;
        profile.stall_timeout_ms = history.stall_timeout_ms;

        let is_priced = self.ceiling.as_ref().is_some_and(|it| it.quote.totals.values().any(|total| *total > 0));
        if !is_priced || !self.features.contains(JobFeatures::CHECKPOINTS) {
            return;
        }

        let limit_ms = self.need.max_runtime_ms;
        if (LEARNED_TIMEOUT_MS_MIN..=SHORT_TASK_MS_MAX).contains(&limit_ms) {
            profile.stall_timeout_ms = history.stall_timeout_ms.max(limit_ms);
        }

        // The timeout doubles, so all earlier restarts together have lost less than the next one would.
        let lost_ms = history.stall_timeout_ms.saturating_mul(2);
        profile.must_save_first = history.may_repeat_silence && lost_ms > margin_ms(limit_ms);
    }

    /// Notes that the run under `fence` has saved a checkpoint. Returns true for the bound run's first.
    pub(super) fn note_saved(&mut self, fence: Fence) -> bool {
        // What a stalled run saves as it is stopped is no progress.
        let is_stalled =
            self.features.contains(JobFeatures::STALL_TIMEOUT) && self.custody.facts.stall_warning(fence).is_some();
        let is_first = self.features.contains(JobFeatures::CHECKPOINTS)
            && !is_stalled
            && self.bound().is_some_and(|bound| bound.fence == fence)
            && self.history().saved_by != Some(fence);
        if is_first {
            self.change_history(|history| history.saved_by = Some(fence));
        }
        is_first
    }

    /// The reason of a run's end, with a pool's time limit under its own code. Its provider reports that as `RunLost` if
    /// the unsaved time is free, although nothing has failed.
    pub(super) fn underlying_reason(&self, reason: &Reason) -> Reason {
        let is_waived = self.cause == Cause::PoolTimeLimit && reason.code == ReasonCode::RunLost;
        if is_waived { Reason::new(ReasonCode::TimeLimit, &reason.detail) } else { reason.clone() }
    }

    /// Why the task may run again after `outcome`; `None` if that ends it.
    pub(super) fn restart_after(&self, bound: &Bound, outcome: &RunOutcome) -> Option<Restart> {
        let reason = &self.underlying_reason(outcome.reason.as_ref()?);
        let history = self.history();
        let has_saved = history.saved_by == Some(bound.fence);
        let may_progress = has_saved || history.unsaved_runs < UNSAVED_RUNS_MAX - 1;

        // An unreachable URL may be the submitter's mistake, unless it has served an earlier run.
        let is_source_down = reason.code == ReasonCode::TransferFailed && !bound.started && history.has_started;

        // Many hardware faults show only as a crash of the program.
        let is_crash = matches!(reason.code, ReasonCode::ExitNonzero | ReasonCode::KilledBySignal | ReasonCode::Oom);
        let was_working = has_saved && outcome.wall_ms >= DEFAULT_RETRY_AFTER_MS;

        // The attempts that the owner has asked for come first, from the same checkpoint.
        let is_repeated = self.is_retried(reason, outcome) && self.has_attempts_left();

        match self.cause {
            Cause::Preemption => Some(Restart::Preempted),
            Cause::Stalled if !self.features.contains(JobFeatures::STALL_TIMEOUT) => Some(Restart::Hung),
            Cause::Stalled => may_progress.then_some(Restart::Interrupted),
            _ if self.can_outlast_pool_limit(reason, outcome) && may_progress => Some(Restart::Continued),
            Cause::BookingEnd | Cause::Eviction | Cause::Ban | Cause::OrderFailure => Some(Restart::Interrupted),
            Cause::StartFailure if !bound.started => Some(Restart::Setback),
            _ if (is_interruption(reason) || is_source_down) && !self.is_probe() => Some(Restart::Setback),
            _ if is_crash && was_working && has_default_retry(&self.retry) => Some(Restart::Interrupted),
            _ if !is_repeated && self.may_fall_back(bound, outcome) => Some(Restart::FellBack),
            _ => self.is_retried(reason, outcome).then_some(Restart::Failed),
        }
    }

    /// Whether a run ended at its pool's time limit, and the task has a checkpoint and time left for another.
    fn can_outlast_pool_limit(&self, reason: &Reason, outcome: &RunOutcome) -> bool {
        // A backend that was given a shorter limit reports it as the task's own.
        let is_at_limit =
            self.cause == Cause::PoolTimeLimit || (reason.code == ReasonCode::TimeLimit && outcome.wall_ms > 0);
        let used_ms = self.history().used_ms.saturating_add(outcome.wall_ms);
        let remainder_ms = self.need.max_runtime_ms.saturating_sub(used_ms);

        is_at_limit && self.features.contains(JobFeatures::CHECKPOINTS) && remainder_ms >= REMAINDER_MS_MIN
    }

    /// The reason with which the task ends, if its last run ended with `reason` and gave these grounds for another.
    pub(super) fn final_reason(&self, reason: Reason, outcome: &RunOutcome, restart: Option<Restart>) -> Reason {
        let reason = self.underlying_reason(&reason);
        match restart {
            Some(_) if self.custody.runs > 1 => {
                Reason::new(ReasonCode::AttemptsExhausted, format!("{} runs; the last: {reason}", self.custody.runs))
            }
            None if self.cause != Cause::Stalled && self.can_outlast_pool_limit(&reason, outcome) => {
                let detail = format!(
                    "{UNSAVED_RUNS_MAX} runs in a row saved no new checkpoint, and the last reached its pool's time \
                     limit; save sooner, or choose a pool with a longer limit"
                );
                Reason::new(reason.code, detail)
            }
            _ => reason,
        }
    }

    /// Whether a failure is a provider, network or federation fault, or has an exit code in `retry.on_exit`.
    fn is_retried(&self, reason: &Reason, outcome: &RunOutcome) -> bool {
        // A signal counts as a shell reports it, unless the provider sent it to stop the run.
        let signal = outcome.signal.filter(|_| matches!(reason.code, ReasonCode::KilledBySignal | ReasonCode::Oom));
        let code = outcome.exit_code.or(signal.map(|signal| signal.saturating_add(128)));

        code.is_some_and(|code| self.retry.on_exit.contains(&code))
            || self.cause == Cause::StartFailure
            || matches!(reason.code.fault(), Fault::Provider | Fault::Network | Fault::Federation)
    }

    /// Counts an ended run. Unless this exempts it, it has used an attempt.
    pub(super) fn count_run(&mut self, restart: Restart, bound: &Bound, outcome: &RunOutcome) {
        let mut history = self.history();
        let used_before_ms = history.used_ms;
        let has_saved = history.saved_by == Some(bound.fence);

        if has_saved || outcome.wall_ms >= HEALTHY_RUN_MS {
            history.setbacks = 0;
        }
        if has_saved {
            history.unsaved_runs = 0;
            history.may_repeat_silence = false;
        } else if (self.cause == Cause::Stalled && restart != Restart::Hung) || restart == Restart::Continued {
            history.unsaved_runs = history.unsaved_runs.saturating_add(1);
        }

        match restart {
            Restart::Preempted => self.count_preemption(bound.fence, outcome.wall_ms, bound.saved_ms),
            Restart::Interrupted => self.count_interruption(),
            Restart::FellBack => self.count_free_run(&mut history),
            // A program that is silent for long, such as in an evaluation, thus gets through in the end.
            Restart::Hung => {
                history.stall_timeout_ms = history.stall_timeout_ms.max(LEARNED_TIMEOUT_MS_MIN).saturating_mul(2);
                history.may_repeat_silence = true;
                self.count_free_run(&mut history);
            }
            Restart::Continued => {
                history.used_ms = history.used_ms.saturating_add(outcome.wall_ms.max(1_000));
                self.count_free_run(&mut history);
            }
            // One outage is one interruption, however many runs it ends.
            Restart::Setback => {
                history.setbacks = history.setbacks.saturating_add(1);
                if history.setbacks == 1 {
                    self.count_interruption();
                } else if u64::from(history.setbacks) <= self.setbacks_max() {
                    self.count_free_run(&mut history);
                }
            }
            // A new attempt has the whole `max_runtime`.
            Restart::Failed => history.used_ms = 0,
        }

        let has_used_time = history.used_ms != used_before_ms;
        self.custody.facts_mut().history = history;
        if has_used_time {
            self.limit_to_remainder();
        }
    }

    fn count_free_run(&mut self, history: &mut RunHistory) {
        history.free_runs = history.free_runs.saturating_add(1);
        self.evictions = self.evictions.saturating_add(1);
    }

    /// With the providers' backoff, this many runs outlast an outage about as long as `max_runtime`.
    fn setbacks_max(&self) -> u64 {
        (self.need.max_runtime_ms / BACKOFF_MS_MAX).max(interruptions_max(self.need.max_runtime_ms).into())
    }

    /// Gives providers the part of `max_runtime` that is left.
    pub(super) fn limit_to_remainder(&mut self) {
        let remainder = DurationText { ms: self.need.max_runtime_ms.saturating_sub(self.history().used_ms) };
        self.document = edit_document(&self.document, |fields| {
            fields.insert("max_runtime".to_owned(), serde_json::json!(remainder));
        });
    }
}
