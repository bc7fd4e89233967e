//! Waits for a backend that becomes unreachable before an ended run's last checkpoint and log have been read.

use adapter_contract::contract::{Adapter, RunKey};
use std::time::Duration;
use tokio::time::Instant;

/// Bounds one wait.
const WAIT_MAX: Duration = Duration::from_secs(20 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns once the backend responds about the run or gives it up, or after 20 minutes.
pub async fn wait_for_backend(adapter: &dyn Adapter, key: RunKey) {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX && adapter.status(key).await.is_err_and(|error| error.retryable) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
