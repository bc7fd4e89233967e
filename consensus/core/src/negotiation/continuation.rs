//! What origins and providers share about continuing a task after a run has ended early.
//!
//! ```text
//! origin                                   provider
//!                                   <-     Ended {kept servers}    the gang's servers stay reserved
//!   notice KeepServers              ->     repeated while the task waits; a restarted provider reserves them again
//!   Ask                             ->     served ahead of the queue
//!   notice ReleaseServers           ->     the task is bound, or will not run again
//! ```

use super::message::Attempt;
use super::target::Target;
use crate::json::is_default;
use consensus_base::time::Timestamp;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::resource::Quantity;
use cpi::task::{RANKS_MAX, Retry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// How long a run must have lasted for its failure to be retried by default, in ms.
pub(super) const DEFAULT_RETRY_AFTER_MS: u64 = 30 * 60_000;
/// An interruption after this long, or after a new checkpoint, is a new fault and not a repetition of the last.
pub(super) const HEALTHY_RUN_MS: u64 = 10 * 60_000;
/// The longest pause between runs that are interrupted repeatedly, in ms.
pub(super) const BACKOFF_MS_MAX: u64 = 15 * 60_000;

/// Whether a task leaves `retry` unset. Clients send the default values in its place.
pub(super) fn has_default_retry(retry: &Retry) -> bool {
    *retry == Retry::default()
}

/// The servers that a provider keeps for the next run of a gang.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptServers {
    /// The run that had them.
    pub run: Attempt,
    pub target: Target,
    pub servers: BTreeSet<u32>,
    /// The size of each of its `ranks`.
    pub each: Quantity,
    pub ranks: u32,
    pub booking: Option<TaskId>,
    /// How much longer they are kept at most.
    pub for_ms: u64,
}

impl KeptServers {
    /// Whether it is within the limits for peer input.
    pub fn is_bounded(&self) -> bool {
        self.ranks <= RANKS_MAX
            && self.servers.len() <= self.ranks as usize
            && self.target.pool.len() + self.target.class.len() <= 1_024
    }
}

/// A gang between two runs, as its provider stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingGang {
    pub origin: MemberId,
    pub kept: KeptServers,
    /// When the wait began. `kept.for_ms` counts from then.
    pub since: Timestamp,
}

impl WaitingGang {
    pub fn waited_ms(&self, now: Timestamp) -> u64 {
        now.0.saturating_sub(self.since.0)
    }
}

/// What a task's earlier runs mean for its next one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunHistory {
    /// The provider of the latest run that ended early.
    #[serde(skip_serializing_if = "is_default")]
    pub provider: Option<MemberId>,
    /// Whether any run has started its program.
    #[serde(skip_serializing_if = "is_default")]
    pub has_started: bool,
    /// The latest run that saved a new checkpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub saved_by: Option<Fence>,
    /// Interruptions in a row, with no healthy run between them.
    #[serde(skip_serializing_if = "is_default")]
    pub setbacks: u32,
    /// The silence after which its run is restarted if it sets no `stall_timeout`, in ms. 0 until one is learned.
    #[serde(skip_serializing_if = "is_default")]
    pub stall_timeout_ms: u64,
    /// Whether that timeout has restarted a run, and no later run has saved. The next may reach the same silence.
    #[serde(skip_serializing_if = "is_default")]
    pub may_repeat_silence: bool,
    /// Runs in a row that reached their `stall_timeout` or a pool's time limit, and saved no new checkpoint.
    #[serde(skip_serializing_if = "is_default")]
    pub unsaved_runs: u32,
    /// Runs that used neither an attempt nor an interruption.
    #[serde(skip_serializing_if = "is_default")]
    pub free_runs: u32,
    /// The part of `max_runtime` that has been used by runs which ended at a pool's time limit.
    #[serde(skip_serializing_if = "is_default")]
    pub used_ms: u64,
    /// The servers that a provider keeps, and when it reported that.
    #[serde(skip_serializing_if = "is_default")]
    pub kept: Option<(MemberId, Timestamp, KeptServers)>,
}
