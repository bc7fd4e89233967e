//! The leader's record of how long each replica has been reachable or not, and how often it was lost.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// A replica that was lost this often within [`OUTAGES_WINDOW`] does not count as one that stays up.
const OUTAGES_MAX: usize = 3;
const OUTAGES_WINDOW: Duration = Duration::from_secs(24 * 3600);

/// What is known of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Presence {
    /// How long it has been reachable, or unreachable.
    pub unchanged_for: Duration,
    /// Whether it keeps failing.
    pub is_unsteady: bool,
}

#[derive(Default)]
struct History {
    /// Whether it is reachable, and since when. `None` while this node does not lead.
    current: Option<(bool, Instant)>,
    outages: VecDeque<Instant>,
}

/// The histories, by Raft id.
#[derive(Default)]
pub struct Uptimes(BTreeMap<u64, History>);

impl Uptimes {
    /// Records whether replica `id` is reachable at `now`.
    pub fn observe(&mut self, id: u64, is_reachable: bool, now: Instant) -> Presence {
        let history = self.0.entry(id).or_default();
        if matches!(history.current, Some((true, _))) && !is_reachable {
            history.outages.push_back(now);
        }
        while history.outages.len() > OUTAGES_MAX
            || history.outages.front().is_some_and(|at| now.duration_since(*at) > OUTAGES_WINDOW)
        {
            history.outages.pop_front();
        }

        let unchanged = history.current.filter(|(was_reachable, _)| *was_reachable == is_reachable);
        let (_, since) = *history.current.insert(unchanged.unwrap_or((is_reachable, now)));
        Presence { unchanged_for: now.duration_since(since), is_unsteady: history.outages.len() >= OUTAGES_MAX }
    }

    /// Call it while this node does not lead. What it would see then may be its own outage.
    pub fn pause(&mut self) {
        for history in self.0.values_mut() {
            history.current = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_outages_make_a_replica_unsteady_for_a_day() {
        let start = Instant::now();
        let minute = |number: u32| start + number * Duration::from_secs(60);
        let mut uptimes = Uptimes::default();

        let unsteady: Vec<bool> = (0..7).map(|at| uptimes.observe(1, at % 2 == 0, minute(at)).is_unsteady).collect();
        assert_eq!(unsteady, [false, false, false, false, false, true, true]);

        let later = uptimes.observe(1, true, minute(6) + OUTAGES_WINDOW);
        assert_eq!(later, Presence { unchanged_for: OUTAGES_WINDOW, is_unsteady: false });
    }
}
