//! Chooses the targets that an ask names, if more fit than it can carry.

use crate::negotiation::message::TARGETS_MAX;
use crate::negotiation::region::Region;
use crate::negotiation::target::Target;
use consensus_base::time::Monotonic;
use std::collections::BTreeSet;

/// Keeps the first targets, one for each further currency, and a window of the rest that moves with `now`. A project's
/// budgets or the provider may still rule pools out, and a fixed choice would then never reach the others.
pub(super) fn shorten(region: &Region, targets: &mut Vec<Target>, now: Monotonic) {
    if targets.len() <= TARGETS_MAX {
        return;
    }
    let (count, mut currencies) = (targets.len(), BTreeSet::new());
    let currency = |at: usize| region.pool(&targets[at].pool).map(|pool| &pool.price.currency);
    let priced = (0..count).filter(|at| currencies.insert(currency(*at)));
    // Fibonacci hashing, so that regular retries do not keep hitting the same window.
    let start = (now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % count;
    let mut kept = BTreeSet::new();
    for position in (0..TARGETS_MAX / 2).chain(priced).chain(start..count).chain(0..start) {
        if kept.insert(position) && kept.len() == TARGETS_MAX {
            break;
        }
    }
    *targets = kept.into_iter().map(|position| targets[position].clone()).collect();
}
