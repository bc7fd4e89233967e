//! A provider's per-origin state: holds, leases, renewal rounds and how many holds the origin used.

use crate::negotiation::message::Attempt;
use consensus_base::time::Monotonic;
use cpi::resource::RegionPlace;
use std::collections::{BTreeSet, VecDeque};

/// One origin's usage of this provider.
#[derive(Debug, Default)]
pub struct OriginUsage {
    pub holds: u32,
    pub leases: BTreeSet<Attempt>,
    pub holds_used: u32,
    pub holds_unused: u32,
    pub round: u64,
    pub rounds: VecDeque<(u64, Monotonic, Vec<Attempt>)>,
    /// Consecutive renewal requests since the last reply or reconnection.
    pub unanswered: u32,
    /// The origin's region and country, for policy checks.
    pub place: Option<RegionPlace>,
    /// The origin's membership is not active, so it may place no new work.
    pub suspended: bool,
}

impl OriginUsage {
    /// The origin's hold quota: `limit`, scaled by the share of its past holds that it used.
    pub fn holds_max(&self, limit: u32) -> u32 {
        let all = self.holds_used + self.holds_unused;
        if all < 16 { limit } else { (limit * (self.holds_used + 1) / (all + 1)).max(4.min(limit)) }
    }

    /// Counts a hold that ended, by an award or without one.
    pub fn count_hold(&mut self, used: bool) {
        if used {
            self.holds_used += 1;
        } else {
            self.holds_unused += 1;
        }
        if self.holds_used + self.holds_unused > 1024 {
            self.holds_used /= 2;
            self.holds_unused /= 2;
        }
    }
}
