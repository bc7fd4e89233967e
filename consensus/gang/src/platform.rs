//! What a platform reports of the job in which a run's ranks execute, and what that explains.

use crate::judge::{EndCause, Verdict};
use cpi::reason::{Fault, Reason, ReasonCode};
use serde::{Deserialize, Serialize};

/// The state of a job on its platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobState {
    /// It is in the queue, for the first time or again.
    Queued,
    /// It exists, and the platform reports nothing against it.
    Active,
    /// The platform has stopped its processes, and may continue them.
    Suspended,
    /// The platform does not know it.
    Missing,
    /// It has ended. Some of its ranks may still be in their grace period.
    Ended(JobEnd),
}

/// How a job ended. The exit status is that of the job's script, not of the task's command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobEnd {
    /// The script's exit code.
    pub exit_code: Option<i32>,
    /// The signal that killed the script.
    pub signal: Option<i32>,
    /// The platform's reason.
    pub reason: Option<Reason>,
}

impl JobEnd {
    pub(crate) fn lost(detail: &str) -> Self {
        Self { reason: Some(Reason::new(ReasonCode::RunLost, detail)), ..Self::default() }
    }

    fn detail(&self) -> &str {
        self.reason.as_ref().map_or("", |reason| &reason.detail)
    }

    /// The cause, if the platform ended the job itself. `has_run` is whether a command has started.
    pub(crate) fn explanation(&self, has_run: bool) -> Option<Verdict> {
        let reason = self.reason.clone()?;
        let is_refusal = matches!(reason.code.fault(), Fault::Provider | Fault::Federation | Fault::Network);

        let cause = match reason.code {
            // A cancellation by Causeway is an earlier finding, so this one was the administrator's.
            ReasonCode::Cancelled => {
                let detail = format!("the job was cancelled on its platform: {}", reason.detail);
                return Some(Verdict::new(EndCause::Eviction, Reason::new(ReasonCode::RunLost, detail)));
            }
            ReasonCode::TimeLimit => EndCause::PoolTimeLimit,
            ReasonCode::Oom | ReasonCode::DeadlinePassed => EndCause::Task,
            // Without an exit status, the platform has enforced one of the task's limits.
            ReasonCode::KilledBySignal if self.exit_code.is_none() && self.signal.is_none() => EndCause::Task,
            ReasonCode::ImageMissing | ReasonCode::ChipUnavailable if !has_run => EndCause::Task,
            _ if is_refusal && !has_run => EndCause::Outage,
            ReasonCode::RunLost => EndCause::MachineLost,
            ReasonCode::PoolCordoned => EndCause::Maintenance,
            ReasonCode::QuotaExceeded => EndCause::Outage,
            _ => return None,
        };
        Some(Verdict::new(cause, reason))
    }

    /// The verdict if there is no explanation, and the ranks never gathered.
    pub(crate) fn failed_start(&self) -> Verdict {
        let detail = self.detail();
        let code = self.exit_code.map(|code| format!(" with exit code {code}")).unwrap_or_default();
        let detail = format!("the job ended{code} before its runner reported {detail}");
        Verdict::of(Reason::new(ReasonCode::StartFailed, detail))
    }

    /// Why a rank is given up that is silent when the job has ended.
    pub(crate) fn without_report(&self) -> String {
        format!("the job ended without a report from its runner {}", self.detail())
    }
}
