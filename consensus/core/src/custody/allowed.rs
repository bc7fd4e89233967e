//! An origin's list of the members that may be custodians of its tasks.
//!
//! The list must also bind an adopter that replaces a custodian, so the origin sends it with each new task and each
//! heartbeat, and the recipients persist it. A heartbeat from an incarnation that sent no list lifts the restriction.

use super::custodian::Custodian;
use super::message::Message;
use super::ring::CUSTODIANS;
use crate::negotiation::Record;
use cpi::ids::{MemberId, RegionName};
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::admits;
use cpi::task::Durability;
use std::collections::BTreeSet;

/// The members that one origin allows as custodians.
#[derive(Debug, Clone)]
pub(super) struct AllowList {
    /// Includes the origin.
    pub members: BTreeSet<MemberId>,
    /// The origin's incarnation that sent the list; `None` if it came from disk or from an adopter.
    pub boot: Option<u64>,
}

impl Custodian {
    /// Records a member's region name, which decides whether [`super::CustodyConfig::regions`] allows it.
    pub fn name_member(&mut self, member: MemberId, region: &RegionName) {
        let Some(own) = self.allowed.get_mut(&self.me) else { return };
        if member == self.me || self.config.regions.contains(region) {
            own.members.insert(member);
        } else {
            own.members.remove(&member);
        }
    }

    /// Restores another origin's list from a [`Record::AllowedCustodians`].
    pub fn restore_allowed(&mut self, origin: MemberId, members: BTreeSet<MemberId>) {
        if origin != self.me {
            self.allowed.insert(origin, AllowList { members, boot: None });
        }
    }

    /// Checks that the operator's list leaves enough custodians for a new task.
    ///
    /// # Errors
    /// `policy_refused` if the task needs a quorum and fewer than two listed members are active inside its residency.
    pub fn check_allowed(&self, residency: &[String], requested: Option<Durability>) -> Result<(), Reason> {
        let is_quorum = requested.unwrap_or(self.config.durability) == Durability::Quorum;
        let Some(own) = self.allowed.get(&self.me).filter(|_| is_quorum) else { return Ok(()) };
        let is_eligible = |member: &&MemberId| {
            let info = self.members.get(member).filter(|_| **member != self.me);
            info.is_some_and(|info| info.active && admits(residency, **member, &info.country, &info.city))
        };
        let eligible = own.members.iter().filter(is_eligible).count();
        if eligible >= CUSTODIANS - 1 {
            return Ok(());
        }
        let listed: Vec<&str> = self.config.regions.iter().map(RegionName::as_str).collect();
        let detail = format!(
            "durability `quorum` needs 2 other custodians, but `negotiation.custodian_regions` leaves {eligible} among the \
             active members that the task's residency and classification allow; set `durability: local`, or extend \
             the list: {}",
            listed.join(", ")
        );
        Err(Reason::new(ReasonCode::PolicyRefused, detail))
    }

    /// The known members that `origin` does not allow as custodians.
    pub(super) fn excluded_by(&self, origin: MemberId) -> Vec<MemberId> {
        let Some(list) = self.allowed.get(&origin) else { return Vec::new() };
        self.members.keys().copied().filter(|member| !list.members.contains(member)).collect()
    }

    /// Sends the list of `origin` to `to`, if there is a list and `to` is on it.
    pub(super) fn send_allowed(&mut self, origin: MemberId, to: MemberId) {
        let Some(list) = self.allowed.get(&origin).filter(|list| list.members.contains(&to)) else { return };
        if to != self.me && to != origin {
            let message = Message::Allowed { origin, boot: self.boot, members: list.members.clone() };
            self.send(to, message, None);
        }
    }

    /// Stores a received list. A member other than the origin can only supply one that is missing here.
    pub(super) fn learn_allowed(&mut self, from: MemberId, origin: MemberId, boot: u64, members: BTreeSet<MemberId>) {
        let known = self.allowed.get(&origin);
        if origin == self.me || (from != origin && (known.is_some() || !self.members.contains_key(&origin))) {
            return;
        }
        if known.is_none_or(|known| known.members != members) {
            self.persist(vec![Record::AllowedCustodians(origin, Some(members.clone()))], None);
        }
        self.allowed.insert(origin, AllowList { members, boot: (from == origin).then_some(boot) });
    }

    /// Handles a heartbeat, which the origin's list precedes if it still has one.
    pub(super) fn expire_allowed(&mut self, origin: MemberId, boot: u64) {
        if origin != self.me && self.allowed.get(&origin).is_some_and(|list| list.boot != Some(boot)) {
            self.allowed.remove(&origin);
            self.persist(vec![Record::AllowedCustodians(origin, None)], None);
        }
    }
}
