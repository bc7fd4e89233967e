//! `netsim goodput --faults`: replays server faults and weekly reboots on a full pool of gangs.
//!
//! `cluster` models the servers and the jobs' progress, and `real` and `ideal` decide where jobs run.
//! `docs/internals/simulator.md` has the method.

mod cluster;
mod ideal;
mod real;
mod trace;

use super::{DAY_MS, GoodputArgs};
use cluster::{Cluster, JobKind, Totals};
use consensus_gang::Verdict;
use std::collections::BTreeSet;
use std::path::Path;

const SERVERS: u32 = 400;
/// The sizes of the gangs, each with the goodput that it must reach.
const TARGETS: [(u32, f64); 2] = [(8, 0.99), (64, 0.97)];
/// A shorter trace is followed by days without faults, so that the first gangs finish.
const REPLAY_MS_MIN: u64 = 15 * DAY_MS;

/// A scheduler's decision about the job with this number.
enum Order {
    Start { job: u64, servers: Vec<u32> },
    Fail { job: u64 },
}

/// How a run ended.
struct RunEnd {
    /// What its ranks and machines reported, in that order. Empty after a success.
    findings: Vec<Verdict>,
    wall_ms: u64,
    has_saved: bool,
}

trait Scheduler {
    /// Sets the clock, and runs the timers that are due.
    fn advance(&mut self, now_ms: u64);
    fn next_timeout_ms(&self) -> Option<u64>;
    fn submit(&mut self, job: u64, kind: JobKind);
    /// Replaces the servers that are out of service.
    fn close(&mut self, servers: BTreeSet<u32>);
    fn end_run(&mut self, job: u64, end: RunEnd);
    fn poll_order(&mut self) -> Option<Order>;
}

/// Prints the goodput of each size of gang. Fails if one misses its target, or if any task fails.
pub(super) fn run(path: &Path, args: &GoodputArgs) -> anyhow::Result<()> {
    let faults = trace::read(path)?;
    let last_ms = faults.last().map_or(0, |fault| fault.start_ms);
    let until_ms = args.days.map_or((last_ms + 1).next_multiple_of(DAY_MS).max(REPLAY_MS_MIN), |days| days * DAY_MS);

    let real = Cluster::new(&mut real::Real::new(args.seed), &faults, !args.unsaved_small_jobs).run(until_ms)?;
    let ideal = Cluster::new(&mut ideal::Ideal::default(), &faults, true).run(until_ms)?;

    let replayed = faults.iter().filter(|fault| fault.start_ms < until_ms).count();
    println!("{replayed} faults in {} days on {SERVERS} servers\n", until_ms / DAY_MS);
    println!("| servers | goodput | target | ideal scheduler | finished | failed | restarts | longest wait |");
    println!("|---|---|---|---|---|---|---|---|");

    let mut misses = Vec::new();
    for (ranks, target) in TARGETS {
        let totals = real.of(ranks);
        let Totals { finished, failed, restarts, .. } = totals;
        let [reached, target, best] = [totals.goodput(), target, ideal.of(ranks).goodput()].map(|share| 100.0 * share);
        let wait_min = totals.longest_wait_ms / 60_000;
        println!(
            "| {ranks} | {reached:.2} % | {target:.0} % | {best:.2} % | {finished} | {failed} | {restarts} | {wait_min} min |"
        );

        if reached < target {
            misses.push(format!("gangs of {ranks} servers reach {reached:.2} %, and their target is {target:.0} %"));
        }
    }

    let Totals { finished, failed, .. } = real.of(1);
    let allocated = 100.0 * real.allocated_ms as f64 / real.in_service_ms.max(1) as f64;
    println!(
        "\none-server jobs: {finished} finished, {failed} failed; {allocated:.1} % of the time in service was allocated"
    );

    if real.failed() > 0 {
        misses.push(format!("{} tasks failed, and none may", real.failed()));
    }
    anyhow::ensure!(misses.is_empty(), "{}", misses.join("; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::{HOUR_MS, MINUTE_MS};
    use super::*;

    #[test]
    fn a_gang_whose_server_dies_in_a_full_pool_continues_on_the_next_free_one() {
        let faults = [trace::Fault { start_ms: 3 * HOUR_MS, duration_ms: DAY_MS, server: 5 }];
        let real = Cluster::new(&mut real::Real::new(1), &faults, true).run(6 * HOUR_MS).unwrap();
        let ideal = Cluster::new(&mut ideal::Ideal::default(), &faults, true).run(6 * HOUR_MS).unwrap();

        assert_eq!((real.failed(), real.of(64).restarts, real.of(8).restarts), (0, 1, 0));
        // A one-server job ends every three minutes.
        assert!((MINUTE_MS..4 * MINUTE_MS).contains(&real.of(64).longest_wait_ms), "{:?}", real.of(64));
        assert_eq!((ideal.of(64).restarts, ideal.of(64).longest_wait_ms), (1, 0));

        // The sixth save was not safe yet, so one of the two gangs loses 30 minutes, and then restarts.
        let lost_ms = ideal.of(64).elapsed_ms - ideal.of(64).work_ms;
        assert!((36 * MINUTE_MS..38 * MINUTE_MS).contains(&lost_ms), "{lost_ms}");
    }
}
