//! Bans: the operator refuses the work of one guest, and may stop what it already runs.
//!
//! A stopped run is evicted, so origins of every release place its task elsewhere without using an attempt. The node
//! stores the bans, and sets them again before it handles other regions' asks.

use super::lease::Lease;
use super::{Provider, Refusal};
use crate::admission::Guest;
use crate::negotiation::cause::Cause;
use crate::negotiation::features::AskDetails;
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::LeaseRecord;
use consensus_base::time::Now;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;

/// Suggested retry delay for a banned guest, in ms.
const RETRY_MS: u64 = 60_000;

/// The operator's explanation of each ban. It may be empty.
pub type Bans = BTreeMap<Guest, String>;

impl Guest {
    /// The guest of an ask that `from` has sent.
    pub(super) fn of_ask(from: MemberId, details: &AskDetails) -> Self {
        details.guest.or_else(|| details.profile.as_ref()?.guest).unwrap_or(Self::unnamed(from))
    }

    /// The guest of a lease.
    pub fn of_lease(lease: &LeaseRecord) -> Self {
        lease.facts.profile.guest.unwrap_or(Self::unnamed(lease.attempt.fence.epoch.member))
    }
}

impl Lease {
    fn guest(&self) -> Guest {
        Guest::of_lease(&self.record)
    }
}

impl Provider {
    /// Says that `guest` is banned in `place`, and why. `None` if it is not.
    fn ban_detail(&self, guest: Guest, place: &str) -> Option<String> {
        let why = self.bans.get(&guest)?;
        let who = if guest.pseudonym.is_some() { "its user" } else { "its origin" };
        let separator = if why.is_empty() { "" } else { ": " };

        Some(format!("{who} is banned {place}{separator}{why}"))
    }

    /// The reason with which the runs of a banned guest end.
    fn stop_reason(&self, guest: Guest) -> Option<Reason> {
        Some(self.eviction_reason(&self.ban_detail(guest, "there")?))
    }

    /// Refuses a banned guest.
    pub(super) fn check_guest(&self, guest: Guest) -> Result<(), Refusal> {
        if !self.bans.contains_key(&guest) {
            return Ok(());
        }

        let detail = self.ban_detail(guest, &format!("in {}", self.own_region())).unwrap_or_default();
        Err(Refusal::new(Reason::new(ReasonCode::PolicyRefused, detail), RETRY_MS).because(Cause::Eviction))
    }

    /// The worker of each rank of a lease or, where the platform chooses the hosts, its class and number.
    pub(super) fn hosts_of(&self, lease: &LeaseRecord) -> Vec<String> {
        let servers = std::iter::once(lease.server).chain(lease.seats.others.iter().map(|seat| seat.server));
        let name = |server: u32| {
            let place = (lease.target.pool.to_string(), lease.target.class.to_string(), server);
            self.hosts.names.get(&place).cloned().unwrap_or_else(|| format!("{}/{server}", lease.target.class))
        };
        servers.map(name).collect()
    }

    fn set_bans(&mut self, bans: Bans) {
        // A stop that a restart has interrupted bars its task, which must not outlast the ban.
        let lifted = self.bans.keys().filter(|guest| !bans.contains_key(guest));
        let lifted: Vec<Reason> = lifted.filter_map(|guest| self.stop_reason(*guest)).collect();
        self.evicted.retain(|_, reason| !lifted.contains(reason));

        self.bans = bans;
        self.unlist_banned();
    }

    fn stop_guest(&mut self, guest: Guest, out: &mut Outbox) -> usize {
        let Some(reason) = self.stop_reason(guest) else { return 0 };

        // A run with an outcome has ended, or is already being stopped.
        let is_running = |lease: &&Lease| lease.record.outcome.is_none() && lease.guest() == guest;
        let attempts: Vec<Attempt> = self.leases.values().filter(is_running).map(|it| it.record.attempt).collect();
        for attempt in &attempts {
            self.evict_run(*attempt, &reason, Cause::Ban, out);
        }
        attempts.len()
    }
}

impl Negotiator {
    /// Replaces the banned guests, and takes their tasks out of the calendar. Their runs go on.
    pub fn set_bans(&mut self, bans: Bans) {
        self.provider.set_bans(bans);
    }

    /// Why `guest` is refused, if it is banned.
    pub fn ban_refusal(&self, guest: Guest) -> Option<Reason> {
        self.provider.check_guest(guest).err().map(|refusal| refusal.reason)
    }

    /// Evicts the runs of a banned guest, and returns their number.
    pub fn stop_guest(&mut self, now: Now, guest: Guest) -> usize {
        let stopped = self.provider.stop_guest(guest, &mut self.out);
        self.settle(now);
        stopped
    }
}
