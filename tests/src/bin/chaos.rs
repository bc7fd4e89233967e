//! Runs the chaos test: `chaos --points 200 --seed 1`. A failure prints its seed, which reproduces the same kill
//! points.

use e2e::chaos::Audited;
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let (mut points, mut seed) = (200, 1);
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments.next().and_then(|value| value.parse().ok());
        match (name.as_str(), value) {
            ("--points", Some(value)) => points = value,
            ("--seed", Some(value)) => seed = value,
            _ => {
                eprintln!("usage: chaos [--points N] [--seed N]");
                return ExitCode::from(2);
            }
        }
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("chaos: {error}");
            return ExitCode::FAILURE;
        }
    };
    let begin = Instant::now();
    match runtime.block_on(e2e::chaos::run(seed, points, |line| println!("{line}"))) {
        Ok(tally) => {
            for (stage, hits) in &tally.by_stage {
                println!("  {stage:<14} {hits} points");
            }
            println!("last task event before each kill:");
            for (event, hits) in &tally.struck_after {
                println!("  {event:<14} {hits} points");
            }
            println!(
                "seed {seed}: {points} points, {} kills in {:.0?}; verified {} tasks, {} committed writes and {} pending writes; nothing acknowledged was lost, no task has two results; \
                 the slowest restart took {:.1?}",
                tally.kills,
                begin.elapsed(),
                tally.tasks,
                tally.committed,
                tally.waiting,
                tally.slowest_return
            );
            let Audited { confirmed, uncharged, disputes } = &tally.billing;
            println!(
                "the ledgers agree: {confirmed} receipts are countersigned, {} are disputed; crashes left {uncharged} tasks uncharged",
                disputes.len()
            );
            disputes.iter().for_each(|dispute| println!("  {dispute}"));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("CHAOS FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}
