//! The provider's driver while a run lasts: polls the backend for checkpoints and offers each to the custodians.

use super::protocol::{CopyStatus, CustodianSet, Replication, Stage};
use super::{Request, TaskCheckpoints, blocking};
use crate::service::now_ms;
use adapter_contract::job::CheckpointFound;
use consensus_core::negotiation::{CheckpointMark, RunNote};
use consensus_core::time::Timestamp;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use node_artifacts::PinOwner;
use node_runs::custodians::{Checkpoint, SavingRun};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Bounds of the interval at which the backend is polled.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// Pause before another offer to a custodian that did not respond.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which a checkpoint is offered again, for custodians that joined or had no space.
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// A gang whose ranks are at different steps for this long gets a warning.
const MISMATCH_SHOWN_AFTER: Duration = Duration::from_secs(120);
/// Attempts to read and store one checkpoint. The backend may replace it meanwhile.
const TRIES: u32 = 3;
/// How long the end of a run waits for unreachable custodians, if its last checkpoint is not saved without them.
const END_WAIT_UNREACHABLE: Duration = Duration::from_secs(30 * 60);
/// How long the end of a run waits at most, plus the time to copy its checkpoint at [`SLOW_BYTES_PER_S`].
const END_WAIT_MAX: Duration = Duration::from_secs(3600);
const SLOW_BYTES_PER_S: u64 = 2_000_000;

type Offer<'a> = BoxFuture<'a, (MemberId, Stage, Option<(CopyStatus, CustodianSet)>)>;

struct Driver<'a> {
    service: &'a TaskCheckpoints,
    run: &'a SavingRun,
    current: Option<Replication>,
    offered_at: Instant,
    /// The sequence of the last checkpoint that was taken from the backend, or given up.
    sequence: u64,
    /// When the checkpoint with that sequence was given up, if it was.
    failed_at: Option<Instant>,
    /// Since when the backend has found only ranks at different steps.
    mismatched_at: Option<Instant>,
    /// The last failure that was added to the history.
    noted: String,
    /// Whether the failure to copy `current` is already recorded in the task's history.
    is_failure_shown: bool,
    /// The members that may fetch the run's pinned artifacts.
    readers: BTreeSet<MemberId>,
    in_flight: BTreeSet<MemberId>,
    offers: FuturesUnordered<Offer<'a>>,
}

/// Copies checkpoints until the run has ended and its last one is copied.
pub(super) async fn save(service: &TaskCheckpoints, run: SavingRun, latest: &AtomicU64) {
    let mut driver = Driver {
        service,
        run: &run,
        current: None,
        offered_at: Instant::now(),
        sequence: 0,
        failed_at: None,
        mismatched_at: None,
        noted: String::new(),
        is_failure_shown: false,
        readers: BTreeSet::new(),
        in_flight: BTreeSet::new(),
        offers: FuturesUnordered::new(),
    };
    // A custodian may have missed the checkpoint that the run started from.
    if let Some(restored) = run.restored {
        driver.begin(restored);
    }
    let interval = (run.every / 4).clamp(POLL_INTERVAL.0, POLL_INTERVAL.1);
    while !run.ended.is_cancelled() {
        if driver.current.as_ref().is_none_or(Replication::is_replaceable) {
            driver.repeat_failed(REPEAT_INTERVAL);
            driver.poll_backend().await;
            latest.fetch_max(driver.sequence, Ordering::Relaxed);
        }
        if driver.offered_at.elapsed() >= REPEAT_INTERVAL
            && let Some(current) = driver.current.as_ref().filter(|current| current.is_settled())
        {
            let checkpoint = current.checkpoint;
            driver.begin(checkpoint);
        }
        let next_poll = Instant::now() + interval;
        while driver.step(next_poll, true).await {}
    }
    driver.repeat_failed(Duration::ZERO);
    driver.poll_backend().await;
    let (ended, mut active) = (Instant::now(), Instant::now());
    while let Some(current) = &driver.current {
        let is_done = current.stage() == Stage::Saved || current.pending().is_empty();
        let (waited, limit) =
            (ended.elapsed(), END_WAIT_MAX + Duration::from_secs(current.checkpoint.size_bytes / SLOW_BYTES_PER_S));
        if !current.is_settled() {
            active = Instant::now();
        }
        if (current.is_settled() && (is_done || active.elapsed() >= END_WAIT_UNREACHABLE)) || waited >= limit {
            if !is_done {
                let text = format!(
                    "failed to copy {}: the custodians did not take it in time",
                    service.describe(&current.checkpoint)
                );
                driver.note(text).await;
            }
            return;
        }
        driver.step(Instant::now() + RETRY_PAUSE, false).await;
    }
}

impl Driver<'_> {
    fn custodians(&self) -> CustodianSet {
        let known = self.current.as_ref().map(|current| current.custodians.clone());
        known.unwrap_or_else(|| CustodianSet::assumed(self.run.lease.readers()))
    }

    fn begin(&mut self, checkpoint: Checkpoint) {
        self.current = Some(Replication::new(self.service.peers.mesh.me(), checkpoint, self.custodians()));
        self.offered_at = Instant::now();
        self.readers.clear();
        self.offers.clear();
        self.in_flight.clear();
    }

    /// Makes the next poll try again a checkpoint that was given up at least `ago`. There may be space for it now.
    fn repeat_failed(&mut self, ago: Duration) {
        if self.failed_at.take_if(|at| at.elapsed() >= ago).is_some() {
            self.sequence = self.sequence.saturating_sub(1);
        }
    }

    async fn note(&mut self, text: String) {
        if std::mem::replace(&mut self.noted, text.clone()) == text {
            return;
        }
        // Requests that are not polled meanwhile would only time out.
        self.offers.clear();
        self.in_flight.clear();
        let members = self.custodians().members();
        self.service.note(self.run.lease.key, members, RunNote::Checkpoint(text)).await;
    }

    /// Takes the backend's next checkpoint, if it has one, in place of the current one.
    async fn poll_backend(&mut self) {
        let (run, key) = (self.run, self.run.lease.key);
        for attempt in 1..=TRIES {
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
            match self.take(found).await {
                Ok(()) => (self.failed_at, self.noted) = (None, String::new()),
                Err(_) if attempt < TRIES => continue,
                Err(why) => {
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
        let base = self.service.records().checkpoint_base(self.run.lease.key).map_err(|error| error.to_string())?;
        Ok(base.saturating_add(sequence))
    }

    /// Stores and pins an archive, and deletes the previous one.
    async fn take(&mut self, found: CheckpointFound) -> Result<(), String> {
        let (key, CheckpointFound { sequence, source, digest, .. }) = (self.run.lease.key, found);
        let sequence = self.number_of(sequence)?;
        let store = self.service.fetcher.store().for_results();
        // An interrupted run is charged up to this time, so read it before the archive is stored.
        let (here, at) = (store.clone(), Timestamp(now_ms()));
        let size_bytes = blocking(move || here.put_file(&source, digest)).await?.size_bytes;
        let previous = self.current.as_ref().map(|current| current.checkpoint.digest).filter(|old| *old != digest);
        blocking(move || {
            store.pin(PinOwner::Run(key), [digest], [])?;
            previous.map_or(Ok(()), |previous| store.release(PinOwner::Run(key), &previous))
        })
        .await?;
        let provider = self.service.peers.mesh.me();
        self.begin(Checkpoint { fence: key.fence, sequence, provider, digest, size_bytes, at });
        self.is_failure_shown = false;
        // Spot runs with a recent checkpoint are preempted first.
        let _ = self.service.peers.negotiation.update(move |machine, now| machine.note_own_checkpoint(now, key)).await;
        Ok(())
    }

    /// Sends the offers that are due, and handles one response. Returns false if none came before `until`, or before
    /// the run ended if `stops_at_end` is set.
    async fn step(&mut self, until: Instant, stops_at_end: bool) -> bool {
        self.send_offers().await;
        let run = self.run;
        let (from, stage, response) = tokio::select! {
            Some(result) = self.offers.next() => result,
            () = tokio::time::sleep_until(until) => return false,
            () = run.ended.cancelled(), if stops_at_end => return false,
        };
        self.in_flight.remove(&from);
        if let Some(current) = &mut self.current {
            current.handle(from, stage, response);
            let Checkpoint { fence, sequence, at, .. } = current.checkpoint;
            if let Some(observer) = &self.service.records().observer
                && current.stage() == Stage::Saved
                && fence == run.lease.key.fence
            {
                observer.saved(run.lease.key, CheckpointMark::new(sequence, at));
            }
        }
        self.show_failure().await;
        true
    }

    async fn send_offers(&mut self) {
        let (service, run, members) = (self.service, self.run.lease.key, self.custodians().members());
        if self.current.is_some() && !members.iter().all(|member| self.readers.contains(member)) {
            let (store, readers) = (service.fetcher.store().clone(), members.clone());
            match blocking(move || store.pin(PinOwner::Run(run), [], readers)).await {
                Ok(()) => self.readers.extend(members),
                Err(error) => tracing::warn!(task_id = %run.task, error, "failed to let custodians read a checkpoint"),
            }
        }
        let Some(current) = &self.current else { return };
        let (checkpoint, stage) = (current.checkpoint, current.stage());
        for member in current.pending() {
            if self.in_flight.insert(member) {
                let pause = if current.is_unreachable(member) { RETRY_PAUSE } else { Duration::ZERO };
                self.offers.push(Box::pin(async move {
                    tokio::time::sleep(pause).await;
                    (member, stage, service.call(member, Request::Offer { run, checkpoint, stage }).await)
                }));
            }
        }
    }

    /// Adds to the history that custodians refused the checkpoint and no other region has it.
    async fn show_failure(&mut self) {
        let is_stuck = |current: &&Replication| current.is_settled() && current.stage() == Stage::Offered;
        let Some(current) = self.current.as_ref().filter(is_stuck) else { return };
        let members = &self.service.peers.members;
        let refusals: Vec<String> =
            current.refusals().map(|(member, why)| format!("{}: {why}", members.region(member))).collect();
        if !refusals.is_empty() && !std::mem::replace(&mut self.is_failure_shown, true) {
            let text =
                format!("failed to copy {}: {}", self.service.describe(&current.checkpoint), refusals.join("; "));
            self.note(text).await;
        }
    }
}
