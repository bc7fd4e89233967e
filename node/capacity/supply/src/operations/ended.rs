//! Eviction order of ended operations.

use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use std::collections::{BTreeMap, BTreeSet};

/// The most that the requests of ended operations take together. They must leave room in the escrow.
const BYTES_MAX: usize = 16 << 20;

/// Ended operations, ordered by end time.
#[derive(Default)]
pub(super) struct Ended {
    order: BTreeSet<(Timestamp, TaskId)>,
    /// The end of each, and the size of its request.
    at: BTreeMap<TaskId, (Timestamp, usize)>,
    bytes: usize,
}

impl Ended {
    /// Records an operation's end. A release can end again after another poll; only its latest end is kept.
    pub(super) fn insert(&mut self, at: Timestamp, id: TaskId, request_bytes: usize) {
        if let Some((before, bytes)) = self.at.insert(id, (at, request_bytes)) {
            self.order.remove(&(before, id));
            self.bytes -= bytes;
        }
        self.bytes += request_bytes;
        self.order.insert((at, id));
    }

    /// Removes and returns the oldest operations beyond the newest `kept`, or beyond [`BYTES_MAX`].
    pub(super) fn take_beyond(&mut self, kept: usize) -> Vec<TaskId> {
        let mut gone = Vec::new();
        while self.order.len() > kept || self.bytes > BYTES_MAX {
            let Some((_, id)) = self.order.pop_first() else { break };
            self.bytes -= self.at.remove(&id).map_or(0, |(_, bytes)| bytes);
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
            ended.insert(Timestamp(at), id, BYTES_MAX / 2);
        }
        assert!(ended.take_beyond(2).is_empty());
        assert_eq!(ended.take_beyond(1), [other]);

        ended.insert(Timestamp(4), other, BYTES_MAX);
        assert_eq!(ended.take_beyond(2), [looked_at]);
    }
}
