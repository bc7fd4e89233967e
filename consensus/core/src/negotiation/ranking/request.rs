//! The input to ranking.

use crate::negotiation::config::Weights;
use crate::negotiation::external::Scores;
use crate::negotiation::need::{Need, Preferences};
use consensus_base::time::Monotonic;
use cpi::dictionary::Dictionary;
use cpi::ids::MemberId;

/// Everything that ranking depends on, apart from the regions.
#[derive(Debug, Clone, Copy)]
pub struct RankingRequest<'a> {
    /// The resources required.
    pub need: &'a Need,
    /// Placement constraints and preferences.
    pub wishes: &'a Preferences,
    /// Weights of the score's terms.
    pub weights: &'a Weights,
    /// External scores of the regions.
    pub scores: &'a Scores,
    /// Whether it runs on a booking, and so needs no price of its own.
    pub is_booked: bool,
    /// The dictionary in which filters resolve codes.
    pub dictionary: &'a Dictionary,
    /// The origin, which needs no input transfer.
    pub me: MemberId,
    /// The current time, for the age of digests.
    pub now: Monotonic,
    /// Age after which a digest is stale, in ms.
    pub digest_age_ms_max: u64,
    /// Cost per GiB leaving this region, in millionths of the currency.
    pub egress_gib_micro: u64,
    /// Whether to format the details of refusals. Placement skips them for speed.
    pub verbose: bool,
}
