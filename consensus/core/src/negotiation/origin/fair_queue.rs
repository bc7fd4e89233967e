//! A queue of tasks in fair-share order: by their project's load, then by priority and age within the project.

use cpi::ids::TaskId;
use std::collections::BTreeSet;

/// A project's index at this origin.
pub type ProjectId = usize;
/// A task's position in its project, by inverted priority and id, and that project.
pub type Rank = (u8, TaskId, ProjectId);

#[derive(Debug, Default)]
struct Lane {
    load: u128,
    tasks: BTreeSet<Rank>,
}

/// Tasks by project.
#[derive(Debug, Default)]
pub struct FairQueue {
    lanes: Vec<Lane>,
    /// The projects that have tasks, by load.
    order: BTreeSet<(u128, ProjectId)>,
    len: usize,
}

impl FairQueue {
    /// Applies a change to a project's lane, and updates the order.
    fn change<T>(&mut self, project: ProjectId, change: impl FnOnce(&mut Lane) -> T) -> T {
        if project >= self.lanes.len() {
            self.lanes.resize_with(project + 1, Lane::default);
        }
        let lane = &mut self.lanes[project];
        let entry = |lane: &Lane| (!lane.tasks.is_empty()).then_some((lane.load, project));
        let (before, len) = (entry(lane), lane.tasks.len());
        let result = change(lane);
        self.len = self.len + lane.tasks.len() - len;
        if entry(lane) != before {
            if let Some(before) = before {
                self.order.remove(&before);
            }
            self.order.extend(entry(lane));
        }
        result
    }

    pub fn set_load(&mut self, project: ProjectId, load: u128) {
        self.change(project, |lane| lane.load = load);
    }

    pub fn insert(&mut self, rank: Rank) {
        self.change(rank.2, |lane| lane.tasks.insert(rank));
    }

    /// Returns whether the task was queued.
    pub fn remove(&mut self, rank: &Rank) -> bool {
        self.change(rank.2, |lane| lane.tasks.remove(rank))
    }

    pub fn pop_first(&mut self) -> Option<Rank> {
        let (_, project) = *self.order.first()?;
        self.change(project, |lane| lane.tasks.pop_first())
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of projects that have tasks.
    pub fn projects(&self) -> usize {
        self.order.len()
    }

    /// The tasks of the same project that are ahead of `rank`.
    pub fn before(&self, rank: Rank) -> impl Iterator<Item = &Rank> {
        self.lanes.get(rank.2).into_iter().flat_map(move |lane| lane.tasks.range(..rank))
    }

    /// Up to `count` tasks: every project's first in fair-share order, then every project's second, and so on.
    pub fn front(&self, count: usize) -> Vec<Rank> {
        let lanes = self.order.iter().take(count);
        let mut lanes: Vec<_> = lanes.map(|(_, project)| self.lanes[*project].tasks.iter()).collect();
        let mut front = Vec::new();
        while front.len() < count && !lanes.is_empty() {
            lanes.retain_mut(|tasks| tasks.next().map(|rank| front.push(*rank)).is_some());
        }
        front.truncate(count);
        front
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn projects_go_by_load_and_their_tasks_by_priority() {
        let rank = |priority: u8, n, project| (100 - priority, TaskId([n; 16]), project);
        let (low, high, other) = (rank(50, 1, 0), rank(100, 2, 0), rank(0, 3, 2));
        let mut queue = FairQueue::default();
        [low, high, other].into_iter().for_each(|rank| queue.insert(rank));
        assert_eq!(queue.front(9), [high, other, low]);
        queue.set_load(0, 7);
        assert_eq!((queue.front(2), queue.before(low).count()), (vec![other, high], 1));
        assert_eq!(std::iter::from_fn(|| queue.pop_first()).collect::<Vec<_>>(), [other, high, low]);
        assert_eq!((queue.len(), queue.projects()), (0, 0));
    }
}
