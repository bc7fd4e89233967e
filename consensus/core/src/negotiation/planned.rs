//! The result of a plan: all offers and refusals for a task that was not submitted, and the first choice.

use super::decision::{Refused, Terms};
use super::message::Offer;
use super::target::Target;
use crate::time::Timestamp;
use bytes::Bytes;
use cpi::ids::{Fence, MemberId, PlanId};
use serde::{Deserialize, Serialize};

/// A region's offer in a plan, with its score.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedOffer {
    /// The region that offered.
    pub member: MemberId,
    /// The offer as received.
    pub offer: Offer,
    /// Lower is better.
    pub score: u32,
    /// The components of the score.
    pub terms: Terms,
    /// Round-trip time.
    pub rtt_ms: u32,
    /// Time from sending the ask to receiving the response, in ms.
    pub answered_ms: u64,
    /// Input bytes that would have to be transferred there.
    pub data_bytes: u64,
}

/// A completed plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanResult {
    /// Its id.
    pub plan: PlanId,
    /// When it was made.
    pub at: Timestamp,
    /// The fence its first choice is held under.
    pub fence: Fence,
    /// The document it was made for.
    pub document: Bytes,
    /// Offers, best first.
    pub offers: Vec<PlannedOffer>,
    /// Refusals, by member.
    pub refusals: Vec<Refused>,
    /// Number of candidates not asked because the plan reached its limit of regions.
    pub unasked: u32,
    /// The first choice, if there is one.
    pub choice: Option<Choice>,
    /// From the request to the result.
    pub took_ms: u64,
}

/// The placement that a task made from the plan gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The chosen region.
    pub member: MemberId,
    /// The placement within the region.
    pub target: Target,
    /// Per hour, in millionths.
    pub price_hour_micro: u64,
    /// ISO 4217.
    pub currency: String,
    /// How long it is held from now; 0 if it is not.
    pub hold_ms: u64,
}
