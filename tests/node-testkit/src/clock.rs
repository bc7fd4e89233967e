//! A wall clock that follows tokio's paused time.

use consensus_base::time::Timestamp;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// One second.
pub const SECOND: Duration = Duration::from_secs(1);
/// One minute.
pub const MINUTE: Duration = Duration::from_secs(60);
/// One hour.
pub const HOUR: Duration = Duration::from_secs(3600);
/// One day.
pub const DAY: Duration = Duration::from_secs(86_400);

/// The end of January 2027 in UTC. Tests begin about a week earlier.
pub const MONTH_END: Timestamp = Timestamp(1_801_440_000_000);
/// Long enough for a round of each loop, and the exchange of receipts that follows.
const SETTLE: Duration = Duration::from_secs(5);

pub(crate) fn install() {
    node_api::time::TEST_CLOCK.get_or_init(|| now_ms);
}

fn now_ms() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(|| std::time::Instant::now().into());

    // A test's clock may have been paused before the origin was read.
    let first = Duration::from_millis(MONTH_END.0) - 7 * DAY;
    (Instant::now() + first - *ORIGIN).as_millis() as u64
}

/// Lets `duration` pass with every tick of every loop. Use it for up to a few minutes.
pub async fn run_for(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Lets `duration` pass, but the loops run only in its last five seconds. A call that is in flight times out.
pub async fn skip(duration: Duration) {
    tokio::time::advance(duration - SETTLE).await;
    run_for(SETTLE).await;
}
