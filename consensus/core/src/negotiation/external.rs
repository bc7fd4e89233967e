//! Per-task region scores from an external scorer. The node calls the scorer and passes in the results.

use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;

/// Neutral term for a region that the scorer omitted.
const NEUTRAL_TERM: u32 = 500;

/// The external scorer's result for one task. Only a pin is persisted: after a restart or an adoption, regions are
/// ranked without the scores.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Scores {
    /// The scorer was not called.
    #[default]
    NotAsked,
    /// The scorer gave no usable response.
    Missing,
    /// Terms by region, 0 (best) to 1,000 (worst).
    Given(BTreeMap<MemberId, u32>),
    /// The node has chosen the one place for the task, so nothing is scored.
    Pinned(Box<Pin>),
}

/// The only server class that may run a task, whatever its region's credit score. Verification probes use it because,
/// unlike a placement constraint, it does not appear in the document that the provider receives.
///
/// A task with lasting volumes is pinned to their place too, but is subject to credit scores. Its pin may list several
/// pools, separated by commas, and an empty class admits all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The provider.
    pub member: MemberId,
    /// Its pool.
    pub pool: SmolStr,
    /// The server class.
    pub class: SmolStr,
}

impl Pin {
    pub(super) fn admits_pool(&self, pool: &str) -> bool {
        self.pool.split(',').any(|name| name == pool)
    }

    pub(super) fn admits(&self, pool: &str, class: &str) -> bool {
        self.admits_pool(pool) && (self.class.is_empty() || self.class == class)
    }
}

impl Scores {
    /// The pin, if the task has one.
    pub fn pin(&self) -> Option<&Pin> {
        if let Self::Pinned(pin) = self { Some(pin) } else { None }
    }

    /// The term for one region.
    pub fn of(&self, member: MemberId) -> External {
        match self {
            Self::NotAsked | Self::Pinned(_) => External::NotAsked,
            Self::Missing => External::Missing,
            Self::Given(terms) => External::Term(terms.get(&member).map_or(NEUTRAL_TERM, |term| (*term).min(1000))),
        }
    }
}

/// The external scorer's part in a region's score.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum External {
    /// The scorer was not called.
    #[default]
    NotAsked,
    /// The scorer gave no usable response, so all regions are ranked without it.
    Missing,
    /// 0 (best) to 1,000 (worst).
    Term(u32),
}
