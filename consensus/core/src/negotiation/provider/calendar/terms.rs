//! Applies a pool's booking terms: what other regions may book, and which booked servers are in service.

use super::Place;
use crate::negotiation::booking::Booking;
use crate::negotiation::booking_terms::{BookingTerms, CancellationTerms};
use crate::negotiation::provider::Provider;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, ServerClass};
use std::collections::BTreeSet;

impl Provider {
    pub(in crate::negotiation) fn set_default_booking_terms(&mut self, terms: BookingTerms) {
        self.calendar.default_terms = terms;
    }

    /// The terms on which other regions book a pool.
    pub fn booking_terms(&self, pool: &str) -> BookingTerms {
        self.details.get(pool).and_then(|details| details.booking_terms).unwrap_or(self.calendar.default_terms)
    }

    /// Whether other regions could book a pool at all, if its terms allowed it.
    pub fn is_bookable(&self, pool: &PoolSpec) -> bool {
        let is_own_only = self.config.provider.own_only_pools.contains_key(&pool.name)
            || self.restrictions.own_only_pools.contains_key(&pool.name);
        pool.firmness == Firmness::Held && self.ready_in_ms(&pool.name).is_none() && !is_own_only
    }

    /// Whether another region could book servers of a pool, and pay nothing.
    pub fn can_be_blocked_for_free(&self, pool: &PoolSpec) -> bool {
        let terms = self.booking_terms(&pool.name);
        let is_free = |class: &ServerClass| {
            terms.allow_free_blocking(class.servers, pool.price.hour_micro(&class.per_server) > 0)
        };
        self.is_bookable(pool) && pool.classes.iter().any(is_free)
    }

    /// What a cancellation would cost `buyer`.
    pub(super) fn cancellation_terms(&self, place: Place, buyer: MemberId) -> CancellationTerms {
        if buyer == self.me {
            return CancellationTerms::default();
        }
        self.booking_terms(&self.capacity.pool(place.0).name).cancellation
    }

    /// Checks that other regions' bookings, with `servers` more for `buyer`, stay within the pool's share.
    pub(super) fn check_share(
        &self,
        buyer: MemberId,
        place: Place,
        servers: u32,
        (from, until): (Timestamp, Timestamp),
    ) -> Result<(), Reason> {
        if buyer == self.me {
            return Ok(());
        }

        let pool = self.capacity.pool(place.0);
        let total = pool.classes[usize::from(place.1)].servers;
        let most = self.booking_terms(&pool.name).servers_max(total) as usize;
        let others = self.bookings_in(place).filter(|it| it.buyer != self.me && it.from() < until && from < it.until());
        let booked: BTreeSet<u32> = others.flat_map(|booking| booking.servers.iter().copied()).collect();

        // Without a limit, the refusal is about the servers that are free.
        if most == total as usize || booked.len() + servers as usize <= most {
            return Ok(());
        }
        let detail = format!(
            "other regions can book {most} of the {total} such servers of pool {}, and have booked {} for that time",
            pool.name,
            booked.len()
        );
        Err(Reason::new(ReasonCode::PolicyRefused, detail))
    }

    /// The number of a booking's servers that are not charged now. One that takes no new work is still in service while
    /// a task of the booking runs on it.
    pub fn unserved_servers(&self, now: Now, booking: &Booking) -> usize {
        let Some(place) = self.place_of(&booking.pool, &booking.class) else { return booking.servers.len() };

        let mut working = BTreeSet::new();
        for (run, lease) in &self.leases {
            let is_working = lease.span.booking == Some(booking.id)
                && lease.running
                && !lease.frozen
                && lease.expiry() > now.mono
                && !self.hosts.is_unreachable(run);
            if let Some(slot) = lease.slot.filter(|_| is_working) {
                working.extend(super::room::servers_of(slot, &lease.record.seats.others));
            }
        }

        let is_open = !self.is_closed(place);
        let is_served = |server: u32| working.contains(&server) || (is_open && self.is_in_service(place, server));
        booking.servers.iter().filter(|server| !is_served(**server)).count()
    }
}
