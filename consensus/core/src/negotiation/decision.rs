//! The stored record of a placement decision: the candidates, their scores, and why other regions were excluded.

use super::counter::Line;
use super::credit::CreditTerm;
use super::external::External;
use super::target::Target;
use crate::json::is_default;
use consensus_base::time::Timestamp;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::Reason;
use cpi::resource::{Firmness, Quantity};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The terms of a score, each 0 (best) to 1,000 (worst).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// Price relative to the cheapest candidate in the same currency; 500 if no other uses that currency.
    #[serde(skip_serializing_if = "is_default")]
    pub price: u32,
    /// The region's utilisation and queue length, or a manual pool's lead time. Above 1,000 if the task does not prefer
    /// that pool, which then ranks after all that can start now.
    #[serde(skip_serializing_if = "is_default")]
    pub start: u32,
    /// Time to transfer the inputs.
    #[serde(skip_serializing_if = "is_default")]
    pub data: u32,
    /// Round-trip time.
    #[serde(skip_serializing_if = "is_default")]
    pub latency: u32,
    /// Carbon intensity of the site.
    #[serde(skip_serializing_if = "is_default")]
    pub carbon: u32,
    /// Commitments that the region failed to honour.
    #[serde(skip_serializing_if = "is_default")]
    pub keep: u32,
    /// Added fragmentation; 500 for none, less if the task uses capacity that others could not.
    #[serde(skip_serializing_if = "is_default")]
    pub fragmentation: u32,
    /// Affinity and spread preferences.
    #[serde(skip_serializing_if = "is_default")]
    pub affinity: u32,
    /// How long this origin's recent tasks waited there.
    #[serde(skip_serializing_if = "is_default")]
    pub waiting: u32,
    /// The share of their time limit that this origin's runs used there.
    #[serde(skip_serializing_if = "is_default")]
    pub running: u32,
    /// How often this origin's runs failed there.
    #[serde(skip_serializing_if = "is_default")]
    pub failure: u32,
    /// The external scorer's term for this task.
    #[serde(skip_serializing_if = "is_default")]
    pub external: External,
    /// The region's credit score. `None` for the origin itself, and while the node has no scores.
    #[serde(skip_serializing_if = "is_default")]
    pub credit: Option<CreditTerm>,
}

/// A region that can take the task according to its capacity digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranked {
    /// The region's member id.
    pub member: MemberId,
    /// Possible placements in the region, best first.
    pub targets: Vec<Target>,
    /// The capacity needed at the first target.
    pub quantity: Quantity,
    /// Lower is better.
    pub score: u32,
    /// The components of the score.
    pub terms: Terms,
    /// Tie-breaker: capacity that would be left on the server, 0 (none) to 255.
    pub left: u8,
    /// List price per hour, in millionths.
    pub price_hour_micro: u64,
    /// ISO 4217.
    pub currency: SmolStr,
    /// Round-trip time in ms; 0 for the local region.
    pub rtt_ms: u32,
    /// How certain its capacity is.
    pub firmness: Firmness,
    /// How many such tasks fit in its free capacity.
    pub slots: u32,
    /// Maximum total cost, including input transfer, in millionths.
    pub total_micro: u64,
    /// The result of asking it.
    pub answer: Answer,
}

/// The result of asking a candidate.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Answer {
    /// It was not asked.
    #[default]
    NotAsked,
    /// It was asked and has not answered yet.
    Asked,
    /// It offered.
    Offered,
    /// It declined.
    Declined(Reason),
    /// It did not answer in time.
    TimedOut,
    /// It took the task.
    Chosen,
}

/// The clause of the task that excluded a region. Counts per clause show the submitter what to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Clause {
    /// The region's membership status or reachability.
    Region,
    /// `placement.residency`.
    Residency,
    /// `placement.regions`, `exclude_regions`.
    Regions,
    /// `placement.cities`.
    Cities,
    /// `placement.filter`.
    Filter,
    /// `placement.prefix`.
    Prefix,
    /// Command or image.
    Payload,
    /// `resources.chips` and `resources.compute`.
    Chips,
    /// Sizes of `resources`.
    Shape,
    /// `budget`.
    Budget,
    /// Currently free capacity.
    Capacity,
    /// `placement.filter`, with the clauses that failed: bit n is the nth term of the top-level conjunction.
    FilterClauses(u64),
    /// `volumes`.
    Volumes,
    /// `on_partition`.
    Partition,
    /// The origin's minimum credit score.
    Credit,
}

impl Clause {
    /// Its name, as in plans and explanations.
    pub fn name(self) -> &'static str {
        match self {
            Self::Region => "region",
            Self::Residency => "residency",
            Self::Regions => "regions",
            Self::Cities => "cities",
            Self::Filter | Self::FilterClauses(_) => "filter",
            Self::Prefix => "prefix",
            Self::Payload => "payload",
            Self::Chips => "chips",
            Self::Shape => "shape",
            Self::Budget => "budget",
            Self::Capacity => "capacity",
            Self::Volumes => "volumes",
            Self::Partition => "on_partition",
            Self::Credit => "credit_min",
        }
    }
}

/// A region that cannot take the task, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// The region's member id.
    pub member: MemberId,
    /// The reason from the pool that came closest to matching.
    pub reason: Reason,
    /// The clause that excluded it.
    pub clause: Clause,
}

/// How an attempt was placed; stored with the task for `explain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The task.
    pub task: TaskId,
    /// The attempt.
    pub fence: Fence,
    /// When it was decided.
    pub at: Timestamp,
    /// From the first ask to the binding, in ms.
    pub took_ms: u64,
    /// Eligible regions, best first.
    pub candidates: Vec<Ranked>,
    /// Excluded regions, ordered by member.
    pub refusals: Vec<Refused>,
    /// Counter-offers and the replies to them, in order.
    pub transcript: Vec<Line>,
}

/// Maximum number of candidates, and of refusals, stored in a decision.
pub const DECISION_REGIONS_MAX: usize = 64;
