//! On-demand fetching of the results of a task that another custodian closed.
//!
//! A transfer outlives the request that started it, because resuming one requires rereading the bytes already received.

use crate::negotiation::{ResultFetcher, fetch_each};
use consensus_core::negotiation::FileRef;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// How long one request waits for a transfer.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a transfer's outcome is cached, so that a polling reader does not miss it.
const OUTCOME_KEPT: Duration = Duration::from_secs(10);
/// Maximum transfers in flight or cached. Further readers get `busy`.
const TRANSFERS_MAX: usize = 1_024;

type Transfers = BTreeMap<(TaskId, Vec<ContentDigest>), watch::Receiver<Option<Result<(), Reason>>>>;

/// Result transfers, shared between the readers that wait for them.
pub struct Arrivals {
    pub(super) fetcher: Arc<dyn ResultFetcher>,
    transfers: Arc<Mutex<Transfers>>,
}

impl Arrivals {
    /// Creates an empty set of transfers that uses `fetcher`.
    pub fn new(fetcher: Arc<dyn ResultFetcher>) -> Self {
        Self { fetcher, transfers: Arc::default() }
    }

    /// Fetches each of `files` from the first of `sources` that has it. A file that no source has is skipped.
    ///
    /// # Errors
    /// `busy` while the transfer is in flight; otherwise the failure of a source that may have a missing file.
    pub async fn ensure_fetched(&self, task: TaskId, sources: Vec<MemberId>, files: &[FileRef]) -> Result<(), Reason> {
        if files.iter().all(|file| self.fetcher.keeps(task, &file.digest)) {
            return Ok(());
        }
        let busy = || Reason::new(ReasonCode::Busy, "the results are still being fetched from another custodian");
        let mut outcome = {
            let key = (task, files.iter().map(|file| file.digest).collect());
            let mut transfers = self.transfers.lock().unwrap_or_else(PoisonError::into_inner);
            if transfers.len() >= TRANSFERS_MAX && !transfers.contains_key(&key) {
                return Err(busy());
            }
            let begun = transfers.entry(key).or_insert_with_key(|key| {
                let (sender, outcome) = watch::channel(None);
                let (fetcher, transfers) = (Arc::clone(&self.fetcher), Arc::clone(&self.transfers));
                let (key, files) = (key.clone(), files.to_vec());
                spawn_task(async move {
                    sender.send_replace(Some(fetch_each(&*fetcher, task, &sources, files).await));
                    tokio::time::sleep(OUTCOME_KEPT).await;
                    transfers.lock().unwrap_or_else(PoisonError::into_inner).remove(&key);
                });
                outcome
            });
            begun.clone()
        };
        let _ = tokio::time::timeout(WAIT_TIMEOUT, outcome.wait_for(Option::is_some)).await;
        outcome.borrow().clone().unwrap_or_else(|| Err(busy()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_artifacts::Transfer;

    const TASK: TaskId = TaskId([1; 16]);
    const DEAD: MemberId = MemberId(1);
    const EMPTY: MemberId = MemberId(2);
    const KEEPER: MemberId = MemberId(3);

    /// Custodians that respond more slowly than a request waits. Records which were asked.
    #[derive(Default)]
    struct Slow(Mutex<Vec<MemberId>>);

    #[async_trait::async_trait]
    impl ResultFetcher for Slow {
        fn has(&self, _: &ContentDigest) -> bool {
            false
        }

        async fn fetch_results(&self, _: TaskId, from: MemberId, _: Vec<FileRef>) -> Result<Transfer, Reason> {
            self.0.lock().unwrap().push(from);
            tokio::time::advance(WAIT_TIMEOUT + Duration::from_millis(500)).await;
            match from {
                DEAD => Err(ReasonCode::PeerUnreachable.into()),
                EMPTY => Err(ReasonCode::RunLost.into()),
                _ => Ok(Transfer::default()),
            }
        }
    }

    /// Polls for two files. Returns the final result and the custodians that were asked.
    async fn read(sources: &[MemberId]) -> (Result<(), ReasonCode>, Vec<MemberId>) {
        let slow = Arc::new(Slow::default());
        let arrivals = Arrivals::new(slow.clone());
        let files = [1, 2].map(|n| FileRef { path: n.to_string(), digest: ContentDigest([n; 32]), size_bytes: 1 });
        let ensure_fetched =
            || async { arrivals.ensure_fetched(TASK, sources.to_vec(), &files).await.map_err(|reason| reason.code) };
        let mut result = ensure_fetched().await;
        assert_eq!(result, Err(ReasonCode::Busy));
        for _ in 0..10 {
            result = ensure_fetched().await;
        }
        (result, slow.0.lock().unwrap().clone())
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_outlives_its_request_and_skips_a_dead_custodian() {
        assert_eq!(read(&[DEAD, EMPTY, KEEPER]).await, (Ok(()), vec![DEAD, EMPTY, KEEPER, KEEPER]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_is_lost_only_if_every_source_reports_it_lost() {
        assert_eq!(read(&[EMPTY]).await, (Ok(()), vec![EMPTY, EMPTY]));
        assert_eq!(read(&[DEAD, EMPTY]).await, (Err(ReasonCode::PeerUnreachable), vec![DEAD, EMPTY]));
    }
}
