//! The buyer's side. A request is on disk before it is sent, and is repeated until the provider has responded.

use super::delivery::Delivery;
use super::deposit::Deposit;
use super::selling::{Request, Response};
use super::{Bookings, Rows};
use crate::inbox::now;
use crate::rows::{quoted, unstored};
use consensus_base::time::Timestamp;
use consensus_billing::{SignedBooking, SignedPurchase};
use consensus_core::admission::Pseudonym;
use consensus_core::negotiation::{BookedPeriod, Booking, BookingOrder};
use cpi::ids::{MemberId, TaskId};
use futures::StreamExt as _;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_mesh::CallError;
use node_storage::{Table, tables};
use node_tasks::places::Policy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const BOUGHT: Table<TaskId, Bought> = Table::versioned::<1>(tables::BOUGHT_BOOKINGS);
/// Interval at which a booking is read from its provider, which may have cancelled it, in ms.
const READ_EVERY_MS: u64 = 20_000;
/// Maximum number of a project's bookings that are not over.
const OPEN_MAX: usize = 100;
/// The number of providers that are called at once.
pub(super) const CALLS_MAX: usize = 32;

/// A booking at its buyer.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Bought {
    pub project: String,
    pub name: String,
    /// Who ordered it.
    #[serde(default)]
    pub user: String,
    pub provider: MemberId,
    /// The latest order.
    pub order: BookingOrder,
    /// The request that the provider has not responded to.
    pub pending: Option<Request>,
    /// The provider's latest response; `None` unless it has sold the booking.
    pub booking: Option<Booking>,
    /// The same as the provider signed it.
    pub copy: Option<SignedBooking>,
    pub is_cancelled: bool,
    pub problem: Option<String>,
    /// Whether billing has closed all its periods.
    pub is_billed: bool,
    #[serde(skip)]
    pub read_at: Timestamp,
    /// What the provider last reported about its servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<Delivery>,
    /// Whether it was ended by someone else, and its project has yet to be alerted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_alert_due: bool,
    /// When this region cancelled it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_at: Option<Timestamp>,
    /// The user who did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_by: Option<String>,
}

impl Bought {
    pub fn new((project, user): (&str, &str), name: &str, provider: MemberId, order: BookingOrder) -> Self {
        Self {
            project: project.to_owned(),
            name: name.to_owned(),
            user: user.to_owned(),
            provider,
            pending: Some(Request::Order(order.clone())),
            order,
            booking: None,
            copy: None,
            is_cancelled: false,
            problem: None,
            is_billed: false,
            read_at: Timestamp::default(),
            delivery: None,
            is_alert_due: false,
            cancelled_at: None,
            cancelled_by: None,
        }
    }

    /// Whether it has, or may yet get, servers.
    pub fn is_open(&self) -> bool {
        self.pending.is_some() || self.booking.as_ref().is_some_and(|booking| !booking.is_over(now()))
    }

    /// The sale, unless it is over or lasts beyond `until`.
    pub fn extendable_to(&self, until: Timestamp) -> Result<Booking, ApiError> {
        let sold = self.booking.clone().filter(|sold| !sold.is_over(now()) && !self.is_cancelled);
        let sold = sold.ok_or_else(|| conflict("the booking is over or not confirmed; create a new one"))?;
        if until < sold.until() {
            return Err(conflict("the booking already lasts longer; only a cancellation ends it early"));
        }
        Ok(sold)
    }

    /// Whether `sold` stays within what this region has ordered.
    fn covers(&self, sold: &Booking) -> bool {
        let (order, known) = (&self.order, self.booking.as_ref().map_or(&[][..], |known| &known.periods[..]));
        let is_agreed = |(at, period): (usize, &BookedPeriod)| match known.get(at) {
            Some(known) => {
                (known.from, known.price_hour_micro) == (period.from, period.price_hour_micro)
                    && period.until <= known.until
            }
            None => {
                period.price_hour_micro <= order.price_hour_micro_max
                    && (period.price_hour_micro == 0 || sold.currency == order.currency)
                    && period.from >= known.last().map_or(order.from, |last| last.until.min(period.from).max(last.from))
                    && period.until <= order.until
            }
        };
        (sold.id, sold.provider, sold.servers.len()) == (order.id, self.provider, order.servers as usize)
            && (known.len()..=known.len() + 1).contains(&sold.periods.len())
            && sold.periods.iter().enumerate().all(is_agreed)
            && self.accepts_terms_of(sold)
    }

    /// Whether `sold` has the terms that it was confirmed with or, before that, terms which the order allows.
    fn accepts_terms_of(&self, sold: &Booking) -> bool {
        // A booking that was sold before bookings had terms has none.
        sold.terms.is_none_or(|terms| match &self.booking {
            Some(known) => known.terms == Some(terms),
            None => self.order.terms_max.is_some_and(|limit| terms.is_within(&limit)),
        })
    }

    /// Applies the provider's response to `request`.
    pub fn apply(&mut self, request: &Request, response: Result<Response, CallError>) {
        let is_pending = self.pending.as_ref() == Some(request);
        let Response { booking, refusal, copy, delivery } = match response {
            Ok(response) => response,
            Err(error) if is_pending => return self.problem = Some(error.to_string()),
            Err(_) => return,
        };
        self.read_at = now();
        if is_pending {
            (self.pending, self.problem) = (None, refusal);
        }
        match booking {
            Some(sold) if self.covers(&sold) => {
                let was_open = self.booking.as_ref().is_some_and(|known| !known.is_cancelled);
                if sold.is_cancelled && was_open && !self.is_cancelled {
                    self.problem = Some("its provider cancelled it".to_owned());
                    self.is_alert_due = true;
                }

                self.booking = Some(self.within_terms(sold));
                self.copy = copy;
                self.delivery = delivery;
            }
            // A response that a later one has overtaken is ignored.
            Some(_) if !is_pending => {}
            Some(_) => self.problem = Some("the provider's record differs from the order".to_owned()),
            None if self.booking.is_some() => self.problem = Some("the provider has lost the booking".to_owned()),
            None => self.is_billed = self.pending.is_none(),
        }
    }
}

/// The latest confirmed booking of each project and name.
pub(super) fn by_name(rows: &Rows<Bought>) -> BTreeMap<(String, String), Booking> {
    rows.values().filter_map(|row| Some(((row.project.clone(), row.name.clone()), row.booking.clone()?))).collect()
}

/// A project's booking with this id, or its latest with this name.
pub(super) fn find<'a>(rows: &'a Rows<Bought>, project: &str, name: &str) -> Option<&'a Bought> {
    let id = name.parse::<TaskId>().ok();
    rows.values().rfind(|row| row.project == project && (row.name == name || Some(row.order.id) == id))
}

/// The highest hourly price of added time: the one that was named, or else the present one.
pub(super) fn extension_price(sold: &Booking, named: Option<u64>) -> u64 {
    named.or(sold.periods.last().map(|it| it.price_hour_micro)).unwrap_or(0)
}

fn conflict(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}

impl Bookings {
    pub(super) async fn store_purchase(&self, rows: &mut Rows<Bought>, row: Bought) -> Result<(), ApiError> {
        let id = row.order.id;
        if rows.get(&id).is_none_or(|known| Bought { read_at: row.read_at, ..known.clone() } != row) {
            BOUGHT.store(self.records(), &id, &row).await.map_err(unstored)?;
        }
        rows.insert(id, row);
        Ok(())
    }

    pub(super) async fn publish_purchases(&self, rows: &Rows<Bought>) -> Result<(), ApiError> {
        let bookings = by_name(rows);
        self.negotiate(move |machine, now| machine.set_bought(now.wall, bookings)).await
    }

    pub(super) fn policy(&self, project: &str) -> Result<Policy, ApiError> {
        Ok(Policy::of(self.records(), &self.accounts.members, project)?)
    }

    /// The name by which providers know a user. Each call keeps it resolvable for another retention period.
    pub(super) fn pseudonym_of(&self, owner: Owner<'_>) -> Result<Option<Pseudonym>, ApiError> {
        Ok(self.negotiation.pseudonyms().of_user(owner).map_err(unstored)?.pseudonym)
    }

    /// Sends a booking's pending request, or reads it, and stores the response.
    pub(super) async fn exchange(&self, id: TaskId) -> Result<Bought, ApiError> {
        let row = self.bought.lock().await.get(&id).cloned();
        let mut row = row.ok_or_else(|| ApiError::not_found("booking"))?;

        // A booking may last longer than the time for which an idle user is remembered.
        self.pseudonym_of(Owner { user: &row.user, project: &row.project })?;

        let request = row.pending.clone().unwrap_or(Request::Read(id));
        let record =
            Bought { pending: None, copy: None, delivery: None, problem: None, is_billed: false, ..row.clone() };
        let change = (request.clone(), SignedPurchase::new(&self.identity, &Deposit::encrypt(&self.identity, &record)));
        let response = self.send(&row, change).await;
        let mut rows = self.bought.lock().await;
        row = rows.get(&id).cloned().unwrap_or(row);
        row.apply(&request, response);
        self.store_purchase(&mut rows, row.clone()).await?;
        self.publish_purchases(&rows).await?;
        Ok(row)
    }

    /// Orders a booking. If an open one has the same name and terms, returns that.
    pub(super) async fn create(&self, row: Bought, has_start: bool) -> Result<Bought, ApiError> {
        self.policy(&row.project)?.check_provider(row.provider)?;

        let mut rows = self.bought.lock().await;
        if let Some(known) = find(&rows, &row.project, &row.name).filter(|known| known.is_open()) {
            let terms = |it: &Bought| {
                let BookingOrder { pool, class, servers, from, until, .. } = it.order.clone();
                (it.provider, pool, class, servers, has_start.then_some(from), until.0.saturating_sub(from.0))
            };
            let taken = || conflict(format!("project {} already has a booking {}", row.project, row.name));
            return if terms(known) == terms(&row) { Ok(known.clone()) } else { Err(taken()) };
        }
        if rows.values().filter(|other| other.project == row.project && other.is_open()).count() >= OPEN_MAX {
            return Err(conflict(format!("project {} has reached its limit of {OPEN_MAX} bookings", row.project)));
        }
        let id = row.order.id;
        let mut reservation = self.reserve_order(&rows, &row, &row.user, row.order.from).await?;
        self.store_purchase(&mut rows, row).await?;
        reservation.hold = None;
        drop(rows);
        let row = self.exchange(id).await?;
        match (&row.booking, &row.pending, &row.problem) {
            (None, None, Some(why)) => Err(self.refused(&row, why)),
            _ => {
                reservation.confirm();
                Ok(row)
            }
        }
    }

    fn refused(&self, row: &Bought, why: &str) -> ApiError {
        let error = conflict(format!("{} refused: {why}", self.accounts.members.region(row.provider)));
        error.hint("`causeway booking offers` shows what is for sale.")
    }

    /// Keeps a booking until `until`, at no more than a price or else its present one.
    pub(super) async fn extend(
        &self,
        (project, name): (&str, &str),
        user: &str,
        until: Timestamp,
        price: Option<u64>,
    ) -> Result<Bought, ApiError> {
        let mut rows = self.bought.lock().await;
        let mut row = find(&rows, project, name).cloned().ok_or_else(|| absent(project, name))?;
        let sold = row.extendable_to(until)?;
        if until == sold.until() || (row.pending.is_some() && until == row.order.until) {
            return Ok(row);
        }
        if row.pending.is_some() {
            return Err(conflict("the provider has not responded to the last extension yet"));
        }
        self.policy(project)?.check_provider(row.provider)?;

        row.order.until = until;
        row.order.pseudonym = self.pseudonym_of(Owner { user, project })?;
        row.order.price_hour_micro_max = extension_price(&sold, price);
        (row.pending, row.problem) = (Some(Request::Order(row.order.clone())), None);
        let mut reservation = self.reserve_order(&rows, &row, user, sold.until()).await?;
        self.store_purchase(&mut rows, row).await?;
        reservation.hold = None;
        drop(rows);
        let row = self.exchange(sold.id).await?;
        match (&row.pending, &row.problem) {
            (None, Some(why)) => Err(self.refused(&row, why)),
            _ => {
                reservation.confirm();
                Ok(row)
            }
        }
    }

    /// Ends a booking. That counts from now, however late the provider gets the request.
    pub(super) async fn cancel(&self, project: &str, name: &str, user: Option<&str>) -> Result<Bought, ApiError> {
        let mut rows = self.bought.lock().await;
        let mut row = find(&rows, project, name).cloned().ok_or_else(|| absent(project, name))?;
        if !row.is_open() {
            return Ok(row);
        }
        let id = row.order.id;
        if !row.is_cancelled {
            row.cancelled_at = Some(now());
            row.cancelled_by = user.map(str::to_owned);
            row.is_alert_due = user.is_some_and(|user| user != row.user);
        }

        row.pending = Some(Request::Cancel(id));
        row.is_cancelled = true;
        self.store_purchase(&mut rows, row).await?;
        drop(rows);
        self.exchange(id).await
    }

    /// Repeats the pending requests, follows the providers' changes, and reports the bookings to billing.
    pub(super) async fn update_purchases(&self) -> Result<(), ApiError> {
        let is_due = |row: &Bought| {
            let has_ended = row.booking.as_ref().is_some_and(|it| row.read_at < it.until() && it.until() <= now());
            !row.is_billed && (row.pending.is_some() || has_ended || now().0.abs_diff(row.read_at.0) >= READ_EVERY_MS)
        };
        let due: Vec<TaskId> =
            self.bought.lock().await.iter().filter(|(_, row)| is_due(row)).map(|(id, _)| *id).collect();
        let exchanges = futures::stream::iter(due).map(|id| self.exchange(id)).buffer_unordered(CALLS_MAX);
        let results: Vec<Result<Bought, ApiError>> = exchanges.collect().await;
        let mut rows = self.bought.lock().await;
        let (at, open) = (now(), rows.values().filter(|row| !row.is_billed));
        let open: Vec<(String, Booking)> =
            open.filter_map(|row| Some((row.project.clone(), row.booking.clone()?))).collect();
        if open.is_empty() {
            return results.into_iter().try_for_each(|result| result.map(drop));
        }
        self.publish_purchases(&rows).await?;
        let due: Vec<(String, Booking)> =
            open.into_iter().filter(|(_, it)| it.is_cancelled || it.from() <= at).collect();
        let ids: Vec<TaskId> = due.iter().map(|(_, booking)| booking.id).collect();
        let cancellations: Vec<_> =
            ids.iter().map(|id| rows.get(id).and_then(Bought::unconfirmed_cancellation)).collect();
        let expect = move |billing: &mut consensus_billing::Billing<crate::store::NodeStore>| {
            for ((project, booking), cancelled_at) in due.iter().zip(cancellations) {
                billing.expect_booking_until(at, booking, project, cancelled_at)?;
            }
            Ok(())
        };
        if !ids.is_empty() && self.bill(expect).await {
            for id in ids {
                let Some(row) = rows.get(&id).filter(|row| row.pending.is_none()).cloned() else { continue };
                // The provider must have confirmed the end, and each period that began must have ended on this clock.
                let is_final = |it: &Booking| {
                    (it.is_cancelled || it.until() <= row.read_at)
                        && it.periods.iter().all(|period| period.until <= at || period.until == period.from)
                };
                if row.booking.as_ref().is_some_and(is_final) {
                    self.store_purchase(&mut rows, Bought { is_billed: true, ..row }).await?;
                }
            }
        }
        results.into_iter().try_for_each(|result| result.map(drop))
    }
}

pub(super) fn absent(project: &str, name: &str) -> ApiError {
    ApiError::not_found(format!("booking {} in project {project}", quoted(name)))
}
