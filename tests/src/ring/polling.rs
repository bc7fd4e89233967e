//! How often a condition is polled.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const INTERVAL_MIN: Duration = Duration::from_millis(20);
const INTERVAL_MAX: Duration = Duration::from_millis(200);

static IS_PROMPT: AtomicBool = AtomicBool::new(false);

/// Keeps the shortest interval in this process, for benchmarks that measure how long a wait takes.
pub fn poll_promptly() {
    IS_PROMPT.store(true, Ordering::Relaxed);
}

/// Sleeps until the next poll. Polls cost the CPU time that the nodes need, so a long wait polls less often.
pub(super) async fn pause(wait_began: Instant) {
    let longest = if IS_PROMPT.load(Ordering::Relaxed) { INTERVAL_MIN } else { INTERVAL_MAX };
    tokio::time::sleep((wait_began.elapsed() / 10).clamp(INTERVAL_MIN, longest)).await;
}
