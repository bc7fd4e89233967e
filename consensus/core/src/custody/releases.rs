//! Keeps a task away from custodians that could not continue it after an adoption: those that lack one of its critical
//! extensions, and those of release 0.1.0 if it has job features.

use super::custodian::Custodian;
use super::ring;
use crate::capability::{Capabilities, EXTENSIONS};
use crate::extension::{Extensions, tags};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Durability;
use cpi::task::job::JobFeatures;
use std::collections::BTreeMap;

/// Whether `member` is known to understand every critical field of `extensions`.
pub(super) fn understands(known: &BTreeMap<MemberId, Capabilities>, member: MemberId, extensions: &Extensions) -> bool {
    extensions.critical().next().is_none() || known.get(&member).is_some_and(|known| known.understands(extensions))
}

impl Custodian {
    pub(crate) fn set_capabilities(&mut self, member: MemberId, capabilities: Capabilities) {
        self.capabilities.insert(member, capabilities);
    }

    /// Records whether an incarnation of `member` understands job options.
    pub(crate) fn note_release(&mut self, member: MemberId, incarnation: u64, knows_jobs: bool) {
        if self.members.contains_key(&member) {
            let known = self.releases.entry(member).or_default();
            *known = (incarnation, knows_jobs).max(*known);
        }
    }

    /// Whether `member` is known to understand job options.
    pub(crate) fn knows_jobs(&self, member: MemberId) -> bool {
        member == self.me
            || self.capabilities.get(&member).is_some_and(|known| known.has(EXTENSIONS))
            || self.releases.get(&member).is_some_and(|(_, knows_jobs)| *knows_jobs)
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
        extensions: &Extensions,
    ) -> Result<Vec<MemberId>, Reason> {
        let own_residency = extensions.get(tags::CUSTODY_RESIDENCY);
        let residency = own_residency.as_deref().unwrap_or(residency);

        self.check_allowed(residency, requested)?;
        let chosen = self.choose(residency, requested);
        let is_capable = |member: &MemberId| {
            (features == JobFeatures::NONE || self.knows_jobs(*member))
                && (*member == self.me || understands(&self.capabilities, *member, extensions))
        };
        if chosen.iter().all(is_capable) {
            return Ok(chosen);
        }
        let mut avoid = self.excluded_by(self.me);
        avoid.extend(self.members.keys().filter(|member| !is_capable(member)));
        match ring::complete(self.me, vec![self.me], &avoid, residency, &self.members) {
            Some(custodians) => Ok(custodians),
            None if self.allowed.contains_key(&self.me) => {
                let detail = format!(
                    "durability `quorum` needs 2 other custodians whose release supports {}, but \
                     `negotiation.custodian_regions` leaves fewer; set `durability: local`, or upgrade them",
                    if features == JobFeatures::NONE { "this task".to_owned() } else { features.names().join(", ") }
                );
                Err(Reason::new(ReasonCode::PolicyRefused, detail))
            }
            None => Ok(vec![self.me]),
        }
    }
}
