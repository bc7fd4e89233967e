//! How long a run's coordinator waits: for a silent rank, and for the others once it has stopped them.

use crate::judge::EndCause;
use serde::{Deserialize, Serialize};

/// A run that is younger than this has little work to lose.
const YOUNG_MS: u64 = 120_000;
/// The least and the longest wait for a rank if giving up would lose much work, or if the fault may be the node's.
const OUTAGE_MS_MIN: u64 = 15 * 60_000;
const OUTAGE_MS_MAX: u64 = 12 * 3_600_000;

/// The default grace period if all ranks are alive, and can save together.
const SAVING_GRACE_MS: u64 = 300_000;
/// The same after a rank has failed.
const FAILURE_GRACE_MS: u64 = 30_000;
/// The same after a rank was lost. The others usually hang in a collective, where they do not handle a signal.
const LOSS_GRACE_MS: u64 = 10_000;

/// The settings of one run. Times are in ms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// How long the first rank waits for the others to connect.
    pub gather_ms: u64,
    /// The silence after which a rank is lost, unless there is a reason to wait longer.
    pub lost_ms: u64,
    /// How long a gang's rank may take after its grace period to deliver its files.
    pub delivery_ms: u64,
    /// The task's own grace period, which applies however the run ends.
    pub grace_ms: Option<u64>,
    /// The length of the first lease, if the run freezes when a lease expires.
    pub freezes_after_ms: Option<u64>,
    /// Whether the task saves checkpoints.
    pub has_checkpoint: bool,
}

/// The circumstances of a rank's silence.
pub(crate) struct Silence {
    /// The run's age when the silence began.
    pub age_ms: u64,
    /// Other machines are connected, so the fault is not in the node's own network.
    pub is_isolated: bool,
    pub is_gang: bool,
    /// Why the run is being stopped.
    pub stop: Option<EndCause>,
}

impl Policy {
    /// How long a rank may be silent.
    pub(crate) fn silence_ms(&self, silence: &Silence) -> u64 {
        let loses_little = self.has_checkpoint || silence.age_ms < YOUNG_MS;
        let may_finish_alone = self.freezes_after_ms.is_none() && !(silence.is_gang && silence.is_isolated);

        let wait_ms = match silence.stop {
            // The run cannot continue, and the silence is probably why.
            Some(EndCause::Program | EndCause::MachineLost) if silence.is_isolated => return self.lost_ms / 2,
            Some(_) if silence.is_isolated => self.lost_ms,
            Some(_) => OUTAGE_MS_MIN,
            None if may_finish_alone => OUTAGE_MS_MAX,
            None if loses_little && silence.is_isolated => self.lost_ms,
            None if loses_little => OUTAGE_MS_MIN,
            None => silence.age_ms.clamp(OUTAGE_MS_MIN, OUTAGE_MS_MAX),
        };
        wait_ms.max(self.lost_ms)
    }

    /// The grace period of the ranks that are stopped because of `cause`.
    pub(crate) fn grace_after(&self, cause: EndCause) -> u64 {
        self.grace_ms.unwrap_or(match cause {
            EndCause::MachineLost => LOSS_GRACE_MS,
            EndCause::Program | EndCause::Task | EndCause::MachineFault | EndCause::Outage => FAILURE_GRACE_MS,
            _ => SAVING_GRACE_MS,
        })
    }
}
