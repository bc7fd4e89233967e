//! Eviction order of ended operations.

use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use std::collections::{BTreeMap, BTreeSet};

/// Ended operations, ordered by end time.
#[derive(Default)]
pub(super) struct Ended {
    order: BTreeSet<(Timestamp, TaskId)>,
    at: BTreeMap<TaskId, Timestamp>,
}

impl Ended {
    /// Records an operation's end. A release can end again after another poll; only its latest end is kept.
    pub(super) fn insert(&mut self, at: Timestamp, id: TaskId) {
        if let Some(before) = self.at.insert(id, at) {
            self.order.remove(&(before, id));
        }
        self.order.insert((at, id));
    }

    /// Removes and returns the oldest operations beyond the newest `kept`.
    pub(super) fn take_beyond(&mut self, kept: usize) -> Vec<TaskId> {
        let mut gone = Vec::new();
        while self.order.len() > kept {
            let Some((_, id)) = self.order.pop_first() else { break };
            self.at.remove(&id);
            gone.push(id);
        }
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_that_ends_again_is_evicted_by_its_latest_end() {
        let (looked_at, other) = (TaskId([1; 16]), TaskId([2; 16]));
        let mut ended = Ended::default();
        for (at, id) in [(1, looked_at), (2, other), (3, looked_at)] {
            ended.insert(Timestamp(at), id);
        }
        assert!(ended.take_beyond(2).is_empty());
        assert_eq!(ended.take_beyond(1), [other]);
    }
}
