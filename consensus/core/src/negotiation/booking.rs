//! Bookings: whole servers that a provider sells for a span of its wall clock.
//!
//! The negotiator chooses the servers, keeps other tasks off them, and runs the tasks that name a booking there at no
//! charge. It stores nothing: the node persists a sale before it confirms it, and passes all bookings in at its start.

use super::booking_terms::{Cancellation, CancellationTerms};
use super::document::read_document;
use super::negotiator::Negotiator;
use crate::admission::{Guest, Pseudonym};
use consensus_base::time::{Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use cpi::resource::Quantity;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A part of a booking that has one price: the original one, or an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BookedPeriod {
    /// Its start.
    pub from: Timestamp,
    /// Its end, which a cancellation moves forward.
    pub until: Timestamp,
    /// For all servers, in millionths.
    pub price_hour_micro: u64,
    /// Whether that price is the mean of several rates. Earlier releases do not report it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_average: bool,
}

impl BookedPeriod {
    /// The price of the part after `at`, in millionths.
    pub fn price_after(&self, at: Timestamp) -> u64 {
        super::cost::price_of(self.price_hour_micro, self.until.0.saturating_sub(self.from.max(at).0))
    }
}

/// Servers that are sold, or on offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Booking {
    /// Chosen by the buyer; all zeros in an offer.
    pub id: TaskId,
    /// The region that pays.
    pub buyer: MemberId,
    /// The region that has the servers.
    pub provider: MemberId,
    /// Their pool.
    pub pool: String,
    /// Their class in it.
    pub class: String,
    /// The dictionary code of their chips.
    pub chip_model: Option<String>,
    /// The size of one server.
    pub server: Quantity,
    /// Their numbers in the class.
    pub servers: BTreeSet<u32>,
    /// Empty if the pool has no price.
    pub currency: String,
    /// In order, without gaps.
    pub periods: Vec<BookedPeriod>,
    /// Whether it was ended early.
    pub is_cancelled: bool,
    /// What a cancellation costs. `None` if it was sold by or to a release without terms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<CancellationTerms>,
    /// Who ended it early, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<Cancellation>,
    /// The user who ordered it. `None` if it was sold by or to a release without pseudonyms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pseudonym: Option<Pseudonym>,
}

impl Booking {
    /// Who ordered it.
    pub fn guest(&self) -> Guest {
        Guest { origin: self.buyer, pseudonym: self.pseudonym }
    }

    /// Its start.
    pub fn from(&self) -> Timestamp {
        self.periods.first().map(|period| period.from).unwrap_or_default()
    }

    /// Its end.
    pub fn until(&self) -> Timestamp {
        self.periods.last().map(|period| period.until).unwrap_or_default()
    }

    /// Whether it has ended by `at`, or was cancelled.
    pub fn is_over(&self, at: Timestamp) -> bool {
        self.is_cancelled || self.until() <= at
    }

    /// The capacity of all its servers.
    pub fn size(&self) -> Quantity {
        super::amount::total_of(&self.server, self.servers.len() as u32)
    }

    /// The price of the time after `at`, in millionths.
    pub fn price_after(&self, at: Timestamp) -> u64 {
        self.periods.iter().map(|period| period.price_after(at)).fold(0, u64::saturating_add)
    }

    /// Ends it at `at`, unless it is over. Periods that have not begun become empty.
    pub fn cancel(&mut self, at: Timestamp) {
        if !self.is_over(at) {
            self.is_cancelled = true;
            for period in &mut self.periods {
                period.until = period.until.min(at).max(period.from);
            }
        }
    }
}

/// What a buyer looks for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BookingQuery {
    /// The acceptable chip models; empty for any.
    pub chip_models: Vec<String>,
    /// At least so many chips in all.
    pub chips: u32,
    /// At least so many servers.
    pub servers: u32,
    /// The earliest start.
    pub from: Timestamp,
    /// The length.
    pub duration_ms: u64,
    /// The user who asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pseudonym: Option<Pseudonym>,
}

/// A buyer's order. It states the result, so repeating it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BookingOrder {
    /// The booking to create or extend.
    pub id: TaskId,
    /// The pool.
    pub pool: String,
    /// The class in it.
    pub class: String,
    /// The number of servers.
    pub servers: u32,
    /// The start, or the time of the sale if that is later.
    pub from: Timestamp,
    /// The end.
    pub until: Timestamp,
    /// The highest hourly price of the time that is added, in millionths of `currency`.
    pub price_hour_micro_max: u64,
    /// The currency of that price.
    pub currency: String,
    /// The strictest terms that the buyer accepts. `None` if its release has no terms, and so cannot pay a fee.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms_max: Option<CancellationTerms>,
    /// The user who creates or extends the booking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pseudonym: Option<Pseudonym>,
}

impl BookingOrder {
    /// An order for `servers` of a pool and class, from and until two times, at no more than a price in a currency.
    pub fn new(
        id: TaskId,
        (pool, class, servers): (String, String, u32),
        (from, until): (Timestamp, Timestamp),
        (price_hour_micro_max, currency): (u64, String),
    ) -> Self {
        Self { id, pool, class, servers, from, until, price_hour_micro_max, currency, terms_max: None, pseudonym: None }
    }
}

impl Negotiator {
    /// What this region would sell to `buyer`: for each suitable server class, the earliest booking.
    pub fn booking_offers(&self, now: Now, buyer: MemberId, query: &BookingQuery) -> Vec<Booking> {
        self.provider.booking_offers(now, buyer, query)
    }

    /// Sells or extends a booking, and keeps its servers from now on. If the result cannot be stored, undo it with
    /// [`Self::set_sold`].
    ///
    /// # Errors
    /// Why the order is refused.
    pub fn sell_booking(&mut self, now: Now, buyer: MemberId, order: &BookingOrder) -> Result<Booking, Reason> {
        let sold = self.provider.sell_booking(now, buyer, order);
        self.settle(now);
        sold
    }

    /// Replaces the bookings that this region has sold and that are not over. Call it before any ask is handled.
    pub fn set_sold(&mut self, now: Timestamp, bookings: Vec<Booking>) {
        self.provider.set_bookings(now, bookings);
    }

    /// Gives bookings free servers in place of those that are out of service, or to let a waiting task reach its volumes.
    /// Returns the bookings that changed.
    pub fn repair_bookings(&mut self, now: Now) -> Vec<Booking> {
        self.provider.repair_bookings(now)
    }

    /// Replaces the bookings that this region has bought, by project and name.
    pub fn set_bought(&mut self, now: Timestamp, bookings: BTreeMap<(String, String), Booking>) {
        self.origin.set_bought(now, bookings);
    }

    /// Why a project cannot run this task document on the booking that it names, if it names one.
    pub fn booking_refusal(&self, project: &str, document: &[u8]) -> Option<Reason> {
        let name = read_document(document).ok()?.job.booking?;
        self.origin.booking_refusal(project, &name, document)
    }

    /// Deducts the price of a booking from what a project's hard budgets leave.
    ///
    /// # Errors
    /// They do not cover it.
    pub fn take_booking_funds(&mut self, project: &str, currency: &str, micro: u64) -> Result<(), Reason> {
        self.origin.take_booking_funds(project, currency, micro)
    }
}
