//! Sold servers: which of them a task may use, and what happens to runs when a booking begins or ends.

use super::{Claim, Place};
use crate::catalogue::Room;
use crate::negotiation::amount::{elapsed_in_words, most};
use crate::negotiation::booking::Booking;
use crate::negotiation::capacity::least;
use crate::negotiation::cause::Cause;
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::provider::lease::Lease;
use crate::negotiation::provider::{Due, HostInput, Provider};
use crate::negotiation::target::Target;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeSet;

/// The longest time for which bookings are not checked, in ms, in case the wall clock steps.
const CHECK_MS_MAX: u64 = 60_000;

impl Provider {
    pub(in crate::negotiation) fn set_bookings(&mut self, now: Timestamp, bookings: Vec<Booking>) {
        let before = std::mem::replace(&mut self.calendar.bookings_at, now);
        let has_begun = bookings.iter().any(|booking| before < booking.from() && booking.from() <= now);
        let bookings = bookings.into_iter().map(|booking| (booking.id, booking)).collect();
        if has_begun || self.calendar.bookings != bookings {
            self.calendar.bookings = bookings;
            self.note_bookings();
        }
    }

    /// Call it after each change to the bookings.
    pub(super) fn note_bookings(&mut self) {
        self.changes += 1;
        self.timers.arm(Due::Bookings, Monotonic::default());
    }

    /// The servers that `buyer` has booked for the present.
    pub(in crate::negotiation) fn booked_by(&self, buyer: cpi::ids::MemberId) -> Quantity {
        let now = self.calendar.bookings_at;
        let own = self.calendar.bookings.values().filter(|booking| booking.buyer == buyer);
        let active = own.filter(|booking| booking.from() <= now && !booking.is_over(now));
        active.fold(Quantity::default(), |sum, booking| sum.saturating_add(&booking.size()))
    }

    pub(super) fn place_of(&self, pool: &str, class: &str) -> Option<Place> {
        self.capacity.find(&Target { variant: 0, pool: pool.into(), class: class.into() })
    }

    /// The bookings in a server class.
    pub(super) fn bookings_in(&self, place: Place) -> impl Iterator<Item = &Booking> {
        let pool = self.capacity.pool(place.0);
        let class = &pool.classes[usize::from(place.1)].name;
        self.calendar.bookings.values().filter(move |it| it.pool == pool.name && it.class == *class)
    }

    /// The free capacity of a class without its booked servers, if it has any now.
    pub(in crate::negotiation) fn unbooked(&self, place: (u16, u16)) -> Option<Room> {
        let now = self.calendar.bookings_at;
        let current = self.bookings_in(place).filter(|booking| booking.from() <= now && now < booking.until());
        let booked: BTreeSet<u32> = current.flat_map(|booking| booking.servers.iter().copied()).collect();
        if booked.is_empty() {
            return None;
        }
        let mut room = Room { free: self.capacity.free(place.0, place.1), largest_fit: Quantity::default() };
        for server in 0..self.capacity.pool(place.0).classes[usize::from(place.1)].servers {
            let Some(outlook) = self.capacity.outlook(place.0, place.1, server) else { continue };
            if booked.contains(&server) {
                room.free = room.free.checked_sub(&least(&room.free, &outlook.unallocated())).unwrap_or_default();
            } else {
                room.largest_fit = most(&room.largest_fit, &outlook.largest());
            }
        }
        Some(room)
    }

    /// Whether bookings keep a task off a server. Other tasks must end before one begins.
    pub(super) fn is_booked_away(&self, place: Place, server: u32, claim: &Claim) -> bool {
        let mut here = self.bookings_in(place).filter(|booking| booking.servers.contains(&server));
        let now = claim.now.wall;
        match claim.span.booking {
            Some(id) => !here.any(|booking| booking.id == id && booking.from() <= now && !is_closing(booking, claim)),
            None => {
                let end = now.0.saturating_add(claim.end().since_ms(claim.now.mono));
                here.any(|booking| booking.from().0 < end && now < booking.until())
            }
        }
    }

    /// Why a task cannot run on its booking now whatever is free, if it cannot.
    pub(super) fn booking_obstacle(&self, claim: &Claim, ranks: u32) -> Option<String> {
        let Some(booking) = self.calendar.bookings.get(&claim.span.booking?) else {
            return Some("the task's booking is over; it continues on a new booking of the same name".to_owned());
        };
        if is_closing(booking, claim) {
            let needed = elapsed_in_words(claim.span.lead_ms.saturating_add(claim.span.stop_ms));
            return Some(format!(
                "the task's booking is over, or has less than the {needed} left that a run needs to start and stop; \
                the task continues if it is extended, or on a new booking of the same name"
            ));
        }
        let wait_ms = booking.from().0.saturating_sub(claim.now.wall.0);
        if booking.servers.len() < ranks as usize {
            return Some(format!("the task's booking has {} servers for {ranks} ranks", booking.servers.len()));
        }
        (wait_ms > 0).then(|| format!("the task's booking begins in {}", elapsed_in_words(wait_ms)))
    }

    /// Whether a task runs on a booking in another server class than this.
    pub(in crate::negotiation::provider) fn is_booked_elsewhere(&self, place: Place, claim: &Claim) -> bool {
        let booking = claim.span.booking.and_then(|id| self.calendar.bookings.get(&id));
        booking.is_some_and(|booking| self.place_of(&booking.pool, &booking.class) != Some(place))
    }

    /// Arms the check of the bookings for a new lease.
    pub(in crate::negotiation::provider) fn watch_bookings(&mut self, now: Now) {
        if !self.calendar.bookings.is_empty() {
            self.timers.arm_by(Due::Bookings, now.mono.plus_ms(1_000));
        }
    }

    /// The time until a task's booking begins.
    pub(super) fn booking_wait_ms(&self, claim: &Claim) -> Option<u64> {
        let booking = self.calendar.bookings.get(&claim.span.booking?)?;
        booking.from().0.checked_sub(claim.now.wall.0)
    }

    /// When a run must begin to stop, so that it is gone when its own booking ends or another begins on its servers.
    fn must_leave_at(&self, now: Timestamp, lease: &Lease) -> Option<(Timestamp, &'static str)> {
        let slot = lease.slot?;
        let (at, why) = match lease.span.booking {
            Some(id) => (self.calendar.bookings.get(&id).map_or(now, Booking::until), "its booking has ended"),
            None => {
                let is_used = |booking: &&Booking| {
                    let mut servers = super::room::servers_of(slot, &lease.record.seats.others);
                    now < booking.until() && servers.any(|server| booking.servers.contains(&server))
                };
                let first = self.bookings_in((slot.pool, slot.class)).filter(is_used).map(Booking::from).min()?;
                (first, "its server is booked from now on")
            }
        };
        Some((Timestamp(at.0.saturating_sub(lease.span.stop_ms)), why))
    }

    /// Stops the runs that must leave. They save a checkpoint, and use no attempt.
    pub(in crate::negotiation::provider) fn check_bookings(&mut self, now: Now, out: &mut Outbox) {
        let leaving = self.leases.iter().filter_map(|(run, lease)| Some((*run, self.must_leave_at(now.wall, lease)?)));
        let leaving: Vec<(Attempt, (Timestamp, &'static str))> = leaving.collect();
        let starts = self.calendar.bookings.values().flat_map(|booking| [booking.from(), booking.until()]);
        let next = leaving.iter().map(|(_, (at, _))| *at).chain(starts).filter(|at| *at > now.wall).min();
        for (run, (_, why)) in leaving.into_iter().filter(|(_, (at, _))| *at <= now.wall) {
            let Some(lease) = self.leases.get_mut(&run).filter(|lease| lease.record.outcome.is_none()) else {
                continue;
            };
            let mut code = ReasonCode::RegionDraining;
            if lease.span.booking.is_some() {
                // This code does not count against the provider's credit score.
                code = ReasonCode::BudgetExceeded;
                lease.facts_mut().cause = Cause::BookingEnd;
            }
            self.handle_host(now, HostInput::Displace(run, Reason::new(code, why)), out);
        }
        self.calendar.reviewed_changes = None;
        if let Some(next) = next {
            self.timers.arm(Due::Bookings, now.mono.plus_ms((next.0 - now.wall.0).min(CHECK_MS_MAX)));
        }
    }
}

/// Whether a run that is granted now would have to stop at once.
fn is_closing(booking: &Booking, claim: &Claim) -> bool {
    booking.until().0 <= claim.now.wall.0.saturating_add(claim.span.lead_ms).saturating_add(claim.span.stop_ms)
}
