//! Has the ranks of a gang send the chunks of the checkpoints that the node has combined.
//!
//! Ranks that each sent their newest save, at their own speeds, might never have delivered the same one. So they send
//! only its descriptor at once, as workers do, and poll for the save that the node wants.

use crate::attend::result::reason_of;
use crate::gateway::RunnerGateway;
use crate::inner::Inner;
use crate::proto;
use crate::record::GatewayFolder;
use adapter_contract::chunks::{Part, PartName};
use adapter_contract::contract::{AdapterError, RunKey};
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use cpi::reason::{Reason, ReasonCode};
use std::io;
use std::time::Duration;

const DELIVERED: &str = "checkpoint-delivered";
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The node's latest request to a rank.
#[derive(Debug, Default)]
pub(crate) struct DeliveryRequest {
    /// The rank's checkpoint, or 0.
    sequence: u64,
    /// Why the rank cannot deliver it.
    refusal: Option<Reason>,
}

/// The last checkpoint whose chunks a rank has delivered, or 0.
pub(crate) fn last_delivered(folder: &GatewayFolder) -> u64 {
    let text = std::fs::read_to_string(folder.0.join(DELIVERED)).unwrap_or_default();
    text.parse().unwrap_or(0)
}

impl Inner {
    /// Returns `None` if the rank or its run has ended.
    fn with_delivery<T>(&self, key: &RunKey, rank: u32, work: impl FnOnce(&mut DeliveryRequest) -> T) -> Option<T> {
        let mut runs = lock(&self.runs);
        let run = runs.get_mut(key).filter(|run| !run.has_ended())?;
        let rank = run.gang.ranks.get_mut(rank as usize).filter(|rank| rank.end.is_none())?;
        Some(work(&mut rank.delivery))
    }

    /// Records a rank's report, and returns the checkpoint that it is to deliver, or 0. Blocking.
    pub fn poll_delivery(&self, key: &RunKey, poll: &proto::DeliveryPoll) -> io::Result<u64> {
        let folder = self.folder(key).rank(poll.rank);
        if poll.delivered > last_delivered(&folder) {
            replace_file(&folder.0.join(DELIVERED), poll.delivered.to_string().as_bytes())?;
        }

        let wanted = self.with_delivery(key, poll.rank, |request| {
            if poll.refused == request.sequence {
                request.refusal = reason_of(&poll.reason_code, &poll.reason_detail);
            }
            if request.refusal.is_some() { 0 } else { request.sequence }
        });
        Ok(wanted.unwrap_or(0))
    }
}

impl RunnerGateway {
    /// Waits until a rank has sent the chunks of `part`. A rank that ends skips to its last checkpoint, so the store
    /// must still check that it has them.
    pub async fn deliver(&self, key: RunKey, part: Part) -> Result<(), AdapterError> {
        // Outputs, and the checkpoints of a run on one server, arrive before their descriptors.
        let PartName::Checkpoint(sequence) = part.name else { return Ok(()) };
        if lock(&self.inner.runs).get(&key).is_none_or(|run| run.gang.is_one()) {
            return Ok(());
        }

        let folder = self.inner.folder(&key).rank(part.rank);
        self.inner.with_delivery(&key, part.rank, |request| *request = DeliveryRequest { sequence, refusal: None });
        loop {
            // In this order, because a rank reports its last delivery before it ends.
            let refusal = self.inner.with_delivery(&key, part.rank, |request| request.refusal.clone());
            if last_delivered(&folder) >= sequence {
                return Ok(());
            }

            let Some(refusal) = refusal else {
                let why = format!("rank {} ended before it had sent its files", part.rank);
                return Err(AdapterError::fatal(ReasonCode::RunLost, why));
            };
            if let Some(reason) = refusal {
                return Err(AdapterError { retryable: false, reason });
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
