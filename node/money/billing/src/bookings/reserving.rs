//! Reserves the price of a booking: for its project at the buyer, and for the buyer's account at the provider.

use super::buying::Bought;
use super::{Bookings, Rows};
use crate::inbox::now;
use consensus_base::time::Timestamp;
use consensus_billing::commitment::Commitment;
use consensus_core::negotiation::{Booking, BookingOrder};
use cpi::ids::MemberId;
use cpi::reason::Reason;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::spending::SpendKind;
use node_tasks::spending::{Payer, Reservation, Spend};

impl Bought {
    /// Its servers and the time for which it has, or may yet get, them.
    fn claimed(&self) -> (MemberId, BookingOrder) {
        let mut order = self.order.clone();
        if let (Some(booking), None) = (&self.booking, &self.pending) {
            order.until = booking.until();
        }
        (self.provider, order)
    }
}

impl Bookings {
    /// Reserves the order of `row` from `from` on, for `user`. Keep the result until the row is stored.
    pub(super) async fn reserve_order(
        &self,
        rows: &Rows<Bought>,
        row: &Bought,
        user: &str,
        from: Timestamp,
    ) -> Result<Reservation, ApiError> {
        let mut added = row.order.clone();
        added.from = from.max(now());
        self.check_quota(rows, row, added.clone()).await?;

        let mut spend = Spend::of(&Owner { user, project: &row.project }, SpendKind::Booking, &row.name);
        spend.commit(Commitment::hourly(&added.currency, added.price_hour_micro_max, added.from, added.until));
        Ok(self.negotiation.reserve(&spend).await?)
    }

    async fn check_quota(&self, rows: &Rows<Bought>, row: &Bought, added: BookingOrder) -> Result<(), ApiError> {
        let is_other = |other: &&Bought| {
            other.project == row.project && other.order.id != row.order.id && other.is_open() && !other.is_cancelled
        };
        let others: Vec<_> = rows.values().filter(is_other).map(Bought::claimed).collect();
        let project = row.project.clone();
        let provider = row.provider;

        let refusal = self.negotiate(move |machine, now| {
            machine.booking_quota_refusal(now.wall, &project, (provider, &added), &others)
        });
        let Some(reason) = refusal.await? else { return Ok(()) };

        // Unlike a task, it does not wait for room.
        let hint = "Book fewer servers or another time, or raise the quota; see `causeway quota show`.";
        Err(ApiError::new(Code::Refused, reason.detail).hint(hint))
    }

    /// Reserves what `sold` adds to the booking `before` on its buyer's account. Keep the result until it is stored.
    pub(super) async fn reserve_sale(&self, before: Option<&Booking>, sold: &Booking) -> Result<Reservation, Reason> {
        let mut spend = Spend::new(Payer::Partner(sold.buyer), SpendKind::Booking, &sold.id.to_string());
        let known = before.map_or(0, |booking| booking.periods.len());
        Commitment::of_booking(sold).skip(known).for_each(|period| spend.commit(period));
        self.negotiation.reserve(&spend).await
    }
}
