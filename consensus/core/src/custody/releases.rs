//! Keeps tasks with job features away from custodians of release 0.1.0, which could not place them after an adoption.

use super::custodian::Custodian;
use super::ring;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Durability;
use cpi::task::job::JobFeatures;

impl Custodian {
    /// Records whether an incarnation of `member` understands job options.
    pub(crate) fn note_release(&mut self, member: MemberId, incarnation: u64, knows_jobs: bool) {
        if self.members.contains_key(&member) {
            let known = self.releases.entry(member).or_default();
            *known = (incarnation, knows_jobs).max(*known);
        }
    }

    /// Whether `member` is known to understand job options.
    pub(crate) fn knows_jobs(&self, member: MemberId) -> bool {
        member == self.me || self.releases.get(&member).is_some_and(|(_, knows_jobs)| *knows_jobs)
    }

    /// The members that cannot be custodians of a task with job features.
    pub(super) fn older_members(&self) -> Vec<MemberId> {
        self.members.keys().copied().filter(|member| !self.knows_jobs(*member)).collect()
    }

    /// Combines [`Self::check_allowed`] and [`Self::choose`] for a task that needs `features`.
    pub(crate) fn choose_for(
        &self,
        residency: &[String],
        requested: Option<Durability>,
        features: JobFeatures,
    ) -> Result<Vec<MemberId>, Reason> {
        self.check_allowed(residency, requested)?;
        let chosen = self.choose(residency, requested);
        if features == JobFeatures::NONE || chosen.iter().all(|member| self.knows_jobs(*member)) {
            return Ok(chosen);
        }
        let avoid = [self.excluded_by(self.me), self.older_members()].concat();
        match ring::complete(self.me, vec![self.me], &avoid, residency, &self.members) {
            Some(custodians) => Ok(custodians),
            None if self.allowed.contains_key(&self.me) => {
                let detail = format!(
                    "durability `quorum` needs 2 other custodians whose release supports {}, but \
                     `negotiation.custodian_regions` leaves fewer; set `durability: local`, or upgrade them",
                    features.names().join(", ")
                );
                Err(Reason::new(ReasonCode::PolicyRefused, detail))
            }
            None => Ok(vec![self.me]),
        }
    }
}
