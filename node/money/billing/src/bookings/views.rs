//! Bookings and offers as the API shows them.

use super::Bookings;
use super::buying::Bought;
use crate::inbox::now;
use consensus_core::negotiation::{Booking, price_of};
use consensus_core::time::Timestamp;
use node_api::bookings::{BookingOfferView, BookingState, BookingView};
use node_api::time::rfc3339;

fn state_of(booking: &Booking) -> BookingState {
    match now() {
        _ if booking.is_cancelled => BookingState::Cancelled,
        now if now < booking.from() => BookingState::Confirmed,
        now if now < booking.until() => BookingState::Active,
        _ => BookingState::Ended,
    }
}

impl Bookings {
    pub(super) fn terms(&self, booking: &Booking) -> BookingOfferView {
        let (mut view, size) = (BookingOfferView::default(), booking.size());
        view.region = self.accounts.members.region(booking.provider);
        (view.pool, view.class) = (booking.pool.clone(), booking.class.clone());
        (view.servers, view.chip_model) = (booking.servers.len() as u32, booking.chip_model.clone());
        (view.chip_milli, view.cpu_milli, view.memory_bytes) = (size.chip_milli, size.cpu_milli, size.memory_bytes);
        // A cancellation leaves the periods that had not begun, empty.
        let last = booking.periods.iter().rfind(|period| period.from < period.until).or(booking.periods.first());
        (view.from, view.until) = (rfc3339(booking.from()), rfc3339(last.map_or(booking.from(), |it| it.until)));
        view.price_hour_micro = last.map_or(0, |period| period.price_hour_micro);
        (view.total_micro, view.currency) = (booking.price_after(Timestamp::default()), booking.currency.clone());
        view
    }

    pub(super) fn sale_view(&self, booking: &Booking) -> BookingView {
        let mut view = BookingView::default();
        (view.id, view.buyer) = (booking.id.to_string(), self.accounts.members.region(booking.buyer));
        (view.state, view.terms) = (state_of(booking), self.terms(booking));
        view
    }

    pub(super) fn purchase_view(&self, row: &Bought) -> BookingView {
        let mut view = row.booking.as_ref().map(|booking| self.sale_view(booking)).unwrap_or_default();
        if row.booking.is_none() {
            let (order, terms) = (&row.order, &mut view.terms);
            terms.region = self.accounts.members.region(row.provider);
            (terms.pool, terms.class, terms.servers) = (order.pool.clone(), order.class.clone(), order.servers);
            (terms.from, terms.until) = (rfc3339(order.from), rfc3339(order.until));
            (terms.price_hour_micro, terms.currency) = (order.price_hour_micro_max, order.currency.clone());
            if row.pending.is_some() {
                terms.total_micro = price_of(order.price_hour_micro_max, order.until.0.saturating_sub(order.from.0));
            }
            (view.id, view.buyer) = (order.id.to_string(), self.accounts.members.region(self.accounts.me));
            view.state = match (&row.pending, row.is_cancelled) {
                (Some(_), _) => BookingState::Requested,
                (None, true) => BookingState::Cancelled,
                (None, false) => BookingState::Refused,
            };
        }
        (view.name, view.project) = (Some(row.name.clone()), Some(row.project.clone()));
        view.unconfirmed = row.pending.is_some();
        view.problem = match (&row.pending, &row.problem) {
            (Some(_), Some(why)) => {
                let request = if row.is_cancelled { "cancellation" } else { "order" };
                Some(format!("the {request} has not reached {}, and is repeated: {why}", view.terms.region))
            }
            (_, problem) => problem.clone().or_else(|| row.shortage()),
        };
        view.workers = row.delivery.as_ref().map(|delivery| delivery.workers.clone()).unwrap_or_default();
        view
    }
}
