//! The calendar: which waiting task starts next, and which servers are kept for whom. EASY backfill, on each server.
//!
//! Tasks wait at their origins, which list the first of them here. `Calendar` has a `Listed` for each, with the `Way`s
//! in which it can run. `review` visits them by `Tier` and `Turn`. A task that fits gets a `Call`, which keeps capacity
//! allocated until its origin asks for it or the call expires. The first tasks that do not fit get a `Reservation` of
//! the servers that will be free for them first, so that small tasks cannot starve a large one.
//!
//! `room` lets another task onto a reserved server only if it ends before the reservation starts, or uses what that
//! leaves over. Predictions decide the order; only `max_runtime` backs a reservation. Listings, calls and reservations
//! are not stored, because origins list their tasks again after a restart.
//!
//! `tenants` tracks when runs end, and `forecast` estimates starts. `selling` sells servers on `terms`, and `bookings`
//! keeps them for their buyers. `growth` counts the machines that elastic pools must start. `kept` keeps the servers of
//! interrupted gangs, and `ports` keeps apart the runs that could reach each other's ports.
//!
//! Source: Lifka, "The ANL/IBM SP Scheduling System", 1995.

mod bookings;
mod dependants;
mod forecast;
mod growth;
mod kept;
mod ports;
mod review;
mod room;
mod selling;
mod spreading;
mod tenants;
mod terms;

pub use growth::{Growth, MachineDemand};
pub(super) use ports::{PortOwner, clash};
pub(super) use room::Claim;
pub(super) use tenants::Span;

use super::Provider;
use super::fitting::FitRequest;
use crate::admission::Guest;
use crate::negotiation::amount::total_of;
use crate::negotiation::booking::Booking;
use crate::negotiation::capacity::{CapacityTable, Seat, Slot};
use crate::negotiation::message::Attempt;
use crate::negotiation::origin::queueing::is_full;
use crate::negotiation::queueing::{QueuePolicy, QueueTerms};
use crate::negotiation::share::cost;
use crate::negotiation::target::Target;
use consensus_base::time::{Monotonic, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::resource::Quantity;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use tenants::{Tenant, Turnover};

/// The positions of a pool and of a server class in it.
pub(super) type Place = (u16, u16);

/// Maximum number of listed tasks of one origin.
const LISTED_PER_ORIGIN_MAX: usize = 1_024;
/// The longest that one ask lists a task, in ms.
const LISTED_MS_MAX: u64 = 24 * 3_600_000;
/// A renewed listing causes a review if the last is older than this, in ms, because order also changes with time.
const REVIEW_EVERY_MS: u64 = 20_000;

/// One way in which a listed task can run here.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Way {
    place: Place,
    /// Its size on each of `ranks` servers.
    each: Quantity,
    ranks: u32,
}

impl Way {
    fn size(&self) -> Quantity {
        total_of(&self.each, self.ranks)
    }
}

/// A waiting task.
#[derive(Debug)]
struct Listed {
    claim: Claim,
    guest: Guest,
    ways: Vec<Way>,
    /// When it was first asked for, and when it is dropped.
    since: Monotonic,
    until: Monotonic,
    reserves: bool,
    /// The calls that its origin has not responded to.
    missed_calls: u8,
}

/// The room that is allocated for a called task until its origin asks for it.
#[derive(Debug)]
struct Call {
    origin: MemberId,
    slot: Slot,
    others: Vec<Seat>,
    quantity: Quantity,
    span: Span,
    until: Monotonic,
}

/// Servers that a listed task gets from `start` on.
#[derive(Debug)]
struct Reservation {
    holder: Claim,
    way: Way,
    start: Monotonic,
    /// The earliest `start` that it has had while it was firm, since something outside the calendar last delayed it.
    promised: Monotonic,
    /// What each server will have left besides the holder at `start`.
    spare: BTreeMap<u32, Quantity>,
    /// Servers already stand partly idle for it, so it keeps its place whatever the shares do.
    is_firm: bool,
}

/// The parts of the queue, in the order in which they are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    InterruptedGang,
    FirmReservation,
    Other,
}

/// A task's place in the queue; the lowest is first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    /// Whether it is preemptible, the recent use per weight of its origin and of its project, and its inverted priority.
    group: (bool, u128, u64, u8),
    /// Its predicted work; `None` once it may no longer be overtaken.
    work: Option<u128>,
    submitted: i64,
    task: TaskId,
}

/// The state of the calendar. It stores only kept servers: origins list their tasks again after a restart.
#[derive(Debug, Default)]
pub(in crate::negotiation) struct Calendar {
    pub policy: QueuePolicy,
    listed: BTreeMap<TaskId, Listed>,
    /// The latest reported load of each project that has listed tasks.
    loads: BTreeMap<(MemberId, u32), u64>,
    calls: BTreeMap<TaskId, Call>,
    /// The call of the task whose ask is being answered.
    answered_call: Option<Call>,
    reservations: Vec<Reservation>,
    /// The gangs whose servers are kept, and the provider's count of changes when they last got spares.
    gangs: BTreeMap<TaskId, kept::GangWait>,
    spares_changes: u64,
    /// The gangs that have changed since they were stored.
    unstored_gangs: std::collections::BTreeSet<TaskId>,
    /// When this node started.
    pub restored_at: Option<Monotonic>,
    /// In each class that has all the reservations that it may have, the first task that went without.
    unserved: BTreeMap<Place, (Claim, Way)>,
    /// The allocations in some classes, by server and then by latest end. They are valid until the provider changes.
    tenants: BTreeMap<Place, Vec<Tenant>>,
    tenants_changes: u64,
    /// The sold bookings that are not over, and when the node last set them. It stores them.
    bookings: BTreeMap<TaskId, Booking>,
    bookings_at: Timestamp,
    /// Since when the servers of bookings have been out of service, by booking and server.
    booked_outages: BTreeMap<(TaskId, u32), Monotonic>,
    /// The terms of the pools that have none of their own.
    default_terms: crate::negotiation::BookingTerms,
    growths: growth::Growths,
    turnover: BTreeMap<Place, Turnover>,
    /// That from before the start, until its class appears.
    stored_turnover: Vec<(Target, Turnover)>,
    /// The earliest time of the next review, and the provider's count of changes at the last. `None` forces one.
    next_review: Monotonic,
    reviewed_changes: Option<u64>,
}

impl Calendar {
    /// The allocations of calls.
    pub(super) fn allocations(&self) -> impl Iterator<Item = (Slot, Quantity)> {
        self.calls.values().map(|call| (call.slot, call.quantity))
    }
}

impl Provider {
    fn turn(&self, now: Monotonic, claim: &Claim, way: &Way) -> Turn {
        let load = self.calendar.loads.get(&(claim.origin, claim.project)).copied().unwrap_or(claim.load);
        let waited_ms = u64::try_from((now.0 as i64).saturating_sub(claim.submitted)).unwrap_or(0);
        let may_be_overtaken = claim.is_predicted && waited_ms < self.overtaking_ms(way.place);
        Turn {
            group: (claim.is_preemptible, self.partners.load(claim.origin), load, 100 - claim.priority.min(100)),
            work: may_be_overtaken.then(|| cost(&way.size()).saturating_mul(claim.span.likely_ms.into())),
            submitted: claim.submitted,
            task: claim.task,
        }
    }

    /// Records the load that an ask reports for its project.
    pub(super) fn note_load(&mut self, origin: MemberId, terms: &QueueTerms) {
        if let Some(load) = self.calendar.loads.get_mut(&(origin, terms.project)) {
            *load = terms.load;
        }
    }

    /// Lists a task, or renews its listing, for those of `targets` that lack nothing but free capacity.
    pub(super) fn list(
        &mut self,
        wanted: FitRequest<'_>,
        guest: Guest,
        targets: &[Target],
        terms: &QueueTerms,
        rng: &mut ChaCha8Rng,
    ) {
        let FitRequest { from, task, claim, .. } = wanted;
        let now = claim.now.mono;
        let is_open = |target: &&Target| self.fit(wanted, target, rng).err().is_none_or(|it| is_full(it.reason.code));
        let ways: Vec<Way> = targets.iter().filter(is_open).filter_map(|target| self.way(wanted, target)).collect();
        if ways.is_empty() {
            return self.unlist(from, task);
        }
        let until = now.plus_ms(terms.listed_ms.min(LISTED_MS_MAX));
        let reserves = terms.reserves;
        let calendar = &mut self.calendar;
        match calendar.listed.get_mut(&task).filter(|listed| listed.claim.origin == from) {
            Some(listed) => {
                let is_same = listed.ways == ways && listed.reserves == reserves;
                let since = listed.since;
                *listed = Listed { claim, guest, ways, since, until, reserves, missed_calls: 0 };
                if is_same && now.since_ms(calendar.next_review) < REVIEW_EVERY_MS {
                    return;
                }
            }
            None => {
                let is_own = |listed: &&Listed| listed.claim.origin == from;
                if calendar.listed.len() >= LISTED_PER_ORIGIN_MAX
                    && calendar.listed.values().filter(is_own).count() >= LISTED_PER_ORIGIN_MAX
                {
                    return;
                }
                let listed = Listed { claim, guest, ways, since: now, until, reserves, missed_calls: 0 };
                calendar.listed.insert(task, listed);
                calendar.loads.insert((from, claim.project), claim.load);
            }
        }
        calendar.reviewed_changes = None;
    }

    fn way(&self, wanted: FitRequest<'_>, target: &Target) -> Option<Way> {
        let (place, variant) = (self.capacity.find(target)?, wanted.need.variants.get(usize::from(target.variant))?);
        let chip = self.capacity.pool(place.0).classes[usize::from(place.1)].chip.as_ref();
        Some(Way { place, each: variant.at(chip, self.volumes_in(place.0))?, ranks: variant.ranks })
    }

    /// Removes a task that `origin` listed, with its reservation and its call.
    pub(in crate::negotiation) fn unlist(&mut self, origin: MemberId, task: TaskId) {
        if self.calendar.listed.get(&task).is_some_and(|listed| listed.claim.origin == origin) {
            self.calendar.listed.remove(&task);
            self.calendar.reservations.retain(|reservation| reservation.holder.task != task);
            self.calendar.reviewed_changes = None;
            self.end_call(task);
        }
    }

    /// Removes the tasks of banned guests, and releases the servers that are kept for them.
    pub(super) fn unlist_banned(&mut self) {
        let banned = self.calendar.listed.values().filter(|listed| self.bans.contains_key(&listed.guest));
        let banned: Vec<_> = banned.map(|listed| (listed.claim.origin, listed.claim.task)).collect();

        for (origin, task) in banned {
            self.unlist(origin, task);
            self.end_keeping(task);
        }
    }

    /// Removes a task that is listed for spot capacity and asks for guaranteed capacity, or the reverse.
    pub(super) fn unlist_other_kind(&mut self, origin: MemberId, task: TaskId, is_spot: bool) {
        if self.calendar.listed.get(&task).is_some_and(|listed| listed.claim.is_preemptible != is_spot) {
            self.unlist(origin, task);
        }
    }

    fn end_call(&mut self, task: TaskId) {
        if let Some(call) = self.calendar.calls.remove(&task) {
            self.capacity.give_back_all(call.slot, &call.others, &call.quantity);
            self.given_back(call.slot);
            self.changes += 1;
        }
    }

    /// Frees the room of a called task while its origin's ask is answered. Call [`Self::resume_call`] afterwards.
    pub(super) fn suspend_call(&mut self, origin: MemberId, task: TaskId) {
        if self.calendar.calls.get(&task).is_some_and(|call| call.origin == origin) {
            self.calendar.answered_call = self.calendar.calls.remove(&task);
        }
        if let Some(call) = &self.calendar.answered_call {
            self.capacity.give_back_all(call.slot, &call.others, &call.quantity);
        }
    }

    /// Keeps the room again if the ask allocated nothing, since the origin may go on to bargain.
    pub(super) fn resume_call(&mut self, attempt: Attempt) {
        let Some(call) = self.calendar.answered_call.take() else { return };
        let is_used = self.holds.contains_key(&attempt) || self.leases.contains_key(&attempt);
        if !is_used && self.capacity.take_all(call.slot, &call.others, &call.quantity) {
            self.calendar.calls.insert(attempt.task, call);
        } else {
            self.given_back(call.slot);
        }
    }

    /// Carries the listings and reservations over from the table `before` to the current one, and forgets the calls.
    pub(super) fn remap_calendar(&mut self, before: &CapacityTable) {
        let (calendar, capacity) = (&mut self.calendar, &self.capacity);
        let moved = |(pool, class): Place| {
            let pool = before.pool(pool);
            let class = pool.classes[usize::from(class)].name.as_str().into();
            capacity.find(&Target { variant: 0, pool: pool.name.as_str().into(), class })
        };
        let remap = |way: &mut Way| {
            let place = moved(way.place).filter(|(pool, class)| capacity.per_server(*pool, *class).fits(&way.each));
            place.map(|place| way.place = place).is_some()
        };
        calendar.listed.retain(|_, listed| {
            listed.ways.retain_mut(remap);
            !listed.ways.is_empty()
        });
        calendar.reservations.retain_mut(|reservation| remap(&mut reservation.way));
        calendar.calls.clear();
        calendar.unserved.clear();
        if !calendar.bookings.is_empty() {
            self.timers.arm(super::Due::Bookings, Monotonic::default());
        }
        calendar.tenants.clear();
        let turnover = std::mem::take(&mut calendar.turnover).into_iter();
        calendar.turnover = turnover.filter_map(|(place, turnover)| Some((moved(place)?, turnover))).collect();
        for (target, turnover) in std::mem::take(&mut calendar.stored_turnover) {
            match capacity.find(&target) {
                Some(place) => calendar.turnover.extend([(place, turnover)]),
                None => calendar.stored_turnover.push((target, turnover)),
            }
        }
    }
}
