//! In-memory index of task ids by state, so that listing a page costs time proportional to the page size.
//!
//! An id begins with its submission time, so id order is submission order.

use consensus_core::negotiation::TaskState;
use cpi::ids::TaskId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Task ids by state. Costs 16 bytes per task, plus B-tree overhead.
#[derive(Debug, Default)]
pub(super) struct TaskIndex {
    by_state: BTreeMap<TaskState, BTreeSet<TaskId>>,
}

impl TaskIndex {
    /// Moves a task to `state`. `before` is its previous state, if it was indexed.
    pub fn place(&mut self, id: TaskId, before: Option<TaskState>, state: TaskState) {
        if let Some(before) = before.filter(|before| *before != state) {
            self.remove(id, before);
        }
        self.by_state.entry(state).or_default().insert(id);
    }

    /// Removes a task that is indexed under `state`.
    pub fn remove(&mut self, id: TaskId, state: TaskState) {
        if let Some(ids) = self.by_state.get_mut(&state) {
            ids.remove(&id);
        }
    }

    /// Counts the tasks whose state matches `wanted`.
    pub fn count(&self, wanted: impl Fn(TaskState) -> bool) -> usize {
        self.of(wanted).map(BTreeSet::len).sum()
    }

    /// Returns up to `limit` tasks whose state matches `wanted`, newest first, starting after `before` if given.
    pub fn page(&self, wanted: impl Fn(TaskState) -> bool, before: Option<TaskId>, limit: usize) -> Vec<TaskId> {
        self.page_with_states(wanted, before, limit).into_iter().map(|(id, _)| id).collect()
    }

    /// Like [`Self::page`], with each task's state.
    pub fn page_with_states(
        &self,
        wanted: impl Fn(TaskState) -> bool,
        before: Option<TaskId>,
        limit: usize,
    ) -> Vec<(TaskId, TaskState)> {
        let end = before.map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = Vec::new();
        for (state, ids) in self.by_state.iter().filter(|(state, _)| wanted(**state)) {
            page.extend(ids.range((Bound::Unbounded, end)).rev().take(limit).map(|id| (*id, *state)));
        }
        // A stable sort merges the sorted runs.
        page.sort_by(|a, b| b.cmp(a));
        page.truncate(limit);
        page
    }

    /// Returns up to `limit` ended tasks newer than `after`, oldest first.
    pub fn oldest_ended(&self, after: Option<TaskId>, limit: usize) -> Vec<TaskId> {
        let mut oldest: Vec<TaskId> = Vec::new();
        for ids in self.of(TaskState::is_ended) {
            match after {
                None => oldest.extend(ids.iter().take(limit)),
                Some(after) => {
                    oldest.extend(ids.range((Bound::Excluded(after), Bound::Unbounded)).take(limit));
                }
            }
        }
        oldest.sort_unstable();
        oldest.truncate(limit);
        oldest
    }

    fn of(&self, wanted: impl Fn(TaskState) -> bool) -> impl Iterator<Item = &BTreeSet<TaskId>> {
        self.by_state.iter().filter(move |(state, _)| wanted(**state)).map(|(_, ids)| ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u8) -> TaskId {
        TaskId([n; 16])
    }

    #[test]
    fn pages_walk_all_states_newest_first() {
        let mut index = TaskIndex::default();
        for n in 1..=9 {
            index.place(id(n), None, TaskState::Pending);
        }
        for n in [2, 4, 6] {
            index.place(id(n), Some(TaskState::Pending), TaskState::Succeeded);
        }
        index.place(id(3), Some(TaskState::Pending), TaskState::Failed);
        assert_eq!(index.count(|_| true), 9);
        assert_eq!(index.count(TaskState::is_ended), 4);
        assert_eq!(index.page(|_| true, None, 4), [9, 8, 7, 6].map(id));
        assert_eq!(index.page(|_| true, Some(id(6)), 9), [5, 4, 3, 2, 1].map(id));
        assert_eq!(index.page(|state| state == TaskState::Succeeded, None, 2), [6, 4].map(id));
        assert_eq!(index.oldest_ended(None, 3), [2, 3, 4].map(id));
        assert_eq!(index.oldest_ended(Some(id(3)), 3), [4, 6].map(id));
        index.remove(id(2), TaskState::Succeeded);
        assert_eq!(index.count(TaskState::is_ended), 3);
    }
}
