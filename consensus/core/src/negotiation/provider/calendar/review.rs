//! One pass over the listed tasks: calls those that can start, and reserves servers for the first that cannot.

use super::room::Claim;
use super::{Call, Listed, Reservation, Tier, Turn, Way};
use crate::negotiation::amount::most;
use crate::negotiation::capacity::{Seat, Slot};
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::provider::reclaim::Victims;
use crate::negotiation::provider::{Due, Provider};
use crate::negotiation::queueing::Called;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::TaskId;
use cpi::resource::Quantity;
use std::collections::{BTreeMap, BTreeSet};

/// How long room is kept for one call, in ms, and how many calls an origin may miss.
const CALL_MS: u64 = 2_000;
const CALLS_MAX: u8 = 3;
/// The shortest pause between reviews, in ms. It grows by 1 ms for so many leases and listed tasks, to bound their cost.
const PAUSE_MS: u64 = 5;
const ITEMS_PER_MS: usize = 50;

impl Provider {
    /// Reviews the calendar if anything has changed, now or after a short pause. Call it after each input.
    pub(in crate::negotiation) fn review_changes(&mut self, now: Now, out: &mut Outbox) {
        if self.calendar.listed.is_empty() || self.calendar.reviewed_changes == Some(self.changes) {
            return;
        }
        if now.mono < self.calendar.next_review {
            self.timers.arm_by(Due::Review, self.calendar.next_review);
        } else {
            self.review(now, out);
        }
    }

    pub(in crate::negotiation::provider) fn review(&mut self, now: Now, out: &mut Outbox) {
        self.expire(now.mono);
        let held: BTreeSet<TaskId> = self.holds.keys().map(|attempt| attempt.task).collect();
        self.calendar.tenants.clear();
        self.calendar.unserved.clear();
        // Calls only reduce it.
        let mut reclaimable = BTreeMap::new();
        for (_, task) in self.queue(now.mono) {
            let Some(listed) = self.calendar.listed.get(&task) else { continue };
            let (claim, reserves) = (Claim { now, ..listed.claim }, listed.reserves);
            let ways: Vec<Way> = listed.ways.iter().copied().filter(|way| self.is_open(&claim, way)).collect();
            let reservations = &mut self.calendar.reservations;
            let firm = reservations.iter().position(|it| it.holder.task == task).map(|at| reservations.remove(at));
            if held.contains(&task) || self.calendar.calls.contains_key(&task) {
                continue;
            }
            let room = |way: &Way| Some((*way, self.find_room(way.place, &way.each, way.ranks, &claim)?));
            let mut victims = Victims::default();
            let reclaim = |way: &Way| {
                let most = *reclaimable.entry(way.place).or_insert_with(|| self.reclaimable(way.place.0, way.place.1));
                most.filter(|most| most.may_fit(&way.each, &way.size()))?;
                Some((*way, self.reclaim(way.place, (&way.each, way.ranks), &claim, &mut victims)?))
            };
            let found = ways.iter().find_map(room).or_else(|| ways.iter().find_map(reclaim));
            if let Some((way, (chance, others))) = found {
                self.make_yield(&victims);
                self.call(&claim, &way, chance.slot, others, out);
            } else if reserves && !claim.is_preemptible {
                self.reserve(&claim, &ways, firm);
            }
        }
        let calendar = &mut self.calendar;
        let items = self.leases.len() + calendar.listed.len();
        calendar.next_review = now.mono.plus_ms(PAUSE_MS + (items / ITEMS_PER_MS) as u64);
        calendar.reviewed_changes = Some(self.changes);
        let expiries = calendar.listed.values().map(|it| it.until).chain(calendar.calls.values().map(|it| it.until));
        match expiries.min() {
            Some(at) => self.timers.arm(Due::Review, at),
            None => self.timers.disarm(Due::Review),
        }
    }

    /// Drops the calls and listings that have expired, and the reservations that must be earned again.
    fn expire(&mut self, now: Monotonic) {
        let missed = self.calendar.calls.iter().filter(|(_, call)| call.until <= now).map(|(task, _)| *task);
        for task in missed.collect::<Vec<_>>() {
            self.end_call(task);
            self.calendar.listed.entry(task).and_modify(|listed| listed.missed_calls += 1);
        }
        let gone = self.calendar.listed.values().filter(|it| it.until <= now || it.missed_calls >= CALLS_MAX);
        for claim in gone.map(|listed| listed.claim).collect::<Vec<_>>() {
            self.unlist(claim.origin, claim.task);
        }
        let calendar = &mut self.calendar;
        let listed = &calendar.listed;
        calendar.reservations.retain(|it| {
            let is_outranked = || listed.values().any(|other| other.claim.outranks(&it.holder));
            it.is_firm && listed.contains_key(&it.holder.task) && !is_outranked()
        });
        let projects: BTreeSet<_> = listed.values().map(|it| (it.claim.origin, it.claim.project)).collect();
        calendar.loads.retain(|project, _| projects.contains(project));
    }

    /// The listed tasks in the order in which they are served.
    pub(super) fn queue(&self, now: Monotonic) -> Vec<((Tier, Turn), TaskId)> {
        let keyed = |it: &Listed| Some((self.place_in_queue(now, &it.claim, it.ways.first()?), it.claim.task));
        let mut queue: Vec<_> = self.calendar.listed.values().filter_map(keyed).collect();
        queue.sort_unstable();
        queue
    }

    pub(super) fn place_in_queue(&self, now: Monotonic, claim: &Claim, way: &Way) -> (Tier, Turn) {
        let is_firm = self.calendar.reservations.iter().any(|it| it.is_firm && it.holder.task == claim.task);
        let tier = match self.kept_for(claim.task) {
            Some(_) => Tier::InterruptedGang,
            None if is_firm => Tier::FirmReservation,
            None => Tier::Other,
        };
        (tier, self.turn(now, claim, way))
    }

    /// Whether only capacity keeps a task from starting this way. One that a quota stops must keep no server idle.
    pub(super) fn is_open(&self, claim: &Claim, way: &Way) -> bool {
        let has_quota = claim.span.booking.is_some() || self.claim_quota(claim, &way.size(), 0).is_ok();
        has_quota && !self.is_closed(way.place)
    }

    pub(super) fn is_closed(&self, place: super::Place) -> bool {
        let pool = self.capacity.pool(place.0);
        self.draining
            || self.disk_full
            || pool.cordoned
            || self.down_reason(&pool.name).is_some()
            || self.restrictions.closed_pools.contains(&pool.name)
            || self.restrictions.closes_class(&pool.name, &pool.classes[usize::from(place.1)].name)
    }

    /// Allocates room for a task, and notifies its origin.
    fn call(&mut self, claim: &Claim, way: &Way, slot: Slot, others: Vec<Seat>, out: &mut Outbox) {
        let (quantity, mut status) = (way.size(), self.capacity.update(slot.pool, slot.class));
        if !self.capacity.take_all(slot, &others, &quantity) {
            return;
        }
        status.largest_fit = most(&status.largest_fit, &way.each);
        out.notify(claim.origin, Notice::Called(Called { task: claim.task, status }));
        self.note_taken(claim, slot, &others, &way.each);
        let until = claim.now.mono.plus_ms(CALL_MS);
        let call = Call { origin: claim.origin, slot, others, quantity, span: claim.span, until };
        self.calendar.calls.insert(claim.task, call);
        self.changes += 1;
    }

    /// Reserves the servers that will be free first, unless the class has enough reservations or no capacity to keep.
    fn reserve(&mut self, claim: &Claim, ways: &[Way], firm: Option<Reservation>) {
        let now = claim.now.mono;
        let is_interrupted = self.kept_for(claim.task).is_some();
        let was_firm = firm.is_some() || is_interrupted;
        let mut best: Option<(Monotonic, Way, Vec<u32>)> = None;
        for way in ways {
            let here = self.calendar.reservations.iter().filter(|it| it.way.place == way.place);
            let (count, reserved): (_, BTreeSet<u32>) =
                (here.clone().count(), here.flat_map(|it| it.spare.keys().copied()).collect());
            // Further reservations leave half of the class to the other tasks.
            let half = self.capacity.open_servers(way.place.0, way.place.1) as usize / 2;
            let is_allowed = count < self.calendar.policy.reservations_max
                && (count == 0 || reserved.len() + way.ranks as usize <= half);
            if !was_firm && !is_allowed {
                if claim.host.is_none() && claim.span.booking.is_none() {
                    self.calendar.unserved.entry(way.place).or_insert((*claim, *way));
                }
                continue;
            }
            let has_room = is_useful(&self.capacity.free(way.place.0, way.place.1), &way.each);
            if !was_firm && !has_room && !self.has_spot(way.place, |_| true) {
                continue;
            }
            self.load_tenants(now, way.place);
            let kept = self.kept_from(claim, way.place);
            let allowed = |server| {
                (is_interrupted || !reserved.contains(&server))
                    && !kept.contains_key(&server)
                    && !self.is_lent(way.place, server)
                    && !self.is_shut(way.place, server, claim)
            };
            let earliest = |way: &Way| self.earliest(now, claim, way, &self.calendar.tenants[&way.place], allowed);
            // A gang reserves what it needs besides the machines that can be started, or small tasks would starve it.
            let besides_coming = || {
                let ranks = way.ranks.saturating_sub(self.coming_servers(way.place));
                (1..way.ranks).contains(&ranks).then(|| earliest(&Way { ranks, ..*way })).flatten()
            };
            let found = earliest(way).or_else(besides_coming);
            if let Some((start, servers)) = found.filter(|(start, _)| best.as_ref().is_none_or(|it| *start < it.0)) {
                best = Some((start, *way, servers));
            }
        }
        let Some((start, way, servers)) = best else { return };
        let is_draining = servers.iter().any(|server| {
            let outlook = self.capacity.outlook(way.place.0, way.place.1, *server);
            outlook.is_some_and(|outlook| is_useful(&outlook.largest(), &way.each))
        });
        let is_draining = is_draining || self.has_spot(way.place, |server| servers.contains(&server));
        let is_firm = was_firm || (is_draining && self.turn(now, claim, &way).work.is_none());
        let tenants = &self.calendar.tenants[&way.place];
        let spare = servers.into_iter().map(|server| (server, self.spare_at(start, &way, tenants, server))).collect();
        let is_binding = |before: &Reservation| {
            let is_intact = |server: &u32| {
                self.capacity.outlook(way.place.0, way.place.1, *server).is_some()
                    && !self.is_shut(way.place, *server, claim)
            };
            before.way == way
                && before.spare.keys().all(is_intact)
                && !tenants.iter().any(|tenant| tenant.is_slipping && before.spare.contains_key(&tenant.server))
                && self.hosts.withheld.is_empty()
                && self.others.is_empty()
                && self.calendar.gangs.is_empty()
        };
        let promised = firm.filter(is_binding).map_or(start, |before| before.promised.max(now).min(start));
        self.calendar.reservations.push(Reservation { holder: *claim, way, start, promised, spare, is_firm });
    }

    pub(super) fn load_tenants(&mut self, now: Monotonic, place: super::Place) {
        if std::mem::replace(&mut self.calendar.tenants_changes, self.changes) != self.changes {
            self.calendar.tenants.clear();
        }
        if !self.calendar.tenants.contains_key(&place) {
            let tenants = self.tenants(now, place);
            self.calendar.tenants.insert(place, tenants);
        }
    }
}

/// Whether `free` has some of what a task of the size `each` mainly needs.
pub(super) fn is_useful(free: &Quantity, each: &Quantity) -> bool {
    if each.chip_milli > 0 { free.chip_milli > 0 } else { free.cpu_milli > 0 }
}
