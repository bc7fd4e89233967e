//! A short chaos run as part of the test suite. For a longer one or another seed: `make chaos POINTS=200 SEED=1`.

use e2e::chaos;
use std::time::{SystemTime, UNIX_EPOCH};

/// One point per stage.
const POINTS: u64 = 12;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_when_nodes_are_killed() {
    // The seed changes daily. A failure prints it, and `make chaos SEED=...` replays the same points.
    let days = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set").as_secs() / 86_400;
    match chaos::run(days, POINTS, |line| println!("{line}")).await {
        Ok(tally) => println!("seed {days}: {tally:?}"),
        Err(error) => panic!("make chaos SEED={days} POINTS={POINTS}: {error:#}"),
    }
}
