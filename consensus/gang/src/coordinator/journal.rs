//! The part of a coordinator's state that survives a restart, and the verdict that follows from it.

use crate::judge::{EndCause, Verdict, judge};
use crate::policy::Policy;
use serde::{Deserialize, Serialize};

/// What a driver stores whenever it has changed. The ranks report the rest again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    pub(super) policy: Policy,
    pub(super) hosts: Vec<Option<String>>,
    /// When all ranks had connected.
    pub(super) gathered_at: Option<u64>,
    /// All ranks were ready for their command.
    pub(super) is_released: bool,
    pub(super) has_run: bool,
    /// When the first command started, if the node saw that.
    #[serde(default)]
    pub(super) started_at: Option<u64>,
    /// When the first machine that was lost stopped working for the run, at the latest.
    #[serde(default)]
    pub(super) lost_at: Option<u64>,
    /// In the order in which they were made; at most one for each rank.
    pub(super) findings: Vec<Verdict>,
    /// Why the platform ended the job.
    pub(super) account: Option<Verdict>,
    /// The ranks that are no longer waited for.
    pub(super) lost: Vec<u32>,
    /// The grace period of a requested cancellation.
    pub(super) cancel_grace_ms: Option<u64>,
    /// When that grace period ends. A restart of the node does not postpone it.
    #[serde(default)]
    pub(super) killed_at: Option<u64>,
}

impl Journal {
    /// The journal of a new run. `hosts` has an entry for each rank.
    pub fn new(policy: Policy, hosts: Vec<Option<String>>) -> Self {
        Self {
            policy,
            hosts,
            gathered_at: None,
            is_released: false,
            has_run: false,
            started_at: None,
            lost_at: None,
            findings: Vec::new(),
            account: None,
            lost: Vec::new(),
            cancel_grace_ms: None,
            killed_at: None,
        }
    }

    /// Notes that the ranks have gathered. If the time was not stored, the run counts as old.
    #[must_use]
    pub fn gathered(self) -> Self {
        Self { gathered_at: self.gathered_at.or(Some(0)), ..self }
    }

    /// The run's settings.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Whether a command is known to have started.
    pub fn has_run(&self) -> bool {
        self.has_run
    }

    /// When the first command started, if that is known.
    pub fn started_at(&self) -> Option<u64> {
        self.started_at
    }

    /// The run's elapsed time, given what its ranks or its platform measured, or 0 if none did. It ends with the loss of
    /// a machine, so that the wait for that machine is not charged.
    pub fn wall_ms(&self, measured_ms: u64) -> u64 {
        let Some((started_at, lost_at)) = self.started_at.zip(self.lost_at) else { return measured_ms };

        // Zero would mean that the time is unknown.
        let worked_ms = lost_at.saturating_sub(started_at).max(1);
        if measured_ms == 0 { worked_ms } else { worked_ms.min(measured_ms) }
    }

    /// The number of ranks.
    pub fn ranks(&self) -> usize {
        self.hosts.len()
    }

    /// Records a rank's finding. It takes the place of that rank's earlier one, unless that explains more.
    pub(super) fn note(&mut self, rank: u32, finding: Verdict) {
        let finding = finding.at(rank, None);
        match self.findings.iter_mut().find(|earlier| earlier.rank == Some(rank)) {
            None => self.findings.push(finding),
            Some(earlier) if earlier.cause == finding.cause => *earlier = finding,
            Some(earlier) => {
                if let Some(better) = judge(&[earlier.clone(), finding], None) {
                    *earlier = better;
                }
            }
        }
    }

    /// The first cause, as far as it is known.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        let mut findings = self.findings.clone();
        let is_external = |finding: &Verdict| matches!(finding.cause, EndCause::MachineLost | EndCause::Eviction);
        let position = findings.iter().position(is_external).unwrap_or(findings.len());
        if let Some(external) = self.external_cause() {
            findings.insert(position, external);
        }

        let mut verdict = judge(&findings, None)?;
        verdict.host = verdict.rank.and_then(|rank| self.hosts.get(rank as usize)?.clone());
        Some(verdict)
    }

    /// Combines the platform's account, which says why, with the ranks that vanished or were signalled, which say where.
    fn external_cause(&self) -> Option<Verdict> {
        let with_cause = |cause| self.findings.iter().filter(move |finding| finding.cause == cause);

        // A platform that loses one machine signals the ranks on the others.
        let subject = with_cause(EndCause::MachineLost).chain(with_cause(EndCause::Eviction)).next();
        let mut verdict = self.account.as_ref().or(subject)?.clone();
        if let Some(subject) = subject.filter(|_| verdict.cause == EndCause::MachineLost) {
            verdict.cause = subject.cause;
        }

        let have_all_vanished = self.ranks() > 1 && with_cause(EndCause::MachineLost).count() == self.ranks();
        // The order in which signalled ranks report is arbitrary, so only the platform's account can tell them apart.
        let is_one_of_several = self.account.is_some()
            && subject.is_some_and(|subject| subject.cause == EndCause::Eviction)
            && with_cause(EndCause::Eviction).count() > 1;

        verdict.rank = subject.and_then(|subject| subject.rank).filter(|_| !have_all_vanished && !is_one_of_several);
        Some(verdict)
    }
}
