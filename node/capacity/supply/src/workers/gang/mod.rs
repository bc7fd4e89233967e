//! Runs on several workers. Each rank is an ordinary run on its worker, under the gang's key.
//!
//! A rank waits at a barrier before its command, and all are released once all are there. The first failure stops the
//! others. Each call of [`Workers::gang_status`] takes the next step from what the workers report, so a node that
//! restarts needs no state of its own.

mod checkpoints;
mod outputs;

use super::{Worker, Workers};
use adapter_contract::contract::{
    Adapter as _, AdapterError, LogChunk, LogStream, RunEnd, RunEvent, RunKey, RunOutput, RunRequest, RunState,
    RunStatus, Usage,
};
use adapter_contract::gang::{OWN_ADDRESS_VARIABLE, combine, is_failure, log_heading, specialize};
use adapter_contract::job::RunOptions;
use adapter_contract::sync::lock;
use adapter_host::WORKER_POOL;
use cpi::reason::{Reason, ReasonCode};
use futures::future::join_all;
use node_telemetry::internal::spawn_task;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::broadcast::{Receiver, error::RecvError};

/// The grace period of the other ranks after one has failed, in which they can save a checkpoint.
const FAILURE_GRACE_MS: u64 = 30_000;
/// The first and the longest interval at which a starting gang is polled.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// What the node remembers of a gang.
#[derive(Debug, Default)]
pub(super) struct Gang {
    /// Some ranks may still be receiving their inputs.
    is_submitting: bool,
    /// A task is polling it until it has started.
    is_followed: bool,
    /// The secret with which its ranks log in to each other. Each attempt to submit them has the same.
    ssh_key: Option<u128>,
    /// Its result once the outputs are combined, which goes on in the background.
    combined: Option<Arc<OnceLock<Option<RunEnd>>>>,
    end: Option<RunEnd>,
    checkpoints: adapter_files::checkpoint::gang::GangProgress,
    /// The length of each rank's log, once the run has ended.
    log_lengths: BTreeMap<LogStream, Vec<u64>>,
}

fn lost(detail: String) -> RunState {
    let reason = Some(Reason::new(ReasonCode::RunLost, detail));
    RunState::Ended(RunEnd { exit_code: None, signal: None, reason, usage: Usage::default(), outputs: Vec::new() })
}

fn has_failed(state: &RunState) -> bool {
    matches!(state, RunState::Ended(end) if is_failure(end))
}

/// The length of a rank's ended log, by binary search; 0 if its worker does not respond.
async fn log_length(worker: Option<&Worker>, key: RunKey, stream: LogStream) -> u64 {
    let Some(worker) = worker.filter(|worker| worker.adapter.connection().is_some()) else { return 0 };
    // The length is at least `low`, and at most `high` once that is known.
    let (mut low, mut high) = (0_u64, None::<u64>);
    while high != Some(low) {
        let at = high.map_or(low.saturating_mul(2), |high| low + (high - low) / 2);
        match worker.adapter.logs(key, stream, at, 1).await {
            Ok(chunk) if chunk.bytes.is_empty() => high = Some(at),
            Ok(_) if at < 1 << 60 => low = at + 1,
            _ => return 0,
        }
    }
    low
}

impl Workers {
    fn with_gang<T>(&self, key: RunKey, change: impl FnOnce(&mut Gang) -> T) -> T {
        change(lock(&self.gangs).entry(key).or_default())
    }

    /// Passes the workers' events on. Those of a rank only cause a poll of its gang.
    pub(super) async fn forward_events(self: Arc<Self>, mut events: Receiver<RunEvent>) {
        loop {
            match events.recv().await {
                Ok(event) if lock(&self.runs).get(&event.key).is_some_and(|names| names.len() == 1) => {
                    let _ = self.events.send(event);
                }
                Ok(event) => drop(spawn_task(Arc::clone(&self).follow(event))),
                // The executor polls its runs too.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    async fn follow(self: Arc<Self>, event: RunEvent) {
        let (key, mut pause, mut is_follower) = (event.key, POLL_INTERVAL.0, false);
        loop {
            let Ok(names) = self.names_of(key).await else { break };
            if names.len() < 2 {
                let _ = self.events.send(event);
                return;
            }
            match self.gang_status(key, &names).await {
                Ok(Some(RunStatus { state: RunState::Starting, .. })) => {}
                Ok(Some(RunStatus { state, .. })) => {
                    let _ = self.events.send(RunEvent { key, state });
                    break;
                }
                Ok(None) | Err(_) => break,
            }
            if !is_follower && self.with_gang(key, |gang| std::mem::replace(&mut gang.is_followed, true)) {
                return;
            }
            is_follower = true;
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(POLL_INTERVAL.1);
        }
        if let Some(gang) = lock(&self.gangs).get_mut(&key).filter(|_| is_follower) {
            gang.is_followed = false;
        }
    }

    /// Submits every rank. If one fails for good, the others are stopped before any command has run.
    pub(super) async fn submit_gang(
        &self,
        request: RunRequest,
        options: RunOptions,
        workers: &[Worker],
    ) -> Result<RunStatus, AdapterError> {
        let (key, addresses) = (request.key, self.rank_addresses(workers)?);
        let lapse = Instant::now() + Duration::from_millis(request.lease_ttl_ms);
        self.with_gang(key, |gang| gang.is_submitting = true);
        let ssh_key = self.with_gang(key, |gang| *gang.ssh_key.get_or_insert_with(rand::random::<u128>)).to_string();
        if let Some(checkpoint) = &options.checkpoint {
            checkpoints::note_interval(&workers[0].adapter.files_folder(&key), checkpoint.every_ms).await;
        }
        // Any rank may write an output.
        let outputs: Vec<RunOutput> =
            request.outputs.iter().map(|output| RunOutput { path: output.path.clone(), optional: true }).collect();
        let all: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let submissions = (0_u32..).zip(workers).zip(&addresses).map(|((rank, worker), address)| {
            let (mut request, mut options) = (request.clone(), options.clone());
            specialize(&mut request, rank, addresses[0].to_string());
            adapter_contract::gang::connect(&mut request, &all, &ssh_key);
            request.env.insert(OWN_ADDRESS_VARIABLE.to_owned(), address.to_string());
            (request.pool, request.class, request.ranks) = (WORKER_POOL.to_owned(), WORKER_POOL.to_owned(), 1);
            request.outputs.clone_from(&outputs);
            if rank > 0 {
                // Its part of an upload returns with the files that it leaves behind.
                options.uploads.clear();
            }
            worker.adapter.submit_job(request, options)
        });
        let results = join_all(submissions.collect::<Vec<_>>()).await;
        let errors = results.into_iter().enumerate().filter_map(|(rank, result)| Some((rank, result.err()?)));
        if let Some((rank, error)) = errors.min_by_key(|(_, error)| error.retryable) {
            if !error.retryable {
                self.with_gang(key, |gang| gang.is_submitting = false);
                join_all(workers.iter().map(|worker| worker.adapter.cancel(key, 0)).collect::<Vec<_>>()).await;
            }
            let reason = Reason::new(error.reason.code, format!("rank {rank}: {}", error.reason.detail));
            return Err(AdapterError { reason, ..error });
        }
        self.with_gang(key, |gang| gang.is_submitting = false);
        lock(&self.lapses).entry(key).or_insert(lapse);
        let _ = self.worker_events.send(RunEvent { key, state: RunState::Starting });
        Ok(RunStatus { key, state: RunState::Starting })
    }

    /// The address at which the other ranks reach each of `workers`.
    fn rank_addresses(&self, workers: &[Worker]) -> Result<Vec<IpAddr>, AdapterError> {
        let address = |worker: &Worker| {
            let offline =
                || AdapterError::passing(ReasonCode::AdapterDown, format!("worker {} is offline", worker.record.name));
            worker.record.rank_address.or_else(|| self.peer_address(&worker.record.name)).ok_or_else(offline)
        };
        let addresses: Vec<IpAddr> = workers.iter().map(address).collect::<Result<_, _>>()?;
        match workers.iter().zip(&addresses).find(|(_, address)| address.is_loopback()) {
            Some((worker, _)) if !addresses.iter().all(IpAddr::is_loopback) => {
                let name = &worker.record.name;
                let why = format!(
                    "the other ranks cannot reach worker {name}; run `causeway worker change {name} --address IP`"
                );
                Err(AdapterError::fatal(ReasonCode::AdapterDown, why))
            }
            _ => Ok(addresses),
        }
    }

    /// The state of one rank; `None` if its worker does not know it. An error is transient.
    async fn rank_state(&self, key: RunKey, name: &str) -> Result<Option<RunState>, AdapterError> {
        let Some(worker) = self.get(name) else { return Ok(Some(lost("its worker was removed".to_owned()))) };
        let status = match self.reachable(&worker, key) {
            Ok(()) => worker.adapter.status(key).await,
            Err(error) => Err(error),
        };
        match status {
            Err(error) if !error.retryable => Ok(Some(lost(error.reason.detail))),
            status => status.map(|status| status.map(|status| status.state)),
        }
    }

    /// Polls the ranks on the workers `names`, releases or stops them as needed, and returns the state of the whole.
    pub(super) async fn gang_status(&self, key: RunKey, names: &[String]) -> Result<Option<RunStatus>, AdapterError> {
        let known = lock(&self.gangs).get(&key).map(|gang| (gang.is_submitting, gang.end.clone()));
        let state = match known.unwrap_or_default() {
            (_, Some(end)) => Some(RunState::Ended(end)),
            (true, None) => Some(RunState::Starting),
            (false, None) => self.advance(key, names).await?,
        };
        Ok(state.map(|state| RunStatus { key, state }))
    }

    async fn advance(&self, key: RunKey, names: &[String]) -> Result<Option<RunState>, AdapterError> {
        let reports = join_all(names.iter().map(|name| self.rank_state(key, name)).collect::<Vec<_>>()).await;
        // The submission may have begun during the poll.
        if reports.iter().all(|report| matches!(report, Ok(None)))
            || lock(&self.gangs).get(&key).is_some_and(|gang| gang.is_submitting)
        {
            return Ok(None);
        }
        let is_failing = reports.iter().flatten().any(|state| state.as_ref().is_none_or(has_failed));
        let mut states = Vec::new();
        for (name, report) in names.iter().zip(reports) {
            states.push(match report {
                Ok(state) => state.unwrap_or_else(|| lost(format!("worker {name} does not have the run"))),
                // The others have probably failed because this machine is gone, which is not the task's fault.
                Err(_) if is_failing => lost(format!("worker {name} is offline")),
                Err(error) => return Err(error),
            });
        }
        let workers_in = |is_selected: fn(&RunState) -> bool| -> Vec<Worker> {
            names
                .iter()
                .zip(&states)
                .filter(|(_, state)| is_selected(state))
                .filter_map(|(name, _)| self.get(name))
                .collect()
        };
        let ends: Vec<Option<&RunEnd>> =
            states.iter().map(|state| if let RunState::Ended(end) = state { Some(end) } else { None }).collect();
        if let Some(end) = combine(&ends).filter(|_| ends.iter().all(Option::is_some)) {
            return Ok(Some(self.with_all_outputs(key, names, end, &ends).map_or(RunState::Running, RunState::Ended)));
        }
        let starting = workers_in(|state| *state == RunState::Starting);
        let is_cancelled = ends.iter().flatten().any(|end| end.reason.is_some());
        if is_failing {
            let alive = workers_in(|state| !matches!(state, RunState::Ended(_)));
            join_all(alive.iter().map(|worker| worker.adapter.cancel(key, FAILURE_GRACE_MS)).collect::<Vec<_>>()).await;
        } else if !is_cancelled && barrier(&starting, key, false).await? {
            barrier(&starting, key, true).await?;
        }
        Ok(Some(if !starting.is_empty() {
            RunState::Starting
        } else if states.contains(&RunState::Frozen) {
            RunState::Frozen
        } else {
            RunState::Running
        }))
    }

    /// Reads rank 0's log. Once the run has ended, those of the other ranks follow it, each under a heading.
    pub(super) async fn gang_logs(
        &self,
        key: RunKey,
        names: &[String],
        (stream, offset, bytes_max): (LogStream, u64, usize),
    ) -> Result<LogChunk, AdapterError> {
        let workers: Vec<Option<Worker>> = names.iter().map(|name| self.get(name)).collect();
        let known = lock(&self.gangs).get(&key).map(|it| (it.end.is_some(), it.log_lengths.get(&stream).cloned()));
        let lengths = match known.unwrap_or_default() {
            (true, Some(lengths)) => lengths,
            (true, None) => {
                let searches: Vec<_> = workers.iter().map(|worker| log_length(worker.as_ref(), key, stream)).collect();
                let lengths = join_all(searches).await;
                self.with_gang(key, |gang| gang.log_lengths.entry(stream).or_insert(lengths).clone())
            }
            (false, _) => {
                let first = self.required_worker_of(key).await?;
                return Ok(LogChunk { end: false, ..first.adapter.logs(key, stream, offset, bytes_max).await? });
            }
        };
        // `at` is the offset of the next heading in the whole.
        let (mut chunk, mut at) = (LogChunk { offset, bytes: Vec::new(), end: false }, 0_u64);
        for (rank, (worker, length)) in workers.iter().zip(lengths).enumerate() {
            let heading = log_heading(rank, length);
            let start = at.saturating_add(heading.len() as u64);
            let end = start.saturating_add(length);
            if (at..start).contains(&offset) {
                chunk.bytes = heading.bytes().skip((offset - at) as usize).take(bytes_max).collect();
            } else if (start..end).contains(&offset) {
                let removed = || AdapterError::fatal(ReasonCode::RunLost, "the rank's worker was removed");
                chunk =
                    worker.as_ref().ok_or_else(removed)?.adapter.logs(key, stream, offset - start, bytes_max).await?;
                chunk.offset = chunk.offset.saturating_add(start);
            }
            at = end;
        }
        chunk.end = chunk.offset.saturating_add(chunk.bytes.len() as u64) >= at;
        Ok(chunk)
    }
}

/// Whether the run has reached its barrier on all `workers`. With `release`, lets it pass.
async fn barrier(workers: &[Worker], key: RunKey, release: bool) -> Result<bool, AdapterError> {
    let calls: Vec<_> = workers.iter().map(|worker| worker.adapter.barrier(key, release)).collect();
    let reached: Vec<bool> = join_all(calls).await.into_iter().collect::<Result<_, _>>()?;
    Ok(reached.into_iter().all(|has_reached| has_reached))
}
