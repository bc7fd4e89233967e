//! Request and response types of `/v1/bookings` and `/v1/booking-offers`.

use crate::booking_terms::{CancellationTermsView, CancellationView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Servers that a region would sell. An offer reserves nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BookingOfferView {
    /// The region that has the servers.
    pub region: String,
    /// Their pool.
    pub pool: String,
    /// Their class in it.
    pub class: String,
    /// The number of servers.
    pub servers: u32,
    /// The dictionary code of their chips.
    pub chip_model: Option<String>,
    /// Thousandths of chips in all.
    pub chip_milli: u64,
    /// Thousandths of cores in all.
    pub cpu_milli: u64,
    /// Memory in all.
    pub memory_bytes: u64,
    /// The start, RFC 3339 UTC.
    pub from: String,
    /// The end.
    pub until: String,
    /// Whether it begins later than was asked, because the servers are taken until then.
    pub delayed: bool,
    /// The price of all servers for an hour, in millionths. After an extension, that of the extension.
    pub price_hour_micro: u64,
    /// The price of the whole time, in millionths.
    pub total_micro: u64,
    /// ISO 4217; empty if the pool has no price.
    pub currency: String,
    /// What a cancellation costs. Absent if a region's release has no terms: it is then free, and counts from its arrival.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<CancellationTermsView>,
}

/// The offers of all regions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BookingOffers {
    /// Those that begin as asked, cheapest first, and then the others by their start.
    pub items: Vec<BookingOfferView>,
    /// The regions that did not respond.
    pub unreachable: Vec<String>,
    /// Those among them that returned an error instead, such as a ban of the user, with its text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refusals: BTreeMap<String, String>,
}

/// How far a booking is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BookingState {
    /// The provider has not responded yet. The request is repeated until it does, or is cancelled.
    #[default]
    Requested,
    /// It is sold, and has not begun.
    Confirmed,
    /// Tasks can run on it.
    Active,
    /// Its time is over.
    Ended,
    /// It was ended early.
    Cancelled,
    /// The provider did not sell it.
    Refused,
}

/// A booking that this region has bought or sold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BookingView {
    /// Its id, which its receipts have as their task.
    pub id: String,
    /// The name that tasks give in `booking`. A sale has none.
    pub name: Option<String>,
    /// The project that pays. A sale has none.
    pub project: Option<String>,
    /// The region that pays.
    pub buyer: String,
    /// At its provider: the user of another region who ordered it, as `PSEUDONYM@REGION`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest: Option<String>,
    /// How far it is.
    pub state: BookingState,
    /// Why a request is refused, or has not reached the provider.
    pub problem: Option<String>,
    /// At its buyer: the names of its servers, if they are workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<String>,
    /// Whether the provider has yet to respond to an order, extension or cancellation.
    pub unconfirmed: bool,
    /// Its servers, time and price.
    pub terms: BookingOfferView,
    /// While it is open: the most that the buyer pays for cancelling it now, besides the time so far. In millionths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation_fee_micro: Option<u64>,
    /// Who ended it early, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<CancellationView>,
    /// At its buyer: the sale as its provider signed it, for `causeway receipt verify`. Lists omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_sale: Option<String>,
}

/// A request to buy servers. Take the values from an offer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBooking {
    /// 1 to 63 lower-case letters, digits and hyphens. It can be used again once the booking is over.
    pub name: String,
    /// The region that has the servers.
    pub region: String,
    /// Their pool.
    pub pool: String,
    /// Their class in it.
    pub class: String,
    /// The number of servers.
    pub servers: u32,
    /// The start, RFC 3339. Default: now.
    #[serde(default)]
    pub from: Option<String>,
    /// The length, at least 60 s.
    pub duration_s: u64,
    /// The highest price of all servers for an hour, in millionths.
    pub price_hour_micro_max: u64,
    /// The currency of that price.
    pub currency: String,
    /// The strictest terms of cancellation that are accepted. Default: those that the pool has at the sale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<CancellationTermsView>,
}

/// A request to keep a booking's servers for longer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BookingExtension {
    /// The new end, RFC 3339.
    pub until: String,
    /// The highest hourly price of the added time, in millionths. Default: the present price.
    #[serde(default)]
    pub price_hour_micro_max: Option<u64>,
}
