//! The provider's side. A sale is on disk before its buyer learns of it.

use super::cancelling::DATED_CHANGE;
use super::delivery::Delivery;
use super::{Bookings, Rows};
use crate::inbox::now;
use crate::rows::{detached, unstored};
use consensus_base::time::Timestamp;
use consensus_billing::{SignedBooking, SignedPurchase};
use consensus_core::admission::Guest;
use consensus_core::negotiation::{Booking, BookingOrder, BookingQuery, Cancellation};
use cpi::ids::{MemberId, TaskId};
use node_api::problem::ApiError;
use node_mesh::Endpoint;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;

pub(super) const SOLD: Table<TaskId, Sold> = Table::versioned::<1>(tables::SOLD_BOOKINGS);
pub(super) const OFFERS: Endpoint<BookingQuery, Vec<Booking>> =
    Endpoint::new("bookings.offers").bytes_max(32 << 10, 1 << 20);
pub(super) const CHANGE: Endpoint<(Request, SignedPurchase), Response> =
    Endpoint::new("bookings.change").bytes_max(64 << 10, 1 << 20);
/// Maximum number of offers in one response.
const OFFERS_MAX: usize = 100;
/// The longest time, in ms, for which one check of a booking's servers stands.
const CHECK_COVERS_MS: u64 = 20_000;

/// What a provider has stored under a booking's id.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Sold {
    /// `None` if it was cancelled before its order arrived, which must then be refused.
    pub booking: Option<Booking>,
    /// Whether billing has closed all its periods.
    pub is_billed: bool,
    /// The buyer's record at its latest order.
    #[serde(default)]
    pub purchase: Option<SignedPurchase>,
    /// Whether another region has bought or cancelled it, and the operators have yet to be alerted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_alert_due: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Creates or extends a booking.
    Order(BookingOrder),
    Cancel(TaskId),
    Read(TaskId),
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Response {
    /// The booking as it is stored now.
    pub booking: Option<Booking>,
    /// Why an order was refused.
    pub refusal: Option<String>,
    /// The booking again, for the buyer to keep.
    pub copy: Option<SignedBooking>,
    /// The state of its servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
}

/// The row for a later state of a booking.
pub(super) fn replacing(rows: &Rows<Sold>, booking: Booking) -> Sold {
    let purchase = rows.get(&booking.id).and_then(|row| row.purchase.clone());
    let is_alert_due = rows.get(&booking.id).is_some_and(|row| row.is_alert_due);
    Sold { booking: Some(booking), is_billed: false, purchase, is_alert_due }
}

/// The bookings that are not over.
pub(super) fn current(rows: &Rows<Sold>) -> Vec<Booking> {
    rows.values().filter_map(|row| row.booking.as_ref()).filter(|booking| !booking.is_over(now())).cloned().collect()
}

impl Bookings {
    pub(super) fn serve(&self) {
        self.mesh.serve(OFFERS, self.clone(), |this, buyer, query: BookingQuery| async move {
            let guest = Guest { origin: buyer, pseudonym: query.pseudonym };
            let offers = this.negotiate(move |machine, now| match machine.ban_refusal(guest) {
                Some(ban) => Err(ban.detail),
                None => Ok(machine.booking_offers(now, buyer, &query).into_iter().take(OFFERS_MAX).collect()),
            });
            offers.await.unwrap_or_else(|error| Err(error.detail))
        });
        self.mesh.serve(CHANGE, self.clone(), |this, buyer, (request, purchase): (Request, SignedPurchase)| {
            this.handle_change((buyer, purchase), request, None)
        });
        self.mesh.serve(DATED_CHANGE, self.clone(), |this, buyer, change: (Request, SignedPurchase, Timestamp)| {
            let (request, purchase, made_at) = change;
            this.handle_change((buyer, purchase), request, Some(made_at))
        });
    }

    async fn handle_change(
        self,
        buyer: (MemberId, SignedPurchase),
        request: Request,
        made_at: Option<Timestamp>,
    ) -> Result<Response, String> {
        let respond = async move {
            let mut response = self.respond(Some(buyer), request, made_at).await?;
            response.delivery = self.deliveries(Vec::from_iter(response.booking.clone())).await?.pop();
            Ok(response)
        };
        detached(respond).await.map_err(|error| error.detail)
    }

    /// Handles the request of a buyer or, without one, of this region's operator.
    pub(super) async fn respond(
        &self,
        buyer: Option<(MemberId, SignedPurchase)>,
        request: Request,
        made_at: Option<Timestamp>,
    ) -> Result<Response, ApiError> {
        let (buyer, mut purchase) = buyer.unzip();
        let mut rows = self.sold.lock().await;
        let id = match &request {
            Request::Order(order) => order.id,
            Request::Cancel(id) | Request::Read(id) => *id,
        };
        let before = rows.get(&id).cloned();
        let mut booking = before.as_ref().and_then(|row| row.booking.clone());
        if booking.as_ref().zip(buyer).is_some_and(|(booking, buyer)| booking.buyer != buyer) {
            return Err(ApiError::not_found("booking of this buyer"));
        }
        self.check_caught_up(buyer, &request)?;
        let mut refusal = None;
        let mut _reservation = None;
        match request {
            // A restored provider lacks the buyer's record.
            Request::Read(_) if booking.is_some() && before.as_ref().is_some_and(|row| row.purchase.is_none()) => {}
            Request::Read(_) => return Ok(self.response(booking, refusal)),
            Request::Cancel(_) => {
                if let Some(sale) = &mut booking {
                    let cancellation = match buyer {
                        Some(_) => self.buyers_cancellation(sale, made_at).await?,
                        None => Cancellation { at: now(), by_provider: true, fee_micro: 0 },
                    };
                    sale.end_early(cancellation);
                }
            }
            Request::Order(_) if before.is_some() && booking.as_ref().is_none_or(|it| it.is_over(now())) => {
                return Ok(self.response(booking, Some("the booking is over".to_owned())));
            }
            Request::Order(order) => {
                let buyer = buyer.unwrap_or(self.accounts.me);
                match self.negotiate(move |machine, now| machine.sell_booking(now, buyer, &order)).await? {
                    Ok(sold) => match self.reserve_sale(booking.as_ref(), &sold).await {
                        Ok(reserved) => {
                            _reservation = Some(reserved);
                            booking = Some(sold);
                        }
                        Err(reason) => {
                            refusal = Some(reason.detail);
                            self.publish_sales(&rows).await?;
                        }
                    },
                    Err(reason) if reason.detail.is_empty() => refusal = Some(reason.code.sentence().to_owned()),
                    Err(reason) => refusal = Some(reason.detail),
                }
            }
        }
        // A refused order is stored too, because a copy of it that is still in flight must not succeed.
        let brings_record = |row: &Sold| booking.is_some() && row.purchase.is_none() && purchase.is_some();
        if before.as_ref().is_none_or(|row| row.booking != booking || brings_record(row)) {
            let is_cancelled = |booking: &Option<Booking>| booking.as_ref().map(|booking| booking.is_cancelled);
            let is_news = before.as_ref().and_then(|row| is_cancelled(&row.booking)) != is_cancelled(&booking);
            let is_by_partner = buyer.is_some_and(|buyer| buyer != self.accounts.me);
            let is_alert_due = (is_news && is_by_partner) || before.as_ref().is_some_and(|row| row.is_alert_due);

            purchase = purchase.or(before.and_then(|row| row.purchase)).filter(|_| booking.is_some());
            let row = Sold { is_billed: booking.is_none(), booking: booking.clone(), purchase, is_alert_due };
            let stored = SOLD.store(self.records(), &id, &row).await;
            if stored.is_ok() {
                rows.insert(id, row);
            }
            self.publish_sales(&rows).await?;
            stored.map_err(unstored)?;
        }
        Ok(self.response(booking, refusal))
    }

    pub(super) fn response(&self, booking: Option<Booking>, refusal: Option<String>) -> Response {
        let copy = booking.as_ref().map(|booking| SignedBooking::new(&self.identity, booking));
        Response { booking, refusal, copy, delivery: None }
    }

    async fn publish_sales(&self, rows: &Rows<Sold>) -> Result<(), ApiError> {
        let bookings = current(rows);
        self.negotiate(move |machine, now| machine.set_sold(now.wall, bookings)).await
    }

    /// Meters sales up to `at`, without their servers that are out of service. Returns whether that is on disk.
    async fn meter(&self, at: Timestamp, sales: Vec<Booking>) -> Result<bool, ApiError> {
        let last = self.metered_at.swap(at.0, Ordering::Relaxed);
        let check = self.negotiate(move |machine, now| {
            let with_free_time = |sale: Booking| {
                let elapsed_ms = at.0.saturating_sub(last.max(sale.from().0)).min(CHECK_COVERS_MS);
                let unserved = machine.provider().unserved_servers(now, &sale) as u64;
                let free_ms = elapsed_ms * unserved / sale.servers.len().max(1) as u64;
                (sale, free_ms)
            };
            sales.into_iter().map(with_free_time).collect::<Vec<_>>()
        });
        let sales = check.await?;

        let metered = self.bill(move |billing| {
            for (sale, free_ms) in &sales {
                billing.meter_booking(at, sale)?;
                billing.waive_booked_time(at, sale, *free_ms);
            }
            Ok(())
        });
        Ok(metered.await)
    }

    /// Moves bookings to servers that suit them better, and meters the bookings that have begun.
    pub(super) async fn update_sales(&self) -> Result<(), ApiError> {
        let mut rows = self.sold.lock().await;
        if rows.values().all(|row| row.is_billed) {
            return Ok(());
        }

        // Read the time first. A booking that is billed in this round must be over in the list that is published, because no
        // later round may publish another.
        let at = now();
        self.publish_sales(&rows).await?;
        for booking in self.negotiate(|machine, now| machine.repair_bookings(now)).await? {
            tracing::info!(booking = %booking.id, servers = ?booking.servers, "moved a booking");
            let (id, row) = (booking.id, replacing(&rows, booking));
            SOLD.store(self.records(), &id, &row).await.map_err(unstored)?;
            rows.insert(id, row);
        }
        let open = rows.values().filter(|row| !row.is_billed).filter_map(|row| row.booking.as_ref());
        let due: Vec<Booking> = open.filter(|booking| booking.is_cancelled || booking.from() <= at).cloned().collect();
        let over: Vec<TaskId> = due.iter().filter(|booking| booking.is_over(at)).map(|booking| booking.id).collect();
        if due.is_empty() || !self.meter(at, due).await? {
            return Ok(());
        }
        for id in over {
            let Some(row) = rows.get_mut(&id) else { continue };
            row.is_billed = true;
            SOLD.store(self.records(), &id, row).await.map_err(unstored)?;
        }
        Ok(())
    }
}

#[cfg(test)]
golden::calls!(OFFERS, CHANGE);
