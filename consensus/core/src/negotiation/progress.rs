//! What a provider stores about the progress of a run, and the two rules that read it.
//!
//! **The learned timeout.** A task that has a checkpoint and no `stall_timeout` is restarted after a long silence. The
//! executor learns the timeout from the run, and the provider stores it and reports it with each warning. The holder keeps
//! it with the task, doubles it after each such restart, and sends it to the next provider. Once the quote pays for no further
//! restart, the run that repeats a silence is left alone until it has saved.
//!
//! **The bound on free time.** A run that stalls or reaches its pool's time limit is charged up to its last checkpoint,
//! like any interrupted run. A buyer can bring about both, so a run that loses much time is charged in full.

use crate::json::is_default;
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The shortest timeout of a task that sets no `stall_timeout`, in ms.
pub const LEARNED_TIMEOUT_MS_MIN: u64 = 3_600_000;
/// A smaller remainder of `max_runtime` is not worth another run, in ms.
pub(super) const REMAINDER_MS_MIN: u64 = 5_000;
/// The provider bears a run's unsaved time if that is at most this, plus a tenth of the saved time.
const FREE_MS_MIN: u64 = 5 * 60_000;

/// The executor's observation of a run's silence, from which it continues after a restart of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Silence {
    /// The timeout that this run and the task's earlier ones have shown to be needed. 0 if nothing is known.
    pub timeout_ms: u64,
    /// The length of the latest silence that was long enough to be stored.
    pub silent_ms: u64,
    /// The lengths of the logs plus the number of the checkpoint, during that silence.
    pub written: u64,
}

/// The progress of a run, as its lease stores it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunProgress {
    /// When its program started, if its task has a `checkpoint`.
    #[serde(skip_serializing_if = "is_default")]
    pub began_at: Option<Timestamp>,
    /// When it last saved more than logs. It is 0 if the run has only restored a checkpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub saved_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "is_default")]
    pub silence: Silence,
    /// The time that its task had left, in ms, if the run was shortened to its pool's limit.
    #[serde(skip_serializing_if = "is_default")]
    pub uncut_limit_ms: Option<u64>,
}

impl RunProgress {
    /// Whether the provider bears the time after the last save of a run that has ended by `now`. `wall_ms` is 0 if the
    /// backend did not measure the run.
    pub(super) fn is_unsaved_time_free(&self, now: Timestamp, wall_ms: u64) -> bool {
        let Some(began_at) = self.began_at else { return false };
        let ran_ms = if wall_ms > 0 { wall_ms } else { now.0.saturating_sub(began_at.0) };
        let saved_ms = self.saved_at.map_or(0, |at| at.0.saturating_sub(began_at.0));

        ran_ms.saturating_sub(saved_ms) <= FREE_MS_MIN + saved_ms / 10
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsaved_time_is_free_up_to_five_minutes_and_a_tenth_of_the_saved_time() {
        let at = |minute: u64| Timestamp(minute * 60_000);
        for (saved_at, minutes, is_free) in [
            (None, 5, true),
            (None, 6, false),
            (Some(at(0)), 6, false),
            (Some(at(1_100)), 115, true),
            (Some(at(1_100)), 116, false),
        ] {
            let progress = RunProgress { began_at: Some(at(1_000)), saved_at, ..RunProgress::default() };
            assert_eq!(progress.is_unsaved_time_free(at(2_000), minutes * 60_000), is_free, "{minutes}");
            assert_eq!(progress.is_unsaved_time_free(at(1_000 + minutes), 0), is_free, "{minutes}");
        }

        assert!(!RunProgress::default().is_unsaved_time_free(at(1), 1), "a task without a checkpoint pays in full");
    }
}
