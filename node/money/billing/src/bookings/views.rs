//! Bookings and offers as the API shows them.

use super::Bookings;
use super::buying::Bought;
use crate::inbox::now;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Booking, Cancellation, price_of};
use data_encoding::BASE64;
use node_api::booking_terms::{BookingParty, CancellationView};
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

fn cancellation_view(cancellation: Cancellation) -> CancellationView {
    let by = if cancellation.by_provider { BookingParty::Provider } else { BookingParty::Buyer };
    CancellationView { by, user: None, at: rfc3339(cancellation.at), fee_micro: cancellation.fee_micro }
}

impl Bookings {
    /// The federation and the provider's signed copy of a purchase.
    pub(super) fn signed_sale(&self, row: &Bought) -> Option<String> {
        let json = serde_json::to_vec(&(self.accounts.federation, row.copy.as_ref()?)).ok()?;
        Some(BASE64.encode(&json))
    }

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

        view.total_micro = view.total_micro.saturating_add(booking.cancellation.map_or(0, |it| it.fee_micro));
        view.cancellation = booking.terms.map(Into::into);
        view
    }

    pub(super) fn sale_view(&self, booking: &Booking) -> BookingView {
        let mut view = BookingView::default();
        (view.id, view.buyer) = (booking.id.to_string(), self.accounts.members.region(booking.buyer));
        view.guest = (booking.buyer != self.accounts.me).then(|| booking.guest().name(&view.buyer));
        (view.state, view.terms) = (state_of(booking), self.terms(booking));
        view.cancellation_fee_micro = (!booking.is_over(now())).then(|| booking.cancellation_fee(now()));
        view.cancelled = booking.cancellation.map(cancellation_view);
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

        if let Some(at) = row.cancelled_at {
            let fee_micro = row.booking.as_ref().map_or(0, |booking| booking.cancellation_fee(at));
            let requested = || cancellation_view(Cancellation { at, by_provider: false, fee_micro });
            let cancelled = view.cancelled.get_or_insert_with(requested);
            cancelled.user = row.cancelled_by.clone().filter(|_| cancelled.by == BookingParty::Buyer);
            view.cancellation_fee_micro = None;
        }

        view.workers = row.delivery.as_ref().map(|delivery| delivery.workers.clone()).unwrap_or_default();
        view
    }
}
