//! What a project's policy allows a member to have.

use super::{POLICIES, failed};
use crate::holds;
use consensus_store::{Records, StoreError};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::admits;
use node_api::places::ProjectPolicy;
use node_api::problem::{ApiError, Code};
use node_membership::known::{KnownMember, KnownMembers};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The members of a region that keep its escrow.
const ESCROW_HOLDERS: usize = 2;

/// A project's policy, with the members as they were when it was read.
pub struct Policy {
    project: String,
    /// `None` allows everything.
    pub(crate) rules: Option<ProjectPolicy>,
    members: Arc<BTreeMap<MemberId, KnownMember>>,
    /// While a restore holds the project, the rules may be out of date, and it may use only this member.
    pub(crate) confined_to: Option<MemberId>,
}

impl Policy {
    /// Reads the policy of `project`.
    pub fn of(records: &Records, members: &KnownMembers, project: &str) -> Result<Self, Reason> {
        let rules = POLICIES.get(records, project).map_err(failed)?;
        let confined_to = holds::of_project(records, project).map_err(failed)?.map(|hold| hold.home);
        Ok(Self { confined_to, ..Self::new(members, project, rules) })
    }

    pub(crate) fn new(members: &KnownMembers, project: &str, rules: Option<ProjectPolicy>) -> Self {
        Self { project: project.to_owned(), rules, members: members.load(), confined_to: None }
    }

    fn allows(&self, member: MemberId, listed: fn(&ProjectPolicy) -> Option<&[String]>) -> bool {
        let Some(rules) = &self.rules else { return true };
        let Some(KnownMember { place, .. }) = self.members.get(&member) else { return false };

        let is_listed = listed(rules).is_none_or(|names| names.iter().any(|name| name == place.region.as_str()));
        is_listed && admits(&rules.areas, member, &place.country, &place.city)
    }

    /// Whether `member` may run tasks, keep volumes and sell bookings.
    pub fn allows_provider(&self, member: MemberId) -> bool {
        self.allows(member, |rules| rules.providers.as_deref())
    }

    /// Whether `member` may be a custodian, and get copies that nobody has asked for.
    pub fn allows_custodian(&self, member: MemberId) -> bool {
        self.allows(member, |rules| rules.custodians.as_deref())
    }

    /// Whether `member` may store the project's data.
    pub fn allows_storage(&self, member: MemberId) -> bool {
        self.allows_provider(member) || self.allows_custodian(member)
    }

    /// Whether nothing new may go to `member` until the project's hold is released. What it has may stay.
    pub fn is_on_hold(&self, member: MemberId) -> bool {
        self.confined_to.is_some_and(|home| home != member)
    }

    fn check_hold(&self, member: MemberId) -> Result<(), ApiError> {
        if !self.is_on_hold(member) {
            return Ok(());
        }
        let refusal = self.hold_refusal();
        Err(ApiError::new(Code::Refused, refusal.detail).reason(refusal.code))
    }

    pub(crate) fn hold_refusal(&self) -> Reason {
        self.refusal(&format!("allows no other region for now: {}", holds::explanation(&self.project)))
    }

    /// Refuses a member that may be no provider.
    pub fn check_provider(&self, member: MemberId) -> Result<(), ApiError> {
        self.check_hold(member)?;
        if self.allows_provider(member) { Ok(()) } else { Err(self.error(member)) }
    }

    /// Refuses a member that may not store the project's data.
    pub fn check_storage(&self, member: MemberId) -> Result<(), ApiError> {
        self.check_hold(member)?;
        if self.allows_storage(member) { Ok(()) } else { Err(self.error(member)) }
    }

    fn error(&self, member: MemberId) -> ApiError {
        let region = self.members.get(&member).map_or_else(|| member.to_string(), |it| it.place.region.to_string());
        let hint = format!("`causeway project policy {}` shows the regions that it allows.", self.project);

        let refusal = self.refusal(&format!("does not allow {region}"));
        ApiError::new(Code::Refused, refusal.detail).reason(refusal.code).hint(hint)
    }

    /// `what` completes a sentence about the policy.
    pub(crate) fn refusal(&self, what: &str) -> Reason {
        Reason::new(ReasonCode::PolicyRefused, format!("the policy of project {} {what}", self.project))
    }
}

/// The members that keep the escrow of `me`: the active ones of its country that every project's policy allows. They
/// follow it by id, so that each holds few deposits.
pub fn escrow_holders(records: &Records, members: &KnownMembers, me: MemberId) -> Result<Vec<MemberId>, StoreError> {
    let members = members.load();
    let Some(own) = members.get(&me) else { return Ok(Vec::new()) };

    let mut policies = Vec::new();
    for row in POLICIES.rows(records) {
        let (project, rules) = row?;
        policies.push(Policy { project, rules: Some(rules), members: Arc::clone(&members), confined_to: None });
    }

    let others = members.range(me..).skip(1).chain(members.range(..me));
    let near = others.filter(|(_, other)| other.active && other.place.country == own.place.country);
    let allowed = near.map(|(member, _)| *member).filter(|member| policies.iter().all(|it| it.allows_storage(*member)));
    Ok(allowed.take(ESCROW_HOLDERS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::RegionPlace;

    /// Members 1 to 3 are beijing, dalian and frankfurt.
    fn policy(rules: Option<serde_json::Value>) -> Policy {
        let places = [("beijing", "G110100", "CN"), ("dalian", "G210200", "CN"), ("frankfurt", "UDEFRA", "DE")];
        let members = (1..).zip(places).map(|(id, (region, city, country))| {
            let place = RegionPlace { region: region.parse().unwrap(), city: city.into(), country: country.into() };
            (MemberId(id), KnownMember { place, active: true, signing_keys: Vec::new() })
        });

        let rules = rules.map(|rules| serde_json::from_value(rules).unwrap());
        Policy { project: "p".to_owned(), rules, members: Arc::new(members.collect()), confined_to: None }
    }

    #[test]
    fn a_hold_refuses_other_regions_without_excluding_what_they_have() {
        let held = Policy { confined_to: Some(MemberId(1)), ..policy(None) };
        assert!(held.check_provider(MemberId(1)).is_ok() && held.allows_storage(MemberId(2)));

        for refused in [held.check_provider(MemberId(2)), held.check_storage(MemberId(2))] {
            assert!(refused.unwrap_err().detail.contains("`causeway restore --release p`"));
        }
    }

    #[test]
    fn a_member_must_be_listed_and_inside_the_areas() {
        let allowed = |rules, allows: fn(&Policy, MemberId) -> bool| {
            let policy = policy(rules);
            (1..=4).filter(|id| allows(&policy, MemberId(*id))).collect::<Vec<u64>>()
        };
        let rules = serde_json::json!({ "providers": ["dalian", "frankfurt"], "custodians": null, "areas": ["CN"] });

        assert_eq!(allowed(None, Policy::allows_custodian), [1, 2, 3, 4]);
        assert_eq!(allowed(Some(rules.clone()), Policy::allows_provider), [2]);
        assert_eq!(allowed(Some(rules), Policy::allows_custodian), [1, 2]);
        assert_eq!(allowed(Some(serde_json::json!({})), Policy::allows_provider), [1, 2, 3]);
        assert!(allowed(Some(serde_json::json!({})), Policy::allows_custodian).is_empty());
    }
}
