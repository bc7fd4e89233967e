//! The result of a plan: all offers and refusals for a task that was not submitted, and the first choice.

use super::cause::Cause;
use super::decision::{Clause, Refused, Terms};
use super::directory::Directory;
use super::message::Offer;
use super::ranking::verdict::permanent_reason;
use super::target::Target;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use cpi::ids::{Fence, MemberId, PlanId};
use cpi::reason::Reason;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    /// The cause of each region's decline.
    pub causes: BTreeMap<MemberId, Cause>,
    /// Number of candidates not asked because the plan reached its limit of regions.
    pub unasked: u32,
    /// The first choice, if there is one.
    pub choice: Option<Choice>,
    /// From the request to the result.
    pub took_ms: u64,
}

impl PlanResult {
    /// Why no region can accept the task, however long it waits. `None` if a region was not asked, or has not
    /// reported its capacity.
    pub fn lasting_refusal(&self, directory: &Directory) -> Option<Reason> {
        let is_certain = |refused: &Refused| {
            let is_known = directory.get(refused.member).is_some_and(|region| region.digest.is_some());
            let is_excluded = matches!(refused.clause, Clause::Residency | Clause::Regions | Clause::Cities);
            !refused.reason.code.is_retryable() && (is_known || is_excluded)
        };
        let is_refused = self.offers.is_empty() && self.unasked == 0 && !self.refusals.is_empty();
        (is_refused && self.refusals.iter().all(is_certain)).then(|| permanent_reason(&self.refusals))
    }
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
