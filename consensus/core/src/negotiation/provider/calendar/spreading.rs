//! Keeps the replicas of a service on several servers, so that one server's death leaves most of them.

use super::room::Claim;
use crate::negotiation::provider::Provider;
use cpi::resource::Firmness;
use std::collections::{BTreeMap, BTreeSet};

/// Replicas are packed once they use this many servers evenly. One on every server would leave none whole for gangs.
const SERVERS_WANTED: usize = 3;

impl Provider {
    /// The servers of a class that have more than their share of the task's fellow replicas.
    pub(in crate::negotiation::provider) fn crowded_servers(&self, claim: &Claim, place: (u16, u16)) -> BTreeSet<u32> {
        // A platform chooses its hosts itself.
        if claim.span.group.is_none() || self.capacity.pool(place.0).firmness != Firmness::Held {
            return BTreeSet::new();
        }

        let leased = self.leases.values().filter_map(|lease| Some((lease.record.origin, lease.span, lease.slot?)));
        let held = self.holds.values().map(|hold| (hold.origin, hold.span, hold.slot));
        let called = self.calendar.calls.values().map(|call| (call.origin, call.span, call.slot));

        let mut total = 0;
        let mut counts = BTreeMap::<u32, usize>::new();
        for (origin, span, slot) in leased.chain(held).chain(called) {
            if origin != claim.origin || span.group != claim.span.group {
                continue;
            }

            total += 1;
            if (slot.pool, slot.class) == place {
                *counts.entry(slot.server).or_default() += 1;
            }
        }

        counts.retain(|_, count| *count * SERVERS_WANTED > total);
        counts.into_keys().collect()
    }
}
