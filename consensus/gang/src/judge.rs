//! Names the first cause of a run's end.
//!
//! The order of reports alone does not show it: when a machine dies, the other ranks exit with an error long before anyone
//! misses the machine. So causes outrank symptoms, and the order only decides between equals.

use cpi::reason::{Fault, Reason, ReasonCode};
use serde::{Deserialize, Serialize};

/// A program's failure this soon after a thaw is blamed on the freeze. A collective whose connections broke meanwhile
/// fails at PyTorch's NCCL timeout, which is 10 minutes.
const AFTER_THAW_MS: u64 = 15 * 60_000;

/// What ended a run. It is stored and sent, so variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndCause {
    /// The program exited with an error or crashed, and nothing explains that.
    Program,
    /// The task cannot work as written: it exceeded its memory or storage, or lacks an image, input or output.
    Task,
    /// Causeway was asked to stop the run.
    Cancelled,
    /// The run reached its time limit.
    TimeLimit,
    /// The platform ended the job at a time limit of its own.
    PoolTimeLimit,
    /// Causeway stopped the run because it no longer logged or saved.
    Stall,
    /// The program failed soon after it had been frozen.
    Freeze,
    /// The platform or its administrator ended the job.
    Eviction,
    /// A machine was shut down or taken out of service.
    Maintenance,
    /// A machine stopped responding, or lost its rank.
    MachineLost,
    /// A machine failed a check, or could not hold or start its rank.
    MachineFault,
    /// A shortage or outage that is not one machine's.
    Outage,
}

/// An explanation of a run's end. Each source of facts gives one, and [`judge`] chooses among them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// What happened.
    pub cause: EndCause,
    /// The same for users. Its code decides who pays.
    pub reason: Reason,
    /// The rank at which it began, if that is known.
    pub rank: Option<u32>,
    /// That rank's worker, or its machine as the platform names it.
    pub host: Option<String>,
}

impl Verdict {
    /// A verdict on the run as a whole.
    pub fn new(cause: EndCause, reason: Reason) -> Self {
        Self { cause, reason, rank: None, host: None }
    }

    /// Takes at face value the reason with which a rank or a backend ended.
    pub fn of(reason: Reason) -> Self {
        let cause = match reason.code {
            ReasonCode::ExitNonzero | ReasonCode::KilledBySignal => EndCause::Program,
            ReasonCode::Cancelled | ReasonCode::Fenced => EndCause::Cancelled,
            ReasonCode::TimeLimit => EndCause::TimeLimit,
            ReasonCode::RunLost => EndCause::MachineLost,
            ReasonCode::PoolCordoned | ReasonCode::RegionDraining => EndCause::Maintenance,
            ReasonCode::DiskFull | ReasonCode::StagingFull | ReasonCode::AdapterDown => EndCause::MachineFault,
            code if matches!(code.fault(), Fault::Submitter | Fault::None) => EndCause::Task,
            _ => EndCause::Outage,
        };
        Self::new(cause, reason)
    }

    /// Names the rank and its host.
    #[must_use]
    pub fn at(self, rank: u32, host: Option<String>) -> Self {
        Self { rank: Some(rank), host, ..self }
    }

    /// Whether the task's next run should avoid the machine of `rank`.
    pub fn blames_host(&self) -> bool {
        matches!(self.cause, EndCause::MachineLost | EndCause::MachineFault)
    }

    /// Puts the rank and the host into the reason's text.
    #[must_use]
    pub fn spelled_out(mut self) -> Self {
        if let Some(rank) = self.rank.filter(|_| self.cause != EndCause::Cancelled) {
            let host = self.host.as_ref().map(|host| format!(" (on {host})")).unwrap_or_default();
            self.reason = Reason::new(self.reason.code, format!("rank {rank}: {}{host}", self.reason.detail));
        }
        self
    }

    /// 0 for a cause. The higher, the likelier it is that this only follows from something else.
    fn doubt(&self) -> u8 {
        match (self.cause, self.reason.code) {
            // A rank is cancelled because of what happened to another.
            (EndCause::Cancelled, _) if self.rank.is_some() => 5,
            (_, ReasonCode::OutputMissing) => 4,
            (EndCause::Program, ReasonCode::ExitNonzero) => 3,
            (EndCause::Program, _) => 2,
            (EndCause::Stall | EndCause::Freeze, _) => 1,
            _ => 0,
        }
    }
}

/// Chooses the first cause among `findings`, which are in the order in which they were made. `None` if there are none.
///
/// `since_thaw_ms` is the time since the run was last frozen. A verdict may be judged again with further findings.
pub fn judge(findings: &[Verdict], since_thaw_ms: Option<u64>) -> Option<Verdict> {
    let mut verdict = findings.iter().min_by_key(|finding| finding.doubt())?.clone();

    if verdict.cause == EndCause::Program && since_thaw_ms.is_some_and(|ms| ms <= AFTER_THAW_MS) {
        let detail = format!("the program failed after it had been frozen: {}", verdict.reason.detail);
        verdict.cause = EndCause::Freeze;
        verdict.reason = Reason::new(ReasonCode::RunLost, detail);
    }
    Some(verdict)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReasonCode::{Cancelled, ExitNonzero, KilledBySignal, Oom, RunLost, TimeLimit};

    fn judged(codes: &[ReasonCode], since_thaw_ms: Option<u64>) -> Verdict {
        let findings: Vec<_> =
            (0..).zip(codes).map(|(rank, code)| Verdict::of((*code).into()).at(rank, None)).collect();
        judge(&findings, since_thaw_ms).unwrap()
    }

    #[test]
    fn a_cause_outranks_earlier_symptoms_and_later_causes() {
        assert_eq!(judged(&[Cancelled, ExitNonzero, ExitNonzero], None).rank, Some(1));
        assert_eq!(judged(&[ExitNonzero, KilledBySignal], None).rank, Some(1));
        assert_eq!(judged(&[ExitNonzero, KilledBySignal, RunLost, TimeLimit], None).rank, Some(2));
        assert_eq!(judged(&[ExitNonzero, Oom, RunLost], None).rank, Some(1));
    }

    #[test]
    fn only_an_unexplained_failure_soon_after_a_thaw_is_blamed_on_the_freeze() {
        let soon = judged(&[ExitNonzero], Some(AFTER_THAW_MS));
        assert_eq!((soon.cause, soon.reason.code, soon.blames_host()), (EndCause::Freeze, RunLost, false));
        assert_eq!(judged(&[ExitNonzero], Some(AFTER_THAW_MS + 1)).cause, EndCause::Program);
        assert_eq!(judged(&[ExitNonzero, Oom], Some(0)).cause, EndCause::Task);
    }
}
