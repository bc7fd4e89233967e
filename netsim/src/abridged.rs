//! Abridged mode: speeds up large fault-free simulations by skipping steps that cannot change the outcome.
//!
//! Two thirds of the steps in a large simulation would be renewals of leases that are never at risk, and capacity
//! digests delivered to regions with no waiting tasks. In this mode leases last for the whole simulation, and the
//! skipped renewals are added to the message counts when the leases end. Digests are buffered per region and applied
//! just before its next step.

use crate::queue::Event;
use crate::world::{Abridged, World};
use consensus_core::negotiation::{Digest, Input, LeasePhase, Record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Longer than any run, in ms.
const NEVER_MS: u64 = 365 * 24 * 3_600_000;

impl World {
    /// Enables abridged mode for a simulation that ends at `ends_us`. Call it before [`Self::wake_all`], and only if no
    /// faults will be injected.
    pub(crate) fn abridge(&mut self, ends_us: u64) {
        let renew_every_ms = self.config.renew_every_ms.max(1);
        (self.config.renew_every_ms, self.config.lease_ttl_ms) = (NEVER_MS, NEVER_MS);
        self.abridged = Some(Abridged { ends_us, renew_every_ms, leases: BTreeMap::new() });
    }

    /// Tracks a provider's leases per origin, and counts their skipped renewals when the last one is settled.
    pub(crate) fn track_renewals(&mut self, node: usize, record: &Record) {
        let Some(abridged) = &mut self.abridged else { return };
        let (attempt, is_new) = match record {
            Record::Lease(lease) if lease.phase == LeasePhase::Accepted => (lease.attempt, true),
            Record::LeaseSettled(attempt) => (*attempt, false),
            _ => return,
        };
        let origin = attempt.fence.epoch.member;
        // A region renews leases for its own tasks without sending messages.
        if origin == self.nodes[node].member {
            return;
        }
        let (leases, since_ms) = abridged.leases.entry((node, origin)).or_insert((0, self.now_ms));
        *leases = if is_new { *leases + 1 } else { leases.saturating_sub(1) };
        if *leases == 0 {
            let rounds = (self.now_ms - *since_ms) / abridged.renew_every_ms;
            abridged.leases.remove(&(node, origin));
            self.count_renewals(rounds);
        }
    }

    /// Counts the skipped renewals of leases that are still open at the end of the simulation.
    pub(crate) fn settle_renewals(&mut self) {
        let Some(abridged) = &mut self.abridged else { return };
        let open = std::mem::take(&mut abridged.leases).into_values();
        let rounds: u64 = open.map(|(_, since_ms)| (self.now_ms - since_ms) / abridged.renew_every_ms).sum();
        self.count_renewals(rounds);
    }

    /// Each round is two messages: the provider's request and the origin's response.
    fn count_renewals(&mut self, rounds: u64) {
        self.messages += 2 * rounds;
        for kind in ["renew", "renewed"] {
            *self.metrics.by_kind.entry(kind).or_default() += rounds;
        }
    }

    /// Sends a digest that reaches a region at `us`.
    pub(crate) fn post(&mut self, to: usize, us: u64, digest: Arc<Digest>) {
        if self.abridged.is_none() || self.nodes[to].has_waiting {
            self.at_us(us, Event::Gossip { to, digest });
        } else {
            self.digests += 1;
            self.nodes[to].mail.push((us, digest));
        }
    }

    /// Applies the buffered digests that have arrived since the region's last step. The caller must then call `perform`
    /// to execute the resulting actions.
    pub(crate) fn read_mail(&mut self, index: usize) {
        let now_us = self.now_us;
        let node = &mut self.nodes[index];
        if node.mail.is_empty() {
            return;
        }
        let now = node.clock.now(now_us);
        let Some(machine) = &mut node.machine else { return };
        node.mail.retain(|(us, digest)| {
            let is_here = *us <= now_us;
            if is_here {
                machine.handle(now, Input::Digest(Arc::clone(digest)));
            }
            !is_here
        });
    }

    /// Records whether the region has waiting tasks. If it does, digests sent to it must not be buffered.
    pub(crate) fn note_waiting_tasks(&mut self, index: usize) {
        if self.abridged.is_some() {
            let node = &mut self.nodes[index];
            node.has_waiting = node.machine.as_ref().is_some_and(|machine| machine.origin_stats().waiting > 0);
        }
    }
}
