//! Announces this node's stop, and keeps the node up until its peers and backends have acted on that.

use super::error::HandleError;
use super::handle::NegotiationHandle;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Attempt, Negotiator};
use std::time::Duration;
use tokio::time::sleep;

/// The pauses after each announcement to the members that have not responded, in ms.
const PAUSES_MS: [u64; 7] = [20, 80, 200, 400, 600, 800, 900];
/// The time that backends get to pass on the extended leases: at least, for each run, and at most.
const DELIVERY_MS: (u64, u64, u64) = (1_000, 5, 10_000);

impl NegotiationHandle {
    /// Announces that this node stops for at most `length`. Returns the runs that continue meanwhile, each with the end
    /// of its lease. The node accepts no work afterwards.
    pub async fn announce_stop(&self, length: Duration) -> Result<Vec<(Attempt, Timestamp)>, HandleError> {
        for (round, pause_ms) in PAUSES_MS.into_iter().enumerate() {
            self.update(move |machine, now| machine.announce_stop(now, length.as_millis() as u64)).await?;
            sleep(Duration::from_millis(pause_ms)).await;
            // The second round also reaches a member that was still connecting.
            if round > 0 && self.inspect(Negotiator::is_stop_noted).await? {
                break;
            }
        }
        let runs = self.inspect(|machine| machine.provider().leases().count() as u64).await?;
        if runs > 0 {
            sleep(Duration::from_millis((DELIVERY_MS.0 + runs * DELIVERY_MS.1).min(DELIVERY_MS.2))).await;
        }
        let extended = self.update(|machine, now| machine.provider().extended_runs(now)).await?;
        tracing::info!(length_s = length.as_secs(), runs, extended = extended.len(), "announced a planned stop");
        Ok(extended)
    }
}
