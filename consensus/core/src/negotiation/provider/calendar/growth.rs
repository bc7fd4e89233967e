//! Server classes that can grow: how many machines the listed tasks need, and which servers must stay.
//!
//! The servers that such a class lacks are closed, so tasks wait for them in the calendar as they do for busy ones. The
//! listed tasks are packed first-fit, in their order, onto the open servers, the booting ones and new ones. Nothing is
//! bound to a machine before it has joined, so a task still starts wherever there is room first.

use super::room::servers_of;
use super::{Claim, Listed, Place, Way};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::provider::Provider;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use cpi::resource::Quantity;
use std::collections::{BTreeMap, BTreeSet};

/// A task that reserves in another region counts here only after this many lead times, so that one task does not start
/// machines in every region.
const LEAD_TIMES_ELSEWHERE: u64 = 3;
/// An origin lists at least this many of a project's waiting tasks. With so many, more may wait unlisted.
const FULL_LIST: usize = 16;

/// The servers that a class can gain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Growth {
    /// How many more machines may be requested now.
    pub headroom: u32,
    /// The machines that were requested, each with its server number once it has one.
    pub booting: Vec<Option<u32>>,
    /// The usual time from a request until the machine takes work.
    pub lead_ms: u64,
    /// When the next machines are expected; `None` if they are overdue.
    pub ready_in_ms: Option<u64>,
}

impl Growth {
    fn listed_lead_s(&self) -> Option<u64> {
        let is_growing = self.ready_in_ms.is_some() && (self.headroom > 0 || !self.booting.is_empty());
        is_growing.then(|| self.lead_ms.div_ceil(1000))
    }
}

/// What tasks need of a class that can grow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineDemand {
    /// How many machines to request, within the headroom.
    pub new_machines: u32,
    /// The listed tasks that count on this class.
    pub waiting_tasks: u32,
    /// The servers that accept work.
    pub open: BTreeSet<u32>,
    /// The servers with a lease, a hold, a reservation or a booking, and those that a listed task is about to take.
    pub used: BTreeSet<u32>,
}

/// The growth of each class, and the listed tasks for which it does not suffice.
#[derive(Debug, Default)]
pub(super) struct Growths {
    classes: BTreeMap<(String, String), Growth>,
    left_out: BTreeSet<TaskId>,
}

/// The free capacity of a class while tasks are packed onto it.
struct Bins {
    key: (String, String),
    /// The open servers with their numbers, then the booting and the new ones.
    free: Vec<(Option<u32>, Quantity)>,
    headroom: u32,
    lead_ms: u64,
    listed: BTreeMap<(MemberId, u32), usize>,
    demand: MachineDemand,
}

impl Negotiator {
    /// Replaces the growth of all classes, by pool and class, and returns the demand for each. Call it periodically.
    pub fn plan_growth(
        &mut self,
        now: Now,
        classes: BTreeMap<(String, String), Growth>,
    ) -> BTreeMap<(String, String), MachineDemand> {
        self.provider.plan_growth(now, classes)
    }
}

impl Provider {
    fn growth_of(&self, place: Place) -> Option<&Growth> {
        let classes = Some(&self.calendar.growths.classes).filter(|classes| !classes.is_empty())?;
        let pool = self.capacity.pool(place.0);
        classes.get(&(pool.name.clone(), pool.classes[usize::from(place.1)].name.clone()))
    }

    /// The lead time that the catalogue states for a pool.
    pub(in crate::negotiation::provider) fn lead_time_s(&self, pool: &str) -> Option<u64> {
        let classes = self.calendar.growths.classes.range((pool.to_owned(), String::new())..);
        classes.take_while(|(key, _)| key.0 == pool).find_map(|(_, growth)| growth.listed_lead_s())
    }

    fn booting(&self, place: Place, growth: &Growth) -> usize {
        let is_open = |server: u32| self.capacity.outlook(place.0, place.1, server).is_some();
        growth.booting.iter().filter(|server| !server.is_some_and(is_open)).count()
    }

    /// How many servers a class can gain.
    pub(super) fn coming_servers(&self, place: Place) -> u32 {
        self.growth_of(place).map_or(0, |growth| growth.headroom.saturating_add(self.booting(place, growth) as u32))
    }

    /// When new machines would let a task start, if they would.
    pub(super) fn growth_wait_ms(&self, claim: &Claim, way: &Way) -> Option<u64> {
        let (ready_in_ms, coming) = (self.growth_of(way.place)?.ready_in_ms?, self.coming_servers(way.place));
        let all = coming.saturating_add(self.capacity.open_servers(way.place.0, way.place.1));
        let is_served = may_start_machines(claim) && !self.calendar.growths.left_out.contains(&claim.task);
        (is_served && coming > 0 && all >= way.ranks).then_some(ready_in_ms)
    }

    fn plan_growth(
        &mut self,
        now: Now,
        classes: BTreeMap<(String, String), Growth>,
    ) -> BTreeMap<(String, String), MachineDemand> {
        let (mut all, mut demands) = (BTreeMap::new(), BTreeMap::new());
        for (key, growth) in &classes {
            let mut demand = MachineDemand::default();
            // A lease ends only once its files are on the node.
            let leases = self.leases.values().map(|lease| &lease.record).filter(|it| it.phase != LeasePhase::Ended);
            let here = leases.filter(|it| it.target.pool == key.0.as_str() && it.target.class == key.1.as_str());
            demand.used.extend(here.flat_map(|lease| lease.servers()));
            match self.place_of(&key.0, &key.1) {
                Some(place) => all.extend([(place, self.bins(now, (key.clone(), place), growth, demand))]),
                None => demands.extend([(key.clone(), demand)]),
            }
        }
        let running = self.leases.values().filter(|lease| lease.record.phase != LeasePhase::Ended);
        let mut placed: BTreeSet<TaskId> = running.map(|lease| lease.record.attempt.task).collect();
        placed.extend(self.holds.keys().map(|attempt| attempt.task).chain(self.calendar.calls.keys().copied()));
        let mut left_out = BTreeSet::new();
        for (_, task) in self.queue(now.mono) {
            let listed = self.calendar.listed.get(&task).filter(|_| !placed.contains(&task));
            if listed.is_some_and(|listed| may_start_machines(&listed.claim) && !self.pack(now, listed, &mut all)) {
                left_out.insert(task);
            }
        }
        for Bins { key, headroom, listed, mut demand, .. } in all.into_values() {
            // The length of such a queue is unknown, so the class doubles.
            if demand.new_machines > 0 && listed.values().any(|count| *count >= FULL_LIST) {
                let doubled = (demand.open.len() as u32).saturating_sub(classes[&key].booting.len() as u32);
                demand.new_machines = doubled.clamp(demand.new_machines, demand.new_machines.saturating_add(headroom));
            }
            demands.insert(key, demand);
        }
        let before = self.calendar.growths.classes.values().map(Growth::listed_lead_s);
        self.changes += u64::from(!before.eq(classes.values().map(Growth::listed_lead_s)));
        self.calendar.growths = Growths { classes, left_out };
        demands
    }

    fn bins(&self, now: Now, (key, place): ((String, String), Place), growth: &Growth, demand: MachineDemand) -> Bins {
        let (calendar, mut demand) = (&self.calendar, demand);
        let holds = self.holds.values().map(|hold| (hold.slot, &hold.others));
        for (slot, others) in holds.chain(calendar.calls.values().map(|call| (call.slot, &call.others))) {
            if (slot.pool, slot.class) == place {
                demand.used.extend(servers_of(slot, others));
            }
        }
        let reservations = calendar.reservations.iter().filter(|it| it.way.place == place);
        demand.used.extend(reservations.flat_map(|it| it.spare.keys().copied()));
        let bookings = self.bookings_in(place).filter(|booking| now.wall < booking.until());
        demand.used.extend(bookings.flat_map(|booking| booking.servers.iter().copied()));
        let servers = 0..self.capacity.pool(place.0).classes[usize::from(place.1)].servers;
        let room = |server: u32| Some((Some(server), self.capacity.outlook(place.0, place.1, server)?.unallocated()));
        let mut free: Vec<(Option<u32>, Quantity)> = servers.filter_map(room).collect();
        demand.open.extend(free.iter().filter_map(|(server, _)| *server));
        // Busy servers first, so that idle ones can be released.
        free.sort_by_key(|(server, _)| !server.is_some_and(|server| demand.used.contains(&server)));
        let whole = self.capacity.pool(place.0).classes[usize::from(place.1)].per_server;
        free.extend(std::iter::repeat_n((None, whole), self.booting(place, growth)));
        Bins { key, free, headroom: growth.headroom, lead_ms: growth.lead_ms, listed: BTreeMap::new(), demand }
    }

    /// Places a task in the first class that has or expects room, or else in the first that can grow enough. Returns
    /// false if there is none. A gang gets all its machines or none.
    fn pack(&self, now: Now, listed: &Listed, all: &mut BTreeMap<Place, Bins>) -> bool {
        let claim = Claim { now, ..listed.claim };
        let mut choices: Vec<(Way, Vec<usize>, u32)> = Vec::new();
        for way in &listed.ways {
            let Some(bins) = all.get(&way.place).filter(|_| self.is_open(&claim, way)) else { continue };
            let is_allowed = self.servers_for(way.place, &way.each, way.ranks, &claim, |_| false);
            // New machines join the first network domain.
            let domain = self.domains(way.place, way.ranks).and_then(|domains| domains.first());
            let has_room = |server: u32| {
                is_allowed(server)
                    && domain.is_none_or(|domain| domain.contains(&server))
                    && self.capacity.outlook(way.place.0, way.place.1, server).is_some_and(|it| it.fits(&way.each))
            };
            let fits = |at: &usize| bins.free[*at].1.fits(&way.each) && bins.free[*at].0.is_none_or(has_room);
            let taken: Vec<usize> = (0..bins.free.len()).filter(fits).take(way.ranks as usize).collect();
            let missing = way.ranks - taken.len() as u32;
            if missing <= bins.headroom {
                choices.push((*way, taken, missing));
            }
        }
        let Some((way, taken, missing)) = choices.into_iter().min_by_key(|(_, _, missing)| *missing > 0) else {
            return false;
        };
        let Some(bins) = all.get_mut(&way.place) else { return false };
        if !listed.reserves && now.mono.since_ms(listed.since) < bins.lead_ms.saturating_mul(LEAD_TIMES_ELSEWHERE) {
            return true;
        }
        let less = |free: &Quantity| free.checked_sub(&way.each).unwrap_or_default();
        for at in taken {
            let (server, free) = &mut bins.free[at];
            *free = less(free);
            bins.demand.used.extend(*server);
        }
        let whole = self.capacity.pool(way.place.0).classes[usize::from(way.place.1)].per_server;
        bins.free.extend(std::iter::repeat_n((None, less(&whole)), missing as usize));
        bins.headroom -= missing;
        bins.demand.new_machines += missing;
        bins.demand.waiting_tasks += 1;
        *bins.listed.entry((claim.origin, claim.project)).or_default() += 1;
        true
    }
}

/// Spot tasks buy only idle capacity, and the others here can use only servers that exist.
fn may_start_machines(claim: &Claim) -> bool {
    !claim.is_preemptible && claim.host.is_none() && claim.span.booking.is_none()
}
