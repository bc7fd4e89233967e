//! Ranks manual pools. Unless a task prefers such a pool, it is *deferred*: it comes after every pool that can start
//! the task now.

use super::rank::Ranking;
use crate::negotiation::decision::{Clause, Refused, Terms};
use crate::negotiation::digest::PoolDigest;
use crate::negotiation::directory::Directory;
use crate::negotiation::need::Preferences;
use crate::negotiation::region::Region;
use crate::negotiation::target::Target;
use crate::negotiation::work_order::too_late;
use cpi::dictionary::Dictionary;
use cpi::task::Objective;

/// The worst value of an ordinary term. The start term of a deferred pool is higher by this much.
const TERM_MAX: u32 = 1000;
/// The lead time whose start term is halfway between that of an immediate start and the worst.
const HALFWAY_MS: u128 = 86_400_000;

impl Terms {
    /// Whether the candidate needs a work order that the task does not prefer.
    pub(crate) fn is_deferred(&self) -> bool {
        self.start > TERM_MAX
    }
}

/// The start term of a manual pool: 500 to 1,000 by its lead time, plus 1,000 if it is deferred. A task prefers the
/// pool by the objective `cost` or `carbon`, or by an affinity.
pub(crate) fn manual_start_term(
    region: &Region,
    pool: &PoolDigest,
    preferences: &Preferences,
    dictionary: &Dictionary,
) -> Option<u32> {
    let ready_in_ms = u128::from(pool.ready_in_ms?);
    let is_preferred = matches!(preferences.objective, Objective::Cost | Objective::Carbon)
        || preferences.affinity.iter().any(|(filter, weight)| *weight > 0 && region.matches(pool, filter, dictionary));
    let term = 500 + (500 * ready_in_ms / (ready_in_ms + HALFWAY_MS)) as u32;
    Some(if is_preferred { term } else { term + TERM_MAX })
}

/// Sets the start term for an offer of `target`, which may be another pool than the one that was ranked.
pub(crate) fn with_lead_time(
    terms: Terms,
    region: Option<&Region>,
    target: &Target,
    preferences: &Preferences,
    dictionary: &Dictionary,
) -> Terms {
    let manual = region.and_then(|region| {
        let pool = region.pool(&target.pool)?;
        manual_start_term(region, pool, preferences, dictionary)
    });
    Terms { start: manual.unwrap_or(terms.start), ..terms }
}

/// Refuses the candidates that have only manual pools which are not ready within `deadline_ms`.
pub(crate) fn keep_in_time(directory: &Directory, deadline_ms: Option<u64>, ranking: &mut Ranking) {
    let Some(deadline_ms) = deadline_ms else { return };
    let (refusals, before) = (&mut ranking.refusals, ranking.candidates.len());
    ranking.candidates.retain(|candidate| {
        let Some(region) = directory.get(candidate.member) else { return true };
        let soonest = candidate.targets.iter().map(|target| (region.ready_in_ms(target), &target.pool)).min();
        let Some((Some(ready_in_ms), pool)) = soonest.filter(|(ready, _)| *ready > Some(deadline_ms)) else {
            return true;
        };
        let reason = too_late(&format!("{}/{pool}", region.place.region), ready_in_ms, deadline_ms);
        refusals.push(Refused { member: candidate.member, reason, clause: Clause::Capacity });
        false
    });
    if ranking.candidates.len() < before {
        refusals.sort_by_key(|refused| refused.member);
    }
}
