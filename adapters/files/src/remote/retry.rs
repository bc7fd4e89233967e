//! Paces the attempts at one request, and decides when to give up.

use super::http::Failure;
use cpi::reason::Reason;
use std::time::{Duration, Instant};

const FIRST_DELAY: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(8);
/// The longest `Retry-After` that is obeyed in full.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10 * 60);

/// A request is repeated until it has used both its attempts and its time.
#[derive(Debug, Clone, Copy)]
pub struct RetryPolicy {
    /// Failures in a row.
    pub attempts: u32,
    /// The time since the first of them.
    pub outage_max: Duration,
    /// Replaces `outage_max` if the server has asked for a later attempt.
    pub rate_limited_max: Duration,
}

/// The failures since a request last made progress.
#[derive(Debug, Default)]
pub struct Retries {
    failures: u32,
    failing_since: Option<Instant>,
}

impl Retries {
    /// Waits for the next attempt, with exponential backoff, or returns the reason if there will be none.
    pub async fn after(&mut self, failure: Failure, policy: RetryPolicy) -> Result<(), Reason> {
        let (reason, retry_after) = match failure {
            Failure::Permanent(reason) => return Err(reason),
            Failure::Transient { reason, retry_after } => (reason, retry_after),
        };

        self.failures += 1;
        let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let time_max = if retry_after.is_zero() { policy.outage_max } else { policy.rate_limited_max };
        if self.failures >= policy.attempts && failing_for >= scaled(time_max) {
            return Err(Reason::new(reason.code, format!("{} ({} attempts)", reason.detail, self.failures)));
        }

        let delay = FIRST_DELAY.saturating_mul(2_u32.saturating_pow(self.failures - 1)).min(DELAY_MAX);
        tokio::time::sleep(scaled(delay.max(retry_after.min(RETRY_AFTER_MAX)))).await;
        Ok(())
    }
}

/// Shortens waits in unit tests.
fn scaled(duration: Duration) -> Duration {
    if cfg!(test) { duration / 100 } else { duration }
}
