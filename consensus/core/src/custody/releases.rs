//! Keeps a task away from custodians whose release is too old to continue it after an adoption.

use super::custodian::Custodian;
use super::ring;
use crate::admission::Release;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Durability;
use std::collections::BTreeMap;

/// The members whose release is known to be below `min_release`.
pub(super) fn older_than(releases: &BTreeMap<MemberId, Release>, min_release: Release) -> Vec<MemberId> {
    releases.iter().filter(|(_, release)| **release < min_release).map(|(member, _)| *member).collect()
}

impl Custodian {
    pub(crate) fn set_release(&mut self, member: MemberId, release: Release) {
        self.releases.insert(member, release);
    }

    /// Combines [`Self::check_allowed`] and [`Self::choose`] for a task that needs `min_release`.
    pub(crate) fn choose_for(
        &self,
        residency: &[String],
        requested: Option<Durability>,
        min_release: Release,
    ) -> Result<Vec<MemberId>, Reason> {
        self.check_allowed(residency, requested)?;

        let chosen = self.choose(residency, requested);
        let older = older_than(&self.releases, min_release);
        if !chosen.iter().any(|member| older.contains(member)) {
            return Ok(chosen);
        }

        let avoid = [self.excluded_by(self.me), older].concat();
        match ring::complete(self.me, vec![self.me], &avoid, residency, &self.members) {
            Some(custodians) => Ok(custodians),
            None if self.allowed.contains_key(&self.me) => {
                let detail = "durability `quorum` needs 2 other custodians whose release supports this task, but \
                              `negotiation.custodian_regions` leaves fewer; set `durability: local`, or upgrade them";
                Err(Reason::new(ReasonCode::PolicyRefused, detail))
            }
            None => Ok(vec![self.me]),
        }
    }
}
