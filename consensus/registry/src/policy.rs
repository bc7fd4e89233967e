//! The federation's policy: settings that members change by vote.

use super::command::GOVERNANCE_FROM;
use super::motion::VOTES_MAX;
use serde::{Deserialize, Serialize};

/// Federation-wide settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FederationPolicy {
    /// Number of members (including the proposer) that must approve an admission, capped at the number of active
    /// members. 1 to 64, or [`FederationPolicy::MAJORITY`]; default 1.
    pub admission_approvals: u32,
    /// Number of Raft voters: 1, 3, 5 or 7; default 3. Fewer are used while there are fewer members.
    pub voters: u32,
    /// Number of standby Raft learners: 0 to 8; default 4. All other members pull committed entries.
    pub learners: u32,
}

impl Default for FederationPolicy {
    fn default() -> Self {
        Self { admission_approvals: 1, voters: 3, learners: 4 }
    }
}

impl FederationPolicy {
    /// The value of `admission_approvals` that means more than half of the active members. Requires ring version
    /// [`GOVERNANCE_FROM`].
    pub const MAJORITY: u32 = u32::MAX;

    /// Whether decisions need a majority instead of a fixed number of approvals.
    pub fn is_majority(&self) -> bool {
        self.admission_approvals == Self::MAJORITY
    }

    /// The number of approvals that a decision needs if `eligible` of the `active` members may vote on it.
    pub fn approvals_needed(&self, active: u64, eligible: u64) -> u32 {
        let wanted = if self.is_majority() { active / 2 + 1 } else { u64::from(self.admission_approvals) };
        wanted.min(eligible).clamp(1, VOTES_MAX as u64) as u32
    }

    /// Like [`Self::problem`], but accepts the values that `ring_version` adds.
    pub fn problem_at(&self, ring_version: u32) -> Option<(&'static str, &'static str)> {
        if self.is_majority() && ring_version >= GOVERNANCE_FROM {
            return Self { admission_approvals: 1, ..*self }.problem();
        }
        self.problem()
    }

    /// The first field that is invalid in ring version 1, and its allowed values. These strings end up in the replica
    /// hash.
    pub fn problem(&self) -> Option<(&'static str, &'static str)> {
        if !(1..=64).contains(&self.admission_approvals) {
            return Some(("admission_approvals", "1 to 64"));
        }
        if ![1, 3, 5, 7].contains(&self.voters) {
            return Some(("voters", "1, 3, 5 or 7"));
        }
        (self.learners > 8).then_some(("learners", "0 to 8"))
    }
}
