//! Failover benchmark: a region that runs 1,000 tasks fails. Measures how fast the tasks restart elsewhere, and whether
//! they spread in proportion to capacity.

use super::in_words;
use crate::testing::{place, pool, task};
use crate::trace::Detail;
use crate::wan::Wan;
use crate::world::World;
use consensus_core::negotiation::{Input, NegotiationConfig};
use cpi::task::{Durability, TaskSpec};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

/// Number of 8-core servers in each surviving region, starting with region 1.
const SERVERS: [u32; 10] = [80, 100, 120, 140, 160, 180, 200, 220, 240, 260];

/// Runs one seed. Returns the p95 time to restart in seconds, the weighted mean deviation from a proportional spread
/// (over regions that expect at least 50 tasks), and the number of tasks restarted.
pub fn once(seed: u64, tasks: u64) -> anyhow::Result<(f64, f64, usize)> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let wan = Wan::random(SERVERS.len() + 1, 40, &mut rng);
    let dying = 0;
    let mut regions = vec![(place(0), vec![pool("p", (tasks as u32).div_ceil(8) + 1, 0)])];
    regions.extend(SERVERS.iter().enumerate().map(|(i, n)| (place(i + 1), vec![pool("p", *n, 0)])));
    let mut world = World::new(seed, wan, NegotiationConfig::default(), regions);
    let spec = TaskSpec { durability: Some(Durability::Quorum), ..task() };
    world.trace.set_detail(Detail::Off);
    world.invariants.every = 0;
    let living: Vec<usize> = (1..=SERVERS.len()).collect();
    let cordon = |world: &mut World, cordoned: bool| {
        for &node in &living {
            world.feed(node, Input::Cordon { pool: "p".to_owned(), cordoned });
        }
    };
    cordon(&mut world, true);
    world.run_until(3_000);
    for node in &mut world.nodes {
        node.run_ms = 3_600_000;
    }
    for number in 1..=tasks {
        let origin = living[(number % living.len() as u64) as usize];
        world.submit(origin, number, &spec);
        if number.is_multiple_of(20) {
            world.run_until(world.now_ms + 100);
        }
    }
    world.run_until(world.now_ms + 60_000);
    let there = world.metrics.tasks[1..].iter().filter(|t| t.accepted_us > 0 && t.winner == dying as u32).count();
    anyhow::ensure!(there as u64 == tasks, "only {there} of {tasks} tasks were placed in the failing region");
    cordon(&mut world, false);
    // Fail at a random point between renewals: the more recent the last renewal, the longer detection takes.
    world.run_until(world.now_ms + 15_000 + rng.random_range(0..world.config.renew_every_ms));
    let died_us = world.now_us;
    world.destroy(dying);
    world.run_until(world.now_ms + 240_000);
    let mut waits = Vec::new();
    let mut got = vec![0usize; SERVERS.len() + 1];
    for facts in &world.metrics.tasks[1..] {
        if facts.restarted_us > died_us {
            waits.push((facts.restarted_us - died_us) as f64 / 1e6);
            got[facts.placed_at as usize] += 1;
        }
    }
    waits.sort_by(f64::total_cmp);
    let p95 = waits.get((waits.len() as f64 * 0.95).ceil() as usize - 1).copied().unwrap_or(f64::MAX);
    let whole: u32 = SERVERS.iter().sum();
    let (mut off, mut expected_sum) = (0.0, 0.0);
    for (index, servers) in SERVERS.iter().enumerate() {
        let expected = waits.len() as f64 * f64::from(*servers) / f64::from(whole);
        if expected >= 50.0 {
            off += (got[index + 1] as f64 - expected).abs();
            expected_sum += expected;
        }
    }
    Ok((p95, off / expected_sum.max(1.0), waits.len()))
}

/// Runs all seeds and prints the results.
pub fn run(seeds: u64, tasks: u64) -> anyhow::Result<()> {
    let lives: Vec<_> = (1..=seeds).map(|seed| once(seed, tasks)).collect::<Result<_, _>>()?;
    let placed: usize = lives.iter().map(|run| run.2).min().unwrap_or(0);
    println!("{tasks} tasks in a failing region, {} surviving regions, {seeds} seeds", SERVERS.len());
    println!("  tasks restarted, worst seed              {placed}");
    println!(
        "  p95 from failure to restart, s           {}",
        in_words(&lives.iter().map(|l| l.0).collect::<Vec<_>>(), 1)
    );
    println!(
        "  weighted mean deviation from capacity, % {}",
        in_words(&lives.iter().map(|l| l.1 * 100.0).collect::<Vec<_>>(), 1)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_dead_regions_tasks_run_again_within_a_minute_and_in_proportion() {
        let (p95_s, deviation, placed) = super::once(1, 1_000).unwrap();
        assert!(placed == 1_000 && p95_s <= 60.0 && deviation <= 0.1, "{placed}, {p95_s} s, {deviation}");
    }
}
