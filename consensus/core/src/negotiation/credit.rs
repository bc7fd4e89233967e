//! Credit scores in placement. The node computes the scores and passes them in; they are not persisted here.

use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The score of a member or partner about which nothing is known.
pub const CREDIT_NEWCOMER: u16 = 500;
/// Points above [`CREDIT_NEWCOMER`] count at one over this, so that the provider that happened to get work first does
/// not keep all of it.
const SURPLUS_DIVISOR: u16 = 4;
/// Pools whose terms differ by less than this count as equal.
const POOL_GAP_MIN: u16 = 25;

/// Current credit scores, 0 (worst) to 1,000 (best).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CreditScores {
    /// The other members. One that is missing counts as a newcomer.
    pub members: BTreeMap<MemberId, u16>,
    /// The local pools that partners supply, each with its partner's score.
    pub pools: BTreeMap<String, u16>,
}

/// How placement uses credit scores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreditPolicy {
    /// The weight of the term, 0 to 1,000. It is not part of the sum of weights, so a term of 0 changes no score.
    pub weight: u32,
    /// Members and partners below this score get no new work.
    pub min: u32,
}

impl Default for CreditPolicy {
    fn default() -> Self {
        Self { weight: 500, min: 0 }
    }
}

/// The part of a region's credit score in its ranking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditTerm {
    /// The region's credit score, 0 (worst) to 1,000 (best).
    pub score: u16,
    /// How far it is behind the best member, 0 (best) to 1,000 (worst).
    pub term: u16,
    /// The weight that the term was given.
    pub weight: u16,
}

/// The scores and the policy that are in effect.
#[derive(Debug, Clone, Default)]
pub(super) struct Credit {
    /// `None` until the node passes scores in.
    pub scores: Option<CreditScores>,
    pub policy: CreditPolicy,
}

/// The difference between two scores in a ranking; 0 unless `score` is lower.
fn gap(better: u16, score: u16) -> u16 {
    let value =
        |score: u16| score.min(CREDIT_NEWCOMER) + score.min(1000).saturating_sub(CREDIT_NEWCOMER) / SURPLUS_DIVISOR;
    value(better).saturating_sub(value(score))
}

impl Credit {
    /// A function from another member to its term.
    pub fn terms(&self) -> impl Fn(MemberId) -> Option<CreditTerm> {
        let members = self.scores.as_ref().map(|scores| &scores.members);
        let best = members.into_iter().flat_map(BTreeMap::values).copied().fold(CREDIT_NEWCOMER, u16::max);
        let weight = self.policy.weight.min(1000) as u16;
        move |member| {
            let score = members?.get(&member).map_or(CREDIT_NEWCOMER, |score| (*score).min(1000));
            Some(CreditTerm { score, term: gap(best, score), weight })
        }
    }

    /// If `score` is below the minimum, the words that explain it.
    pub fn shortfall(&self, score: u16) -> Option<String> {
        let min = self.policy.min;
        (u32::from(score) < min).then(|| format!("a credit score of {score}, below `credit_min` of {min}"))
    }

    /// Whether any local pool has a score.
    pub fn has_pools(&self) -> bool {
        self.scores.as_ref().is_some_and(|scores| !scores.pools.is_empty())
    }

    /// The local pools whose partners are below the minimum, each with the explanation.
    pub fn excluded_pools(&self) -> BTreeMap<String, String> {
        let pools = self.scores.iter().flat_map(|scores| &scores.pools);
        let explain = |(pool, score): (&String, &u16)| {
            Some((pool.clone(), format!("the partner of pool {pool} has {}", self.shortfall(*score)?)))
        };
        pools.filter_map(explain).collect()
    }

    /// How much more expensive and slower, in permille, `pool` may be and still be preferred to `other`. 0 if its
    /// credit is not clearly better. The region's own pools count as newcomers, but never lose to a partner's.
    pub fn advantage_permille(&self, pool: &str, other: &str) -> u64 {
        let Some(pools) = self.scores.as_ref().map(|scores| &scores.pools) else { return 0 };
        let Some(theirs) = pools.get(other) else { return 0 };
        let gap = gap(pools.get(pool).copied().unwrap_or(CREDIT_NEWCOMER), *theirs);
        if gap < POOL_GAP_MIN { 0 } else { (u64::from(gap) * u64::from(self.policy.weight)).div_ceil(500) }
    }
}
