//! The signed terms by which a run is charged, and how they applied to it.

use crate::time::rfc3339;
use consensus_base::time::Timestamp;
use consensus_billing::charging::Explanation;
use consensus_core::negotiation::ChargingTerms;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How the charging rule applied to a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChargingView {
    /// The terms in the acceptance.
    pub terms: ChargingTermsView,
    /// When the run was interrupted, if it was. Its receipt then ends at its last saved checkpoint, or is free.
    pub interrupted_at: Option<String>,
    /// Whether the run was lost through a cancellation or an outage of the buyer's side, and so is charged in full.
    pub ended_by_buyer: bool,
    /// The bytes of results that are charged.
    pub egress_bytes: u64,
    /// The part of the amount that is for them.
    pub egress_micro: u64,
}

impl ChargingView {
    /// Renders the explanation of a run whose highest price per hour is `highest`.
    pub fn of(explanation: &Explanation, highest: u64) -> Self {
        Self {
            terms: ChargingTermsView::of(&explanation.terms, highest),
            interrupted_at: explanation.interrupted_at.map(rfc3339),
            ended_by_buyer: explanation.is_ended_by_buyer,
            egress_bytes: explanation.egress_bytes,
            egress_micro: explanation.terms.egress_micro(explanation.egress_bytes),
        }
    }
}

/// What a provider signs in addition to the highest price per hour. With these terms, an interrupted run is charged up
/// to its last saved checkpoint, and in full if the buyer's side ended it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChargingTermsView {
    /// The rates from the time of the offer. Each applies until the next.
    pub rates: Vec<RatePeriodView>,
    /// The price of one GiB of results that leave the provider's region.
    pub egress_gib_micro: u64,
    /// The most bytes of results that are charged.
    pub egress_bytes_max: u64,
    /// Whether the chips are only declared: they are counted and charged, but the run gets no device.
    #[serde(default)]
    pub declared_chips: bool,
}

/// The start of a period with one rate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RatePeriodView {
    /// When it begins by the provider's clock, in RFC 3339.
    pub from: String,
    /// The price of the lease per hour.
    pub price_hour_micro: u64,
}

impl ChargingTermsView {
    /// Renders the terms of an offer whose price per hour is `highest`.
    pub fn of(terms: &ChargingTerms, highest: u64) -> Self {
        let mut periods: Vec<_> = terms.periods(highest).collect();
        periods.dedup_by_key(|(_, rate)| *rate);
        let view = |(period, price_hour_micro): (std::ops::Range<u64>, u64)| RatePeriodView {
            from: rfc3339(Timestamp(period.start).max(terms.offered_at())),
            price_hour_micro,
        };
        Self {
            rates: periods.into_iter().map(view).collect(),
            egress_gib_micro: terms.egress_gib_micro(),
            egress_bytes_max: terms.egress_bytes_max(),
            declared_chips: terms.has_declared_chips(),
        }
    }
}
