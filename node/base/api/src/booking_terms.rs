//! The terms on which pools are booked, and the cancellation of a booking.

use consensus_core::negotiation::CancellationTerms;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a buyer pays for the time that it cancels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancellationTermsView {
    /// Booked time within this many seconds after a cancellation is cancelled late.
    pub notice_s: u64,
    /// The part of that time's price that is charged.
    pub late_fee_percent: u32,
    /// The part of the price of all later time that is charged.
    pub fee_percent: u32,
}

impl From<CancellationTerms> for CancellationTermsView {
    fn from(CancellationTerms { notice_ms, late_fee_percent, fee_percent }: CancellationTerms) -> Self {
        Self { notice_s: notice_ms / 1000, late_fee_percent, fee_percent }
    }
}

impl From<CancellationTermsView> for CancellationTerms {
    fn from(CancellationTermsView { notice_s, late_fee_percent, fee_percent }: CancellationTermsView) -> Self {
        Self { notice_ms: notice_s.saturating_mul(1000), late_fee_percent, fee_percent }
    }
}

/// A party to a booking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BookingParty {
    /// The region that pays.
    Buyer,
    /// The region that has the servers.
    Provider,
}

/// Who ended a booking early, and what that costs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancellationView {
    /// The side that cancelled it.
    pub by: BookingParty,
    /// The user who did, if that is one of this region.
    pub user: Option<String>,
    /// The time from which it counts, RFC 3339 UTC.
    pub at: String,
    /// The fee, in millionths. Until the provider has confirmed the cancellation, the most that it can be.
    pub fee_micro: u64,
}

/// The terms on which other regions book a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BookingTermsView {
    /// The pool.
    pub pool: String,
    /// Whether these are the region's terms, from the configuration's section `bookings`.
    pub is_default: bool,
    /// False if other regions cannot book the pool whatever its terms: it is shared, manual, or takes no guests.
    pub is_bookable: bool,
    /// The part of each server class that other regions together can have booked, rounded down to whole servers.
    pub share_percent: u32,
    /// Whether they can book servers that have no price.
    pub allow_unpriced: bool,
    /// What a cancellation costs.
    pub cancellation: CancellationTermsView,
    /// Whether another region could book servers, and pay nothing.
    pub can_be_blocked_for_free: bool,
}

/// Changes a pool's booking terms. An absent field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeBookingTerms {
    /// The part of each server class that other regions can book, 0 to 100.
    pub share_percent: Option<u32>,
    /// Whether they can book servers that have no price.
    pub allow_unpriced: Option<bool>,
    /// The notice of a cancellation, at most 366 days.
    pub notice_s: Option<u64>,
    /// The fee for cancelled time within the notice, 0 to 100.
    pub late_fee_percent: Option<u32>,
    /// The fee for all other cancelled time, 0 to 100.
    pub fee_percent: Option<u32>,
}
