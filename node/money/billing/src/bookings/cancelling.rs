//! Cancellations: the time from which one counts, and its fee.
//!
//! The buyer stores the time with its request, and countersigns nothing later. The provider goes back to that time, but
//! not beyond a receipt that the buyer has signed.

use super::Bookings;
use super::buying::Bought;
use super::delivery::NOTICE_MS;
use super::selling::{CHANGE, Request, Response};
use crate::inbox::now;
use crate::service::internal;
use consensus_base::time::Timestamp;
use consensus_billing::{BOOKING_SKEW_MS, SignedPurchase, signed_until};
use consensus_core::negotiation::{Booking, Cancellation, price_of};
use node_api::problem::ApiError;
use node_mesh::{CallError, Endpoint};

/// A request as for [`CHANGE`], with the time at which it was made.
pub(super) const DATED_CHANGE: Endpoint<(Request, SignedPurchase, Timestamp), Response> =
    Endpoint::new("bookings.dated_change").bytes_max(64 << 10, 1 << 20);

impl Bought {
    /// The time of a cancellation that the provider has yet to confirm, if it has signed to count from then.
    pub fn unconfirmed_cancellation(&self) -> Option<Timestamp> {
        let has_terms = self.booking.as_ref().is_some_and(|booking| booking.terms.is_some());
        self.cancelled_at.filter(|_| has_terms && self.pending.is_some())
    }

    /// The highest fee for this region's cancellation, if that counts from `at`.
    fn fee_max(&self, at: Timestamp) -> u64 {
        if self.cancelled_at.is_none() {
            return 0;
        }
        let known = self.booking.as_ref();
        if let Some(cancellation) = known.and_then(|booking| booking.cancellation) {
            return cancellation.fee_micro;
        }

        // The provider may have accepted an order whose response was lost.
        let unconfirmed_ms = self.order.until.0.saturating_sub(known.map_or(self.order.from, Booking::until).0);
        let unconfirmed = price_of(self.order.price_hour_micro_max, unconfirmed_ms);
        known.map_or(0, |booking| booking.cancellation_fee(at)).saturating_add(unconfirmed)
    }

    /// The provider's record, with no later end and no higher fee than its terms allow. Receipts for more are disputed.
    pub fn within_terms(&self, mut sold: Booking) -> Booking {
        let Some(mut cancellation) = sold.cancellation else { return sold };

        if let Some(made_at) = self.cancelled_at.filter(|_| sold.terms.is_some()) {
            cancellation.at = cancellation.at.min(Timestamp(made_at.0.saturating_add(BOOKING_SKEW_MS)));
            for period in &mut sold.periods {
                period.until = period.until.min(cancellation.at).max(period.from);
            }
        }

        cancellation.fee_micro = cancellation.fee_micro.min(self.fee_max(cancellation.at));
        sold.cancellation = Some(cancellation);
        sold
    }
}

impl Bookings {
    /// Sends a request to a booking's provider. A cancellation carries the time at which it was made.
    pub(super) async fn send(&self, row: &Bought, change: (Request, SignedPurchase)) -> Result<Response, CallError> {
        if let (Request::Cancel(_), Some(made_at)) = (&change.0, row.cancelled_at) {
            let dated = (change.0.clone(), change.1.clone(), made_at);
            return self.mesh.call(DATED_CHANGE, row.provider, &dated).await;
        }
        self.mesh.call(CHANGE, row.provider, &change).await
    }

    /// As the provider, the terms of its buyer's cancellation, which was made at `made_at` or else now.
    pub(super) async fn buyers_cancellation(
        &self,
        sale: &Booking,
        made_at: Option<Timestamp>,
    ) -> Result<Cancellation, ApiError> {
        let earliest = signed_until(&self.accounts.store, sale).map_err(internal)?;
        let at = made_at.unwrap_or_else(now).max(earliest).min(now());

        // A provider must not earn a fee for a booking that its own ban has made useless.
        let guest = sale.guest();
        let is_banned = self.negotiate(move |machine, _| machine.ban_refusal(guest).is_some()).await?;
        let whole_fee = if sale.is_cancelled || is_banned { 0 } else { sale.cancellation_fee(at) };

        // No fee is due for servers that the buyer lacks, or is about to.
        let servers = sale.servers.len().max(1);
        let lacking = if whole_fee == 0 || sale.from().0 > at.0.saturating_add(NOTICE_MS) {
            0
        } else if at < self.started_at {
            servers
        } else {
            let sale = sale.clone();
            self.negotiate(move |machine, now| machine.provider().unserved_servers(now, &sale)).await?
        };

        let fee_micro = u128::from(whole_fee) * servers.saturating_sub(lacking) as u128 / servers as u128;
        Ok(Cancellation { at, by_provider: false, fee_micro: fee_micro as u64 })
    }
}

#[cfg(test)]
golden::calls!(DATED_CHANGE);

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::negotiation::{BookingOrder, CancellationTerms};
    use cpi::ids::{MemberId, TaskId};
    use serde_json::json;

    const HOUR: u64 = 3_600_000;

    /// A booking of 100 hours at 10 an hour, with a fee of a tenth.
    fn bought() -> Bought {
        let place = ("main".to_owned(), "node".to_owned(), 1);
        let order =
            BookingOrder::new(TaskId([1; 16]), place, (Timestamp(0), Timestamp(100 * HOUR)), (10, "CNY".into()));
        let booking = json!({
            "id": order.id, "buyer": MemberId(1), "provider": MemberId(2), "pool": "main", "class": "node",
            "chip_model": null, "server": cpi::resource::Quantity::default(), "servers": [0], "currency": "CNY",
            "periods": [{ "from": 0, "until": 100 * HOUR, "price_hour_micro": 10 }], "is_cancelled": false,
            "terms": CancellationTerms { notice_ms: 0, late_fee_percent: 0, fee_percent: 10 },
        });

        let mut row = Bought::new(("vision", "ada"), "train", MemberId(2), order);
        row.booking = Some(serde_json::from_value(booking).unwrap());
        row
    }

    fn claim(row: &Bought, hour: u64, fee_micro: u64) -> Booking {
        let mut sold = row.booking.clone().unwrap();
        sold.end_early(Cancellation { at: Timestamp(hour * HOUR), by_provider: false, fee_micro });
        row.within_terms(sold)
    }

    #[test]
    fn a_buyer_accepts_no_later_end_and_no_higher_fee_than_the_terms_give() {
        let row = Bought { cancelled_at: Some(Timestamp(20 * HOUR)), ..bought() };
        let fee = |booking: Booking| booking.cancellation.unwrap().fee_micro;

        assert_eq!([fee(claim(&row, 20, 80)), fee(claim(&row, 20, 30)), fee(claim(&row, 20, 500))], [80, 30, 80]);
        assert_eq!(claim(&row, 60, 0).until(), Timestamp(20 * HOUR + BOOKING_SKEW_MS));
        assert_eq!(fee(claim(&bought(), 20, 80)), 0, "it has not cancelled");
    }
}
