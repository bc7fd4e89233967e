//! A timer queue with at most one timer per key and cheap rescheduling.

use consensus_base::table::Table;
use consensus_base::time::Monotonic;
use std::collections::BTreeSet;
use std::hash::Hash;

/// Deadlines by key.
#[derive(Debug, Clone)]
pub struct Timers<K> {
    due: BTreeSet<(Monotonic, K)>,
    of: Table<K, Monotonic>,
}

impl<K: Ord + Hash + Copy> Default for Timers<K> {
    fn default() -> Self {
        Self { due: BTreeSet::new(), of: Table::default() }
    }
}

impl<K: Ord + Hash + Copy> Timers<K> {
    /// Sets the key's timer; an earlier setting of the same key is replaced.
    pub fn arm(&mut self, key: K, at: Monotonic) {
        match self.of.insert(key, at) {
            Some(old) if old == at => return,
            Some(old) => drop(self.due.remove(&(old, key))),
            None => {}
        }
        self.due.insert((at, key));
    }

    /// Sets the key's timer unless it is already set.
    pub fn arm_once(&mut self, key: K, at: Monotonic) {
        if !self.of.contains_key(&key) {
            self.arm(key, at);
        }
    }

    /// Sets the key's timer unless it is already due sooner.
    pub fn arm_by(&mut self, key: K, at: Monotonic) {
        if self.of.get(&key).is_none_or(|set| at < *set) {
            self.arm(key, at);
        }
    }

    /// Cancels the key's timer.
    pub fn disarm(&mut self, key: K) {
        if let Some(old) = self.of.swap_remove(&key) {
            self.due.remove(&(old, key));
        }
    }

    /// The earliest deadline.
    pub fn next(&self) -> Option<Monotonic> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Takes the earliest key that is due by `now`.
    pub fn pop_due(&mut self, now: Monotonic) -> Option<K> {
        let &(at, key) = self.due.first()?;
        if at > now {
            return None;
        }
        self.due.pop_first();
        self.of.swap_remove(&key);
        Some(key)
    }
}
