//! The part of the federation's policy that ring version 8 added.

use crate::keys;
use crate::kv::KvRead;
use crate::row::load;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// The notice period of a federation that `causeway setup` founds.
pub const NOTICE_MS_DEFAULT: u64 = 14 * DAY_MS;
const NOTICE_MS: std::ops::RangeInclusive<u64> = 5_000..=365 * DAY_MS;
const NAMED_VOTERS_MAX: usize = 7;
const EXCLUDED_VOTERS_MAX: usize = 512;

/// The rules of admission, dormancy and Raft's voters. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// The most approvals that an admission needs, unless a member votes against it. A member that is admitted with
    /// fewer than other decisions need is on probation.
    pub admission_cap: Option<u32>,
    /// The length of a probation, and of the absence after which a member becomes dormant.
    pub notice_ms: Option<u64>,
    /// Members that become Raft voters before all others.
    pub named_voters: BTreeSet<MemberId>,
    /// Members that do not become Raft voters.
    pub excluded_voters: BTreeSet<MemberId>,
}

impl Rules {
    /// The first invalid field, and its allowed values. These strings end up in the replica hash.
    pub fn problem(&self) -> Option<(&'static str, &'static str)> {
        if self.admission_cap.is_some_and(|cap| !(1..=64).contains(&cap)) {
            return Some(("admission_cap", "1 to 64"));
        }
        if self.notice_ms.is_some_and(|notice| !NOTICE_MS.contains(&notice)) {
            return Some(("notice_period", "5 seconds to 365 days"));
        }
        if self.admission_cap.is_some() && self.notice_ms.is_none() {
            return Some(("notice_period", "a duration, because an admission cap is set"));
        }

        if self.named_voters.len() > NAMED_VOTERS_MAX {
            return Some(("named_voters", "at most 7 members"));
        }
        if self.excluded_voters.len() > EXCLUDED_VOTERS_MAX {
            return Some(("excluded_voters", "at most 512 members"));
        }
        if !self.named_voters.is_disjoint(&self.excluded_voters) {
            return Some(("excluded_voters", "no member that is also a named voter"));
        }
        None
    }

    /// The length of a probation. One that has begun also ends if the notice period is turned off.
    pub fn probation_ms(&self) -> u64 {
        self.notice_ms.unwrap_or(NOTICE_MS_DEFAULT)
    }
}

/// The row [`keys::RULES`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct StoredRules {
    pub revision: u64,
    pub rules: Rules,
}

pub(crate) fn stored_rules(kv: &dyn KvRead) -> StoredRules {
    load(kv, keys::RULES).unwrap_or_default()
}
