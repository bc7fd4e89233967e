//! The invariants of a pair, checked against what was acknowledged to the client.

use std::collections::{BTreeMap, BTreeSet};

/// A generation, from its first acknowledgement.
struct Generation {
    node: usize,
    /// The number of writes that had begun by then.
    begun: u64,
    /// What its node had on disk then.
    writes: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct History {
    begun: u64,
    acknowledged: BTreeSet<u64>,
    generations: BTreeMap<u64, Generation>,
    /// The first violation of each invariant.
    violations: BTreeMap<&'static str, String>,
}

impl History {
    /// Numbers a new write.
    pub fn begin(&mut self) -> u64 {
        self.begun += 1;
        self.begun
    }

    pub fn count(&self) -> usize {
        self.acknowledged.len()
    }

    pub fn generations(&self) -> usize {
        self.generations.len()
    }

    /// Records that `node`, which has `disk`, acknowledged `write`. A write that was in flight during a takeover may
    /// still be acknowledged by the old node, if the new one has it.
    pub fn acknowledge(&mut self, node: usize, generation: u64, write: u64, disk: &BTreeSet<u64>) {
        if !self.generations.contains_key(&generation) {
            self.require_all(node, disk);
        }
        let begun = self.begun;
        let own =
            self.generations.entry(generation).or_insert_with(|| Generation { node, begun, writes: disk.clone() });
        let is_shared = own.node != node;
        let later = self.generations.range(generation + 1..).next().map(|(_, later)| later);
        let is_concurrent = later.is_some_and(|later| later.begun < write);
        let is_lost = later.is_some_and(|later| !later.writes.contains(&write));
        let what = || format!("node {node} acknowledged write {write} in generation {generation}");
        if is_shared || is_concurrent {
            self.violate("one_active", format!("{}, while the other node was active", what()));
        }
        if is_lost {
            self.violate("writes_kept", format!("{}, which the next generation lacks", what()));
        }
        self.acknowledged.insert(write);
    }

    /// Checks that `disk` has every acknowledged write.
    pub fn require_all(&mut self, node: usize, disk: &BTreeSet<u64>) {
        if let Some(write) = self.acknowledged.difference(disk).next().copied() {
            self.violate("writes_kept", format!("node {node} lacks the acknowledged write {write}"));
        }
    }

    pub fn violate(&mut self, invariant: &'static str, what: String) {
        self.violations.entry(invariant).or_insert(what);
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.iter().map(|(invariant, what)| format!("{invariant}: {what}")).collect()
    }
}
