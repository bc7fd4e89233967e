//! Maintenance reservations as time limits. Slurm does not start a job whose limit reaches into one.
//!
//! Source: Slurm, "Advanced Resource Reservation Guide". Times are seconds since 1970.

use super::answers::Reservation;
use super::reservation::lists;

const DAY_SECONDS: i64 = 86_400;
/// The flags of a recurring reservation, each with the longest time from one start to the next.
const PERIODS: [(&str, i64); 5] = [
    ("HOURLY", 3_600),
    ("DAILY", DAY_SECONDS),
    ("WEEKDAY", 3 * DAY_SECONDS),
    ("WEEKEND", 6 * DAY_SECONDS),
    ("WEEKLY", 7 * DAY_SECONDS),
];

/// The reservations as the jobs of one pool meet them.
pub(super) struct Maintenance<'a> {
    pub reservations: &'a [Reservation],
    /// The reservation that the pool's jobs run in.
    pub own: Option<&'a str>,
    pub now: i64,
}

impl Maintenance<'_> {
    /// The longest job, in minutes, that fits between two recurrences on `ranks` of `nodes`. `None` if any job does.
    pub fn gap_minutes(&self, nodes: &[&str], ranks: u32) -> Option<u64> {
        let gap = self.longest(nodes, ranks, |reservation| {
            if reservation.has_flag("TIME_FLOAT") {
                return Some(reservation.start_time.saturating_sub(self.now));
            }
            let (_, period) = PERIODS.iter().find(|(flag, _)| reservation.has_flag(flag))?;
            Some(period.saturating_sub(reservation.end_time.saturating_sub(reservation.start_time)))
        })?;

        // Nodes come back late, so a job as long as the whole gap would never start.
        Some(minutes(gap - gap / 20).max(1))
    }

    /// The longest job, in minutes, that `ranks` of `nodes` can start now. `None` if no reservation is ahead.
    pub fn minutes_left(&self, nodes: &[&str], ranks: u32) -> Option<u64> {
        let next = self.longest(nodes, ranks, |ahead| (ahead.end_time > self.now).then_some(ahead.start_time));
        let own = self.reservations.iter().find(|reservation| self.is_own(reservation) && reservation.end_time > 0);
        let end = next.into_iter().chain(own.map(|own| own.end_time)).min()?;

        // Slurm takes a moment to start the job.
        Some(minutes(end.saturating_sub(self.now)).saturating_sub(1))
    }

    fn is_own(&self, reservation: &Reservation) -> bool {
        self.own == Some(reservation.name.as_str())
    }

    /// The highest value that `ranks` of `nodes` all reach, where a node has the lowest `bound` of its reservations.
    fn longest(&self, nodes: &[&str], ranks: u32, bound: impl Fn(&Reservation) -> Option<i64>) -> Option<i64> {
        let blocks = |one: &&Reservation| !self.is_own(one) && (one.has_flag("MAINT") || one.has_flag("ALL_NODES"));
        let blocking: Vec<&Reservation> = self.reservations.iter().filter(blocks).collect();

        let of_node = |node: &&str| {
            let covering = blocking.iter().copied().filter(|reservation| lists(&reservation.node_list, node));
            covering.filter_map(&bound).min().unwrap_or(i64::MAX)
        };
        let mut values: Vec<i64> = nodes.iter().map(of_node).collect();
        values.sort_unstable();
        values.into_iter().nth_back(ranks.saturating_sub(1) as usize).filter(|value| *value < i64::MAX)
    }
}

fn minutes(seconds: i64) -> u64 {
    u64::try_from(seconds / 60).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [&str; 3] = ["n1", "n2", "n3"];

    /// A reservation of four hours that is named after its nodes.
    fn reservation(nodes: &str, start_hour: i64, flags: &[&str]) -> Reservation {
        let record = serde_json::json!({ "name": nodes, "node_list": nodes, "flags": flags,
            "start_time": start_hour * 3_600, "end_time": (start_hour + 4) * 3_600 });
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn a_job_is_limited_only_by_the_nodes_that_it_cannot_avoid() {
        let reservations = [
            reservation("n1", 2, &["MAINT", "DAILY"]),
            reservation("n[1-2]", 10, &["MAINT"]),
            reservation("n3", 1, &["DAILY"]),
        ];
        let ahead = Maintenance { reservations: &reservations, own: None, now: 0 };
        assert_eq!([1, 2, 3].map(|ranks| ahead.minutes_left(&NODES, ranks)), [None, Some(599), Some(119)]);
        assert_eq!([2, 3].map(|ranks| ahead.gap_minutes(&NODES, ranks)), [None, Some(19 * 60)]);

        let during = Maintenance { now: 3 * 3_600, ..ahead };
        assert_eq!(during.minutes_left(&NODES, 3), Some(0));
    }

    #[test]
    fn the_pools_own_reservation_limits_by_its_end() {
        let reservations = [reservation("n[1-3]", 0, &["ALL_NODES", "WEEKLY"])];
        let inside = Maintenance { reservations: &reservations, own: Some("n[1-3]"), now: 3_600 };
        assert_eq!((inside.minutes_left(&NODES, 2), inside.gap_minutes(&NODES, 2)), (Some(179), None));
    }
}
