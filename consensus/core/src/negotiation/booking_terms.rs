//! The terms on which a pool's servers are booked by other regions, and what a cancellation costs.

use super::booking::Booking;
use super::negotiator::Negotiator;
use consensus_base::time::Timestamp;
use serde::{Deserialize, Serialize};

/// What a buyer pays for the time that it cancels. The provider signs this with the booking.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancellationTerms {
    /// Booked time within this many ms after a cancellation is cancelled late.
    pub notice_ms: u64,
    /// The part of that time's price that is charged.
    pub late_fee_percent: u32,
    /// The part of the price of all later time that is charged.
    pub fee_percent: u32,
}

impl CancellationTerms {
    /// The strictest terms that a provider can set.
    pub const MAX: Self = Self { notice_ms: 366 * 86_400_000, late_fee_percent: 100, fee_percent: 100 };

    /// Whether no term is stricter than in `limit`.
    pub fn is_within(&self, limit: &Self) -> bool {
        self.notice_ms <= limit.notice_ms
            && self.late_fee_percent <= limit.late_fee_percent
            && self.fee_percent <= limit.fee_percent
    }
}

/// The terms of a pool. They do not bind its own region's projects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BookingTerms {
    /// The part of each server class that other regions together can have booked.
    pub share_percent: u32,
    /// Whether they can book servers that cost nothing.
    pub allow_unpriced: bool,
    /// What a cancellation costs.
    pub cancellation: CancellationTerms,
}

impl Default for BookingTerms {
    /// The terms of releases that had none.
    fn default() -> Self {
        Self { share_percent: 100, allow_unpriced: true, cancellation: CancellationTerms::default() }
    }
}

impl BookingTerms {
    /// How many of a class's `servers` can be booked.
    pub fn servers_max(&self, servers: u32) -> u32 {
        (u64::from(servers) * u64::from(self.share_percent.min(100)) / 100) as u32
    }

    /// Whether another region could keep servers of such a class from other work, and pay nothing.
    pub fn allow_free_blocking(&self, servers: u32, is_priced: bool) -> bool {
        let is_free = if is_priced { self.cancellation.fee_percent == 0 } else { self.allow_unpriced };
        is_free && self.servers_max(servers) > 0
    }
}

/// How a booking was ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancellation {
    /// The time from which it counts.
    pub at: Timestamp,
    /// Whether the provider ended it, and not the buyer.
    pub by_provider: bool,
    /// What the buyer pays for the cancelled time, in millionths.
    pub fee_micro: u64,
}

impl Booking {
    /// What its buyer pays, besides the time until then, for cancelling it at `at`. In millionths.
    pub fn cancellation_fee(&self, at: Timestamp) -> u64 {
        let Some(terms) = self.terms else { return 0 };
        let with_notice = self.price_after(Timestamp(at.0.saturating_add(terms.notice_ms)));
        let late = self.price_after(at).saturating_sub(with_notice);

        let part = |micro: u64, percent: u32| u128::from(micro) * u128::from(percent.min(100));
        ((part(late, terms.late_fee_percent) + part(with_notice, terms.fee_percent)) / 100) as u64
    }

    /// Applies a cancellation, unless the booking was over by then. A buyer's replaces a later one of the provider, which
    /// did not know of it.
    pub fn end_early(&mut self, cancellation: Cancellation) {
        let precedes =
            |known: Cancellation| known.by_provider && !cancellation.by_provider && cancellation.at < known.at;
        if self.is_over(cancellation.at) && !self.cancellation.is_some_and(precedes) {
            return;
        }

        self.is_cancelled = true;
        self.cancellation = Some(cancellation);
        for period in &mut self.periods {
            period.until = period.until.min(cancellation.at).max(period.from);
        }
    }
}

impl Negotiator {
    /// Sets the terms of the pools that have none of their own. Call it before any booking is offered.
    pub fn set_default_booking_terms(&mut self, terms: BookingTerms) {
        self.provider.set_default_booking_terms(terms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::negotiation::BookedPeriod;
    use cpi::ids::{MemberId, TaskId};

    const DAY: u64 = 86_400_000;

    /// From day 10 until day 24, at 100 a day.
    fn booking() -> Booking {
        let period = BookedPeriod {
            from: Timestamp(10 * DAY),
            until: Timestamp(24 * DAY),
            price_hour_micro: 100,
            is_average: false,
        };
        Booking {
            id: TaskId([1; 16]),
            buyer: MemberId(1),
            provider: MemberId(2),
            pool: "main".to_owned(),
            class: "node".to_owned(),
            chip_model: None,
            server: Default::default(),
            servers: [0].into(),
            currency: "CNY".to_owned(),
            periods: vec![period],
            is_cancelled: false,
            terms: Some(CancellationTerms { notice_ms: 2 * DAY, late_fee_percent: 100, fee_percent: 10 }),
            cancellation: None,
            pseudonym: None,
        }
    }

    #[test]
    fn the_fee_is_higher_for_the_time_within_the_notice() {
        for (day, hours) in [(0, 336 * 10), (9, 24 * 100 + 312 * 10), (20, 48 * 100 + 48 * 10), (23, 24 * 100), (24, 0)]
        {
            assert_eq!(booking().cancellation_fee(Timestamp(day * DAY)), hours, "day {day}");
        }
        assert_eq!(Booking { terms: None, ..booking() }.cancellation_fee(Timestamp(0)), 0);
    }

    #[test]
    fn only_an_earlier_cancellation_of_the_buyer_replaces_one_of_the_provider() {
        let on = |day: u64, by_provider| Cancellation { at: Timestamp(day * DAY), by_provider, fee_micro: 0 };
        let mut booking = booking();

        for (cancellation, until) in [(on(20, true), 20), (on(21, false), 20), (on(15, false), 15), (on(12, false), 15)]
        {
            booking.end_early(cancellation);
            assert_eq!(booking.until(), Timestamp(until * DAY));
        }
        assert_eq!(booking.cancellation, Some(on(15, false)));
    }
}
