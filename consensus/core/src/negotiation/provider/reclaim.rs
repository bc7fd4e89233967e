//! Chooses the spot runs whose capacity or quota a guaranteed task takes. Nothing here changes any state.
//!
//! On each server, all spot runs are released and then as many as possible are kept, those with the most unsaved work
//! first, as in the preemption of Kubernetes' scheduler.

use super::calendar::{Claim, PortOwner, clash};
use super::lease::Lease;
use super::preemption::Yield;
use super::{Provider, Refusal};
use crate::catalogue::Room;
use crate::negotiation::amount::most;
use crate::negotiation::capacity::{ChipSet, Cost, Placement, Seat, Slot};
use crate::negotiation::message::Attempt;
use crate::negotiation::share::cost;
use consensus_base::time::Timestamp;
use cpi::resource::Quantity;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The spot runs that give way to one task.
#[derive(Debug, Clone, Default)]
pub(super) struct Victims {
    /// Those that have its servers.
    pub for_room: BTreeSet<Attempt>,
    /// Those that have its origin's quota.
    pub for_quota: BTreeSet<Attempt>,
    /// Those on its servers that already give way to another task.
    pub earlier: BTreeSet<Attempt>,
}

impl Victims {
    pub fn all(&self) -> impl Iterator<Item = &Attempt> {
        self.for_room.union(&self.for_quota).chain(&self.earlier)
    }

    pub fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }
}

/// The unsaved running time that is worth as much as a server without guaranteed runs, in ms.
const WHOLE_SERVER_MS: u128 = 300_000;
/// A tenth of a class's servers, and at least so many, stay without guaranteed runs for as long as possible.
const WHOLE_SERVERS_MIN: usize = 4;

/// What preempting costs; lower is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Harm {
    /// The rest of the minimum run time.
    wait_ms: u64,
    /// The unsaved running time, weighted by the run's size. It is never 0 for a run.
    work: u128,
}

/// One rank of a spot run.
struct Tenant {
    attempt: Attempt,
    each: Quantity,
    chips: ChipSet,
    ports: Option<PortOwner>,
}

/// A server on which a task fits without some of its tenants.
struct Vacancy {
    harm: Harm,
    has_only_spot: bool,
    seat: Seat,
    victims: Vec<Attempt>,
}

impl Provider {
    fn harm(&self, now: Timestamp, attempt: &Attempt) -> Harm {
        let Some((run, lease)) = self.spot.runs.get(attempt).zip(self.leases.get(attempt)) else {
            return Harm::default();
        };
        let work = u128::from(run.unsaved_ms(now) + 1) * cost(&lease.record.quantity).max(1);
        Harm { wait_ms: run.protected_ms(now), work }
    }

    /// The spot runs that are allocated in a class, by server.
    fn spot_tenants(&self, place: (u16, u16)) -> BTreeMap<u32, Vec<Tenant>> {
        let mut tenants: BTreeMap<u32, Vec<Tenant>> = BTreeMap::new();
        for lease in self.spot.runs.keys().filter_map(|attempt| self.leases.get(attempt)) {
            let Some(slot) = lease.slot.filter(|slot| (slot.pool, slot.class) == place && lease.left.is_none()) else {
                continue;
            };
            let (attempt, each) = (lease.record.attempt, lease.record.each());
            let ports = self.ports_of_lease(lease, place);
            for seat in [Seat { server: slot.server, chips: slot.chips }].iter().chain(&lease.record.seats.others) {
                tenants.entry(seat.server).or_default().push(Tenant { attempt, each, chips: seat.chips, ports });
            }
        }
        tenants
    }

    /// Whether a spot run is allocated on a server of the class for which `is_meant` holds.
    pub(super) fn has_spot(&self, place: (u16, u16), is_meant: impl Fn(u32) -> bool) -> bool {
        let mut leases = self.spot.runs.keys().filter_map(|attempt| self.leases.get(attempt));
        leases.any(|it| {
            it.slot.is_some_and(|slot| (slot.pool, slot.class) == place) && it.record.servers().any(&is_meant)
        })
    }

    /// What guaranteed tasks can get in a class, if it has spot runs.
    pub(in crate::negotiation) fn reclaimable(&self, pool: u16, class: u16) -> Option<Room> {
        let tenants = Some(self.spot_tenants((pool, class))).filter(|tenants| !tenants.is_empty())?;
        let mut room =
            Room { free: self.capacity.free(pool, class), largest_fit: self.capacity.largest_fit(pool, class) };
        for (server, tenants) in tenants {
            let Some(mut outlook) = self.capacity.outlook(pool, class, server) else { continue };
            for tenant in tenants {
                outlook.release(&tenant.each, tenant.chips);
                room.free = room.free.saturating_add(&tenant.each);
            }
            room.largest_fit = most(&room.largest_fit, &outlook.largest());
        }
        Some(room)
    }

    /// Places `each` on `ranks` servers, in the room of spot runs, and adds those to `victims`.
    pub(super) fn reclaim(
        &self,
        (pool, class): (u16, u16),
        (each, ranks): (&Quantity, u32),
        claim: &Claim,
        victims: &mut Victims,
    ) -> Option<(Placement, Vec<Seat>)> {
        let tenants = (!claim.is_preemptible).then(|| self.spot_tenants((pool, class))).filter(|it| !it.is_empty())?;
        let now = claim.now.wall;
        let is_spot = |lease: &Lease| lease.left.is_none() && self.spot.runs.contains_key(&lease.record.attempt);
        let allows = self.servers_for((pool, class), each, ranks, claim, is_spot);
        let ports = self.open_ports(claim.span.owner, (pool, class), each, ranks as usize);
        let spec = &self.capacity.pool(pool).classes[usize::from(class)];
        let harm = |attempt: &Attempt| match victims.for_quota.contains(attempt) {
            true => Harm::default(),
            false => self.harm(now, attempt),
        };
        let vacancy = |server: u32| {
            let mut outlook = self.capacity.outlook(pool, class, server)?;
            let mut here: Vec<&Tenant> = tenants.get(&server).into_iter().flatten().collect();
            here.iter().for_each(|tenant| outlook.release(&tenant.each, tenant.chips));
            if !outlook.fits(each) || !allows(server) {
                return None;
            }
            let has_only_spot = outlook.unallocated() == spec.per_server;
            here.sort_by_cached_key(|tenant| Reverse(harm(&tenant.attempt)));
            here.retain(|tenant| clash(ports, tenant.ports) || !outlook.keep_beside(each, &tenant.each, tenant.chips));
            let harms = here.iter().map(|tenant| harm(&tenant.attempt));
            let (wait_ms, work) = harms.fold((0_u64, 0_u128), |sum, it| (sum.0.max(it.wait_ms), sum.1 + it.work));
            Some(Vacancy {
                harm: Harm { wait_ms, work },
                has_only_spot,
                seat: Seat { server, chips: outlook.chips_for(each)? },
                victims: here.iter().map(|tenant| tenant.attempt).collect(),
            })
        };
        let mut found: Vec<Vacancy> = match ranks {
            1 => tenants.keys().copied().filter_map(vacancy).collect(),
            _ => (0..spec.servers).filter_map(vacancy).collect(),
        };
        // Small tasks must not end up on every server. One without guaranteed runs is taken only to save much work, and
        // the last of them only if nothing else fits.
        let last = (spec.servers as usize / 10).max(WHOLE_SERVERS_MIN);
        let are_few = found.iter().filter(|vacancy| vacancy.has_only_spot).count() <= last;
        found.sort_by_key(|Vacancy { harm, has_only_spot, .. }| {
            let penalty = if *has_only_spot { WHOLE_SERVER_MS * cost(each).max(1) } else { 0 };
            (harm.wait_ms, harm.work > 0, *has_only_spot && are_few, harm.work + penalty)
        });
        let chosen = self.first_together((pool, class), ranks, found, |vacancy| vacancy.seat.server)?;
        let (Vacancy { seat: Seat { server, chips }, .. }, others) = chosen.split_first()?;
        victims.for_room.extend(chosen.iter().flat_map(|vacancy| &vacancy.victims));
        let slot = Slot { pool, class, server: *server, chips: *chips };
        let placement = Placement { slot, fragmentation: 0, cost: Cost { steps: i64::MAX, left: 0 } };
        Some((placement, others.iter().map(|vacancy| vacancy.seat).collect()))
    }

    /// Checks the origin's quota. If a guaranteed task lacks only what its origin's spot runs use, those give way.
    pub(super) fn claim_quota(&self, claim: &Claim, size: &Quantity, input_bytes: u64) -> Result<Victims, Refusal> {
        let from = claim.origin;
        let Err(refusal) = self.check_quota(from, size, input_bytes) else { return Ok(Victims::default()) };
        let own = self.spot.runs.keys().filter(|attempt| !claim.is_preemptible && attempt.fence.epoch.member == from);
        // A run that already yields its quota to another task counts as gone, and cannot yield it again.
        let is_gone = |attempt: &Attempt| self.spot.yielding.get(attempt).is_some_and(|why| *why != Yield::Room);
        let (mut gone, mut others): (Vec<Attempt>, Vec<Attempt>) = own.copied().partition(is_gone);
        others.sort_by_cached_key(|attempt| Reverse(self.harm(claim.now.wall, attempt)));
        let mut victims = Victims::default();
        while !self.has_quota_without(from, &gone, (size, input_bytes)) {
            let Some(next) = others.pop() else { return Err(refusal) };
            gone.push(next);
            victims.for_quota.insert(next);
        }
        Ok(victims)
    }

    /// The longest that `victims` take to stop, in ms.
    pub(super) fn reclaim_delay_ms(&self, now: Timestamp, victims: &Victims) -> u64 {
        let runs = || victims.all().filter_map(|attempt| self.spot.runs.get(attempt));
        let protected_ms = runs().map(|run| run.protected_ms(now)).max().unwrap_or(0);
        protected_ms + runs().map(|run| run.terms.notice_ms).max().unwrap_or(0)
    }
}
