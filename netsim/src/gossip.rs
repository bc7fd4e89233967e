//! Distributes capacity digests. Gossip is modelled as a broadcast that can lose and duplicate messages; the real
//! protocol is not simulated.

use crate::queue::Event;
use crate::world::World;
use consensus_core::negotiation::{BestPlace, Digest, Input};
use std::sync::Arc;

impl World {
    pub(crate) fn new_digest(&mut self, index: usize) -> Option<Arc<Digest>> {
        let now_us = self.now_us;
        let node = &mut self.nodes[index];
        let machine = node.machine.as_ref()?;
        node.digests += 1;
        node.published_changes = machine.provider().changes();
        node.published_us = now_us;
        let mut digest = machine.digest(node.digests, self.pace.ttl_ms);
        if node.manners.praises_itself {
            for class in digest.pools.iter_mut().flat_map(|pool| &mut pool.classes) {
                class.free = class.total();
                class.largest_fit = class.per_server;
                class.whole_chips = u32::MAX;
            }
            for entry in &mut digest.shapes {
                entry.best = Some(BestPlace { added: i8::MIN, left: 0, class: 0 });
            }
        }
        if node.digests <= 3 || node.digests.is_multiple_of(64) {
            let encoded = consensus_base::codec::encode_unversioned(&digest).expect("a digest has only plain fields");
            self.metrics.digest_bytes = self.metrics.digest_bytes.max(encoded.len() as u64);
        }
        Some(Arc::new(digest))
    }

    pub(crate) fn publish_digest(&mut self, index: usize) {
        if !self.exchanges.is_empty() {
            return self.publish_report(index);
        }
        let node = &self.nodes[index];
        let Some(machine) = &node.machine else { return };
        let changed = machine.provider().changes() != node.published_changes;
        let due = self.now_us - node.published_us >= self.pace.refresh_ms() * 1000;
        if !changed && !due {
            return;
        }
        if self.shares_listings() {
            return self.share_listing(index);
        }
        let Some(digest) = self.new_digest(index) else { return };
        for other in self.peers_of(index) {
            if other == index {
                self.handle(index, Input::Digest(Arc::clone(&digest)));
                continue;
            }
            for us in self.wan.gossip_arrivals(index, other, self.now_us, &mut self.rng).into_iter().flatten() {
                self.post(other, us, Arc::clone(&digest));
            }
        }
    }

    /// Sends a restarted region its peers' digests, as happens when it reconnects.
    pub(crate) fn introduce(&mut self, index: usize) {
        if !self.exchanges.is_empty() {
            return self.start_exchange(index);
        }
        for other in self.peers_of(index) {
            if other == index || !self.wan.is_open(other, index) {
                continue;
            }
            if let Some(digest) = self.new_digest(other) {
                let us = self.now_us + self.wan.one_way_us(other, index);
                self.at_us(us, Event::Gossip { to: index, digest });
            }
        }
    }
}
