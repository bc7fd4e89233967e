//! The provider's driver while a run lasts: polls the backend, and takes each checkpoint into the region's store.

use super::local::LocalTier;
use super::protocol::{Stage, advance};
use super::{Offer, TaskCheckpoints, blocking, remote};
use crate::records::copies::RunSaves;
use crate::service::now_ms;
use adapter_contract::contract::AdapterError;
use adapter_contract::job::CheckpointFound;
use adapter_files::delivery::Outage;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::HostInput;
use cpi::reason::ReasonCode;
use node_runs::custodians::{Checkpoint, SavingRun};
use node_runs::{checkpoint_has_work, store_checkpoint};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Bounds of the interval at which the backend is polled.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// Pause before another request to a backend that did not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which a checkpoint that could not be stored is tried again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// A gang whose ranks are at different steps for this long gets a warning.
const MISMATCH_SHOWN_AFTER: Duration = Duration::from_secs(120);
/// Attempts to read and store one checkpoint. The backend may replace it meanwhile.
const TRIES: u32 = 3;
/// How long further attempts wait for the store, and for a worker. A worker that has died delays the restart by that much.
const STORE_OUTAGE_MAX: Duration = Duration::from_secs(600);
const WORKER_OUTAGE_MAX: Duration = Duration::from_secs(15);
const OUTAGE_PAUSE: Duration = Duration::from_secs(2);

struct Driver<'a> {
    local: &'a LocalTier<'a>,
    run: &'a SavingRun,
    /// The sequence of the last checkpoint that was taken from the backend, or given up.
    sequence: u64,
    /// When the checkpoint with that sequence was given up, if it was.
    failed_at: Option<Instant>,
    /// Since when the backend has found only ranks at different steps.
    mismatched_at: Option<Instant>,
    /// The last failure that was added to the history.
    noted: String,
}

/// Stores and copies checkpoints until the run has ended and its last one is saved. No copy delays the next save.
pub(super) async fn save(service: &TaskCheckpoints, run: SavingRun, latest: &AtomicU64) {
    let task = run.lease.key.task;
    let local = LocalTier::open(service, &run.lease);
    let is_complete = CancellationToken::new();

    let driver =
        Driver { local: &local, run: &run, sequence: 0, failed_at: None, mismatched_at: None, noted: String::new() };
    let take_all = async {
        driver.take_all(latest).await;
        is_complete.cancel();
    };
    tokio::join!(take_all, remote::copy(&local, &is_complete));

    let service = service.clone();
    let saves = local.saves();
    if let Err(error) = blocking(move || service.make_spare(task, &saves)).await {
        tracing::warn!(task_id = %task, error, "failed to mark the checkpoint of an ended run as a spare copy");
    }
}

/// Records the failure of the attempt that `began`, and returns whether to wait for the outage's end.
fn may_pass(outage: &mut Outage, began: Instant, error: &AdapterError) -> bool {
    let limit = match error.reason.code {
        _ if !error.retryable => Duration::ZERO,
        ReasonCode::TransferFailed => STORE_OUTAGE_MAX,
        _ => WORKER_OUTAGE_MAX,
    };
    outage.note_failure(began.into_std(), Instant::now().into_std(), limit) < limit
}

/// The time up to which a checkpoint has the run's work, and up to which an interrupted run is charged.
fn date(before: &RunSaves, work_saves: Option<u64>, written_ms: u64) -> Timestamp {
    match before.newest {
        Some(previous) if work_saves.is_some() && work_saves == before.work_saves => previous.at,
        // Equal times mean that only logs have changed.
        Some(previous) if previous.at.0 == written_ms => Timestamp(written_ms + 1),
        _ => Timestamp(written_ms),
    }
}

impl Driver<'_> {
    async fn take_all(mut self, latest: &AtomicU64) {
        let run = self.run;
        if let Err(error) = self.start().await {
            tracing::warn!(task_id = %run.lease.key.task, error, "failed to record the checkpoint that a run continues");
        }

        if let Some(restored) = run.restored
            && checkpoint_has_work(self.local.service.fetcher.store(), run.lease.key, restored.digest).await
        {
            self.report_saved(Timestamp(0)).await;
        }

        let interval = (run.every / 4).clamp(POLL_INTERVAL.0, POLL_INTERVAL.1);
        while !run.ended.is_cancelled() {
            self.repeat_failed(REPEAT_INTERVAL);
            self.poll_backend().await;
            latest.fetch_max(self.sequence, Ordering::Relaxed);
            run.ended.run_until_cancelled(tokio::time::sleep(interval)).await;
        }

        self.repeat_failed(Duration::ZERO);
        self.poll_backend().await;
    }

    /// Continues after the checkpoint that was taken before this node restarted, or that the run started from.
    async fn start(&mut self) -> Result<(), String> {
        match self.local.saves().newest {
            Some(newest) => self.sequence = newest.sequence.saturating_sub(self.number_of(0)?),
            // It may not have reached another region yet.
            None if self.run.restored.is_some() && !self.local.saves().has_fallen_back => {
                let restored = self.run.restored;
                let changed = self.local.change(|saves| {
                    saves.newest = restored;
                    saves.work_saves = Some(0);
                });
                changed.await?;
            }
            None => {}
        }
        Ok(())
    }

    /// Records on the lease that the task has a checkpoint, with the run's work up to `at`.
    async fn report_saved(&self, at: Timestamp) {
        let input = HostInput::Saved(self.run.lease.key, at);
        let negotiation = &self.local.service.peers.negotiation;
        let _ = negotiation.update(move |machine, now| machine.handle_host(now, input)).await;
    }

    /// Makes the next poll try again a checkpoint that was given up at least `ago`. There may be space for it now.
    fn repeat_failed(&mut self, ago: Duration) {
        if self.failed_at.take_if(|at| at.elapsed() >= ago).is_some() {
            self.sequence = self.sequence.saturating_sub(1);
        }
    }

    async fn note(&mut self, text: String) {
        if std::mem::replace(&mut self.noted, text.clone()) != text {
            self.local.note(text).await;
        }
    }

    /// Takes the backend's next checkpoint, if it has one.
    async fn poll_backend(&mut self) {
        let (run, key) = (self.run, self.run.lease.key);
        let mut outage = Outage::default();
        for attempt in 1.. {
            let found = match run.adapter.checkpoint(key, self.sequence).await {
                Ok(Some(found)) => found,
                Ok(None) => return,
                Err(error) if error.retryable && run.ended.is_cancelled() && attempt < TRIES => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    node_runs::wait_for_backend(run.adapter.as_ref(), key).await;
                    continue;
                }
                Err(error)
                    if error.reason.code == ReasonCode::OutputMissing
                        && !error.retryable
                        && !run.ended.is_cancelled() =>
                {
                    if self.mismatched_at.get_or_insert_with(Instant::now).elapsed() >= MISMATCH_SHOWN_AFTER {
                        self.note(format!("no checkpoint is being saved: {}", error.reason.detail)).await;
                    }
                    return;
                }
                // The run's end reports the lost machine.
                Err(error) if error.reason.code == ReasonCode::RunLost && !error.retryable => return,
                Err(error) => {
                    tracing::warn!(task_id = %key.task, fence = %key.fence, %error, "failed to poll a run's checkpoint");
                    if error.reason.code == ReasonCode::OutputMissing && !error.retryable {
                        self.note(format!("no checkpoint was saved at the end: {}", error.reason.detail)).await;
                    } else if run.ended.is_cancelled() || error.reason.code == ReasonCode::DiskFull {
                        self.note(format!("failed to read the run's last checkpoint: {error}")).await;
                    }
                    return;
                }
            };
            self.mismatched_at = None;
            let sequence = found.sequence;
            let began = Instant::now();
            match self.take(found).await {
                Ok(()) => {
                    self.failed_at = None;
                    self.noted.clear();
                }
                Err(_) if attempt < TRIES => continue,
                Err(error) if may_pass(&mut outage, began, &error) => {
                    tokio::time::sleep(OUTAGE_PAUSE).await;
                    continue;
                }
                Err(error) => {
                    let why = &error.reason.detail;
                    self.failed_at = Some(Instant::now());
                    let number = self.number_of(sequence).unwrap_or(sequence);
                    self.note(format!("failed to save checkpoint {number}: {why}")).await;
                }
            }
            self.sequence = sequence;
            return;
        }
    }

    /// A backend counts each run's checkpoints from 1, while a task's numbers go on rising.
    fn number_of(&self, sequence: u64) -> Result<u64, String> {
        let base =
            self.local.service.records().checkpoint_base(self.run.lease.key).map_err(|error| error.to_string())?;
        Ok(base.saturating_add(sequence))
    }

    /// Stores and pins a checkpoint. The previous one is deleted, unless it is being copied or is the last saved one.
    async fn take(&self, found: CheckpointFound) -> Result<(), AdapterError> {
        let failed = |why: String| AdapterError::fatal(ReasonCode::Internal, why);
        let service = self.local.service;
        let key = self.run.lease.key;
        let sequence = self.number_of(found.sequence).map_err(failed)?;
        let stored = store_checkpoint(service.fetcher.store(), self.run.adapter.as_ref(), key, found).await?;

        // If this run fails too, the newer checkpoint must still be the task's latest.
        if self.local.saves().has_fallen_back && stored.saves == Some(0) {
            return Ok(());
        }

        let written_ms = now_ms().saturating_sub(stored.age.as_millis() as u64);
        let checkpoint = Checkpoint {
            fence: key.fence,
            sequence,
            provider: service.peers.mesh.me(),
            digest: stored.digest,
            size_bytes: stored.size_bytes,
            at: date(&self.local.saves(), stored.saves, written_ms),
        };
        let changed = self.local.change(|saves| {
            advance(&mut saves.newest, checkpoint);
            saves.work_saves = stored.saves;
        });
        changed.await.map_err(failed)?;
        if stored.has_work {
            self.report_saved(checkpoint.at).await;
        }

        if self.local.is_custodian()
            && let Err(error) =
                service.offer(checkpoint.provider, Offer::of_copy(key, checkpoint, Stage::Offered)).await
        {
            tracing::debug!(task_id = %key.task, error, "failed to record a checkpoint of this region; will retry");
        }

        // Spot runs with a recent checkpoint are preempted first.
        let _ = service.peers.negotiation.update(move |machine, now| machine.note_own_checkpoint(now, key)).await;
        Ok(())
    }
}
