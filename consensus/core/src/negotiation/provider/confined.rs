//! Declines a task that is confined to chips while too few of them are free.
//!
//! The capacity table counts a server's chips, but the worker chooses the devices. The node therefore reports which are
//! taken.

use super::{Provider, Refusal};
use crate::negotiation::message::Attempt;
use crate::negotiation::need::Need;
use crate::negotiation::record::LeasePhase;
use crate::negotiation::volumes::HostKey;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeSet;

const RETRY_MS: u64 = 2_000;

/// The state of the workers' chips, as they last reported it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TakenChips {
    /// The unique ids of those that are in use or out of service.
    pub uids: BTreeSet<String>,
    /// The runs that have been given their devices.
    pub runs: BTreeSet<Attempt>,
}

impl Provider {
    /// Checks that enough of `chips`, which belong to the worker `host`, are free for `need`.
    pub(super) fn check_confined(&self, host: Option<HostKey>, chips: &[String], need: &Need) -> Result<(), Refusal> {
        let worker = host.filter(|_| !chips.is_empty()).and_then(|host| self.hosts.workers.get(&host));
        let Some((pool, class, server)) = worker else { return Ok(()) };

        let classes = self.capacity.specs().filter(|spec| spec.name == *pool).flat_map(|spec| &spec.classes);
        let model = classes.filter(|it| it.name == *class).find_map(|it| it.chip.as_ref());
        let needed = need.variants.iter().filter_map(|way| way.chips.milli_on(model)).min().unwrap_or(0).div_ceil(1000);

        // A run that has no devices yet may get any.
        let taken = &self.hosts.taken_chips;
        let mut unassigned = 0;
        for lease in self.leases.values().map(|lease| &lease.record) {
            let is_here = *pool == lease.target.pool && *class == lease.target.class;
            let is_unassigned = lease.phase != LeasePhase::Ended && !taken.runs.contains(&lease.attempt);
            if is_here && is_unassigned && lease.servers().any(|other| other == *server) {
                unassigned += lease.each().chip_milli.div_ceil(1000);
            }
        }

        let free = chips.iter().filter(|uid| !taken.uids.contains(*uid)).count() as u64;
        if free.saturating_sub(unassigned) >= needed {
            return Ok(());
        }
        let detail = "the chips that the task is confined to are in use or out of service";
        Err(Refusal::new(Reason::new(ReasonCode::Busy, detail), RETRY_MS))
    }
}
