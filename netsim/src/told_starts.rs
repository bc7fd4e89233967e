//! Accuracy of start estimates: compares the interval that `task explain` shows for a queued task with its actual
//! start.

use crate::distribution::Distribution;
use crate::metrics::TaskFacts;
use crate::trace::number;
use crate::world::World;
use consensus_core::negotiation::Message;
use cpi::ids::TaskId;
use serde::{Deserialize, Serialize};

/// Statistics of queued tasks that got a start estimate and then started. Only each task's first estimate counts,
/// because it predicts furthest ahead.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct StartEstimates {
    /// Number of such tasks.
    pub count: usize,
    /// Other tasks that waited more than ten seconds without getting an estimate.
    #[serde(default)]
    pub untold: usize,
    /// Share that started within the estimated interval.
    pub inside: f64,
    /// Share that started before it.
    pub early: f64,
    /// Share that started after it.
    pub late: f64,
    /// Interval lengths in ms. A long interval is easy to hit but uninformative.
    pub interval_ms: Distribution,
}

impl StartEstimates {
    /// Computes the statistics for `facts`.
    pub fn of(facts: &[TaskFacts]) -> Self {
        let started = facts.iter().filter(|task| task.started_us > 0);
        let estimates: Vec<(u64, (u64, u64))> =
            started.filter_map(|task| Some((task.started_us, task.told_start_us?))).collect();
        let waited = |task: &TaskFacts| task.started_us > task.submitted_us + 10_000_000;
        let share = |wanted: &dyn Fn(u64, (u64, u64)) -> bool| {
            estimates.iter().filter(|(at, interval)| wanted(*at, *interval)).count() as f64
                / estimates.len().max(1) as f64
        };
        Self {
            count: estimates.len(),
            untold: facts.iter().filter(|task| task.told_start_us.is_none() && waited(task)).count(),
            inside: share(&|at, (low, high)| (low..=high).contains(&at)),
            early: share(&|at, (low, _)| at < low),
            late: share(&|at, (_, high)| at > high),
            interval_ms: Distribution::of(
                estimates.iter().map(|(_, (low, high))| (high - low) as f64 / 1000.0).collect(),
            ),
        }
    }
}

/// The task that a decline refers to. A decline may include the provider's estimate of when it could start the task.
pub(crate) fn declined(message: &Message) -> Option<TaskId> {
    match message {
        Message::Decline(decline) => Some(decline.task),
        _ => None,
    }
}

impl World {
    /// Records the start estimate that the origin would show for a queued task, unless one is already recorded.
    pub(crate) fn note_start_estimate(&mut self, index: usize, task: TaskId) {
        let Some(facts) = self.metrics.tasks.get_mut(number(task) as usize) else { return };
        if facts.started_us > 0 || facts.told_start_us.is_some() {
            return;
        }
        let node = &self.nodes[index];
        let Some(machine) = &node.machine else { return };
        let now = node.clock.now(self.now_us).mono;
        let expected = machine.queue_place(task).and_then(|place| place.expected);
        // A node does not show an estimate that is already in the past.
        if let Some(expected) = expected.filter(|expected| expected.high > now) {
            facts.told_start_us = Some((node.clock.when(expected.low), node.clock.when(expected.high)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_are_classified_as_within_before_or_after_the_estimate() {
        let task =
            |started_us, estimate_us| TaskFacts { started_us, told_start_us: estimate_us, ..TaskFacts::default() };
        let interval = Some((2_000, 4_000));
        let facts = [
            task(1_999, interval),
            task(2_000, interval),
            task(4_000, interval),
            task(4_001, interval),
            // One task never started and one has no estimate, so neither is counted.
            task(0, interval),
            task(3_000, None),
        ];
        let stats = StartEstimates::of(&facts);
        assert_eq!((stats.count, stats.inside, stats.early, stats.late), (4, 0.5, 0.25, 0.25));
        assert_eq!(stats.interval_ms.p50, 2.0);
        assert_eq!(StartEstimates::of(&facts[4..]), StartEstimates::default());
    }
}
