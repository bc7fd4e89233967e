//! A fair queue: one FIFO for each key, served in turn.

use std::collections::{BTreeMap, VecDeque};

/// Items by key. Every key that has items gets one turn in each round.
#[derive(Debug)]
pub struct RoundRobin<K, T> {
    /// Never contains an empty FIFO.
    lanes: BTreeMap<K, VecDeque<T>>,
    /// The keys of `lanes`, in the order of their next turns.
    turns: VecDeque<K>,
    len: usize,
}

impl<K, T> Default for RoundRobin<K, T> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), turns: VecDeque::new(), len: 0 }
    }
}

impl<K: Ord + Clone, T> RoundRobin<K, T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn len_of(&self, key: &K) -> usize {
        self.lanes.get(key).map_or(0, VecDeque::len)
    }

    /// All keys that have items, each with their number.
    pub fn lengths(&self) -> impl Iterator<Item = (&K, usize)> {
        self.lanes.iter().map(|(key, lane)| (key, lane.len()))
    }

    pub fn push(&mut self, key: K, item: T) {
        let lane = self.lanes.entry(key).or_insert_with_key(|key| {
            self.turns.push_back(key.clone());
            VecDeque::new()
        });
        lane.push_back(item);
        self.len += 1;
    }

    /// Removes the oldest item of the key whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        let key = self.turns.pop_front()?;
        let lane = self.lanes.get_mut(&key)?;
        let item = lane.pop_front();
        self.len -= 1;
        if lane.is_empty() {
            self.lanes.remove(&key);
        } else {
            self.turns.push_back(key);
        }
        item
    }

    /// Removes the newest item of `key`.
    pub fn pop_newest(&mut self, key: &K) -> Option<T> {
        let lane = self.lanes.get_mut(key)?;
        let item = lane.pop_back();
        self.len -= 1;
        if lane.is_empty() {
            self.lanes.remove(key);
            self.turns.retain(|other| other != key);
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_take_turns_and_keep_their_own_order() {
        let mut queue = RoundRobin::default();
        for (key, item) in [('a', 1), ('a', 2), ('a', 3), ('a', 4), ('b', 5), ('c', 6), ('b', 7)] {
            queue.push(key, item);
        }
        assert_eq!(['a', 'c', 'c'].map(|key| queue.pop_newest(&key)), [Some(4), Some(6), None]);
        assert_eq!((queue.len(), queue.len_of(&'a')), (5, 3));
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [1, 5, 2, 7, 3]);
        assert_eq!((queue.len(), queue.lengths().count()), (0, 0));
    }
}
