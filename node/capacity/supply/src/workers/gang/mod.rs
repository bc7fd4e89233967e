//! Runs on several workers. Each rank is an ordinary run on its worker, under the gang's key.
//!
//! `driver` connects the ranks to their coordinator, and `journal` stores its state. Both also serve a run on one worker.

mod checkpoints;
mod driver;
mod journal;
mod logs;
mod outputs;
mod undelivered;

pub(super) use journal::policy_of;

use super::{Worker, Workers};
use adapter_contract::contract::{
    Adapter as _, AdapterError, LogStream, RunEnd, RunEvent, RunKey, RunRequest, RunState, RunStatus, Usage,
};
use adapter_contract::gang::{OWN_ADDRESS_VARIABLE, specialize};
use adapter_contract::job::RunOptions;
use adapter_contract::sync::lock;
use adapter_contract::{CHOSEN_ADDRESS_VARIABLE, SHARED_FOLDER_VARIABLE, shares_checkpoint};
use adapter_files::checkpoint::restore_only_outputs;
use adapter_host::WORKER_POOL;
use consensus_gang::{Coordinator, Journal, Verdict};
use cpi::reason::ReasonCode;
use futures::future::{join_all, try_join_all};
use node_telemetry::spawn::spawn_task;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::broadcast::{Receiver, error::RecvError};

/// The first and the longest interval at which a starting gang is polled.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// What the node remembers of a gang.
#[derive(Debug, Default)]
pub(super) struct Gang {
    coordinator: Option<Coordinator>,
    /// The coordinator's journal as it is on disk.
    stored: Option<Journal>,
    /// Held during a poll, so that an older report never follows a newer one.
    turn: Arc<tokio::sync::Mutex<()>>,
    rank_ends: BTreeMap<u32, RunEnd>,
    /// The usage in each event about a rank's end, in the order of arrival. An event does not name its rank.
    announced_ends: Vec<Usage>,
    /// Why a worker did not take its rank or its files.
    refusal: Option<Verdict>,
    /// Some ranks may still be receiving their inputs.
    is_submitting: bool,
    /// A task is polling it until it has started.
    is_followed: bool,
    /// It was reported as frozen, and not as running since.
    is_frozen: bool,
    /// The secret with which its ranks log in to each other. Each attempt to submit them has the same.
    ssh_key: Option<u128>,
    /// Its result once the outputs are combined, which goes on in the background.
    combined: Option<Arc<OnceLock<Option<RunEnd>>>>,
    end: Option<RunEnd>,
    checkpoints: adapter_files::checkpoint::gang::GangProgress,
    /// The length of each rank's log, once the run has ended.
    log_lengths: BTreeMap<LogStream, Vec<u64>>,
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
                    if let Some(gang) = lock(&self.gangs).get_mut(&event.key) {
                        gang.note_state(0, event.state.clone());
                    }
                    // A run that was given up is cancelled if its worker returns, and that is not how it ended.
                    if self.coordinate(event.key, |coordinator| coordinator.is_lost(0)) == Some(true) {
                        continue;
                    }
                    let _ = self.events.send(event);
                }
                Ok(event) => {
                    if let Some(gang) = lock(&self.gangs).get_mut(&event.key) {
                        gang.note_event(&event.state);
                    }
                    spawn_task(Arc::clone(&self).follow(event));
                }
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
            match self.advance(key, &names).await {
                Some(RunState::Starting) => {}
                Some(state) => {
                    let _ = self.events.send(RunEvent { key, state });
                    break;
                }
                None => break,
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

    /// Submits every rank. If one fails, no command runs.
    pub(super) async fn submit_gang(
        &self,
        request: RunRequest,
        mut options: RunOptions,
        workers: &[Worker],
    ) -> Result<RunStatus, AdapterError> {
        let (key, addresses) = (request.key, self.rank_addresses(workers)?);
        if options.guest.is_some() {
            options.rank_hosts = self.all_addresses(workers, &addresses).await?;
        }

        self.with_gang(key, |gang| gang.is_submitting = true);
        self.open_coordinator(key, &self.names_for(key), Some(policy_of(&request, &options))).await;
        let ssh_key = self.with_gang(key, |gang| *gang.ssh_key.get_or_insert_with(rand::random::<u128>)).to_string();
        let is_shared = shares_checkpoint(request.env.get(SHARED_FOLDER_VARIABLE), &options);
        if let Some(checkpoint) = &options.checkpoint {
            let folder = workers[0].adapter.files_folder(&key);
            checkpoints::note_start(folder, request.clone(), checkpoint.every_ms, is_shared).await;
        }
        let all: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let submissions = (0_u32..).zip(workers).zip(&addresses).map(|((rank, worker), address)| {
            let (mut request, mut options) = (request.clone(), options.clone());
            specialize(&mut request, rank, addresses[0].to_string());
            adapter_contract::gang::connect(&mut request, &all, &ssh_key);
            request.env.insert(OWN_ADDRESS_VARIABLE.to_owned(), address.to_string());
            if worker.record.rank_address.is_some() {
                request.env.insert(CHOSEN_ADDRESS_VARIABLE.to_owned(), "1".to_owned());
            }
            request.pool = WORKER_POOL.to_owned();
            request.class = WORKER_POOL.to_owned();
            request.ranks = 1;
            adapter_contract::gang::specialize_uploads(&request, &mut options, rank);
            if rank > 0 && is_shared {
                restore_only_outputs(&mut options);
            }
            worker.adapter.submit_job(request, options)
        });
        let results = join_all(submissions.collect::<Vec<_>>()).await;
        let errors = results.into_iter().enumerate().filter_map(|(rank, result)| Some((rank, result.err()?)));
        if let Some((rank, error)) = errors.min_by_key(|(_, error)| error.retryable) {
            // The executor repeats the submission, or cancels the ranks that wait at the barrier.
            return Err(self.refused(key, &workers[rank], error));
        }
        self.with_gang(key, |gang| gang.is_submitting = false);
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

    /// Every address from which one of `workers` may connect to another: NCCL and MPI choose interfaces by themselves.
    /// Returns none if a worker does not report its own.
    async fn all_addresses(&self, workers: &[Worker], of_ranks: &[IpAddr]) -> Result<BTreeSet<IpAddr>, AdapterError> {
        let reports =
            workers.iter().map(|worker| self.hosts.report(&worker.record.name, &worker.adapter, Default::default()));
        let reports = try_join_all(reports.collect::<Vec<_>>()).await?;
        if reports.iter().any(|report| report.addresses.is_empty()) {
            return Ok(BTreeSet::new());
        }

        // Behind one-to-one NAT, no interface has a rank's address.
        Ok(reports.into_iter().flat_map(|report| report.addresses).chain(of_ranks.iter().copied()).collect())
    }

    /// Notes which worker refused a run or its files, and returns the error with a gang's rank in its text.
    pub(super) fn refused(&self, key: RunKey, worker: &Worker, error: AdapterError) -> AdapterError {
        let names = self.names_for(key);
        let Some(rank) = names.iter().position(|name| *name == worker.record.name) else { return error };

        let verdict = Verdict::of(error.reason).at(rank as u32, Some(worker.record.name.clone()));
        let verdict = if names.len() > 1 { verdict.spelled_out() } else { verdict };
        let reason = verdict.reason.clone();
        self.with_gang(key, |gang| gang.refusal = Some(verdict));
        AdapterError { reason, retryable: error.retryable }
    }

    /// Why a run ended, or else why it was refused.
    pub(super) fn verdict_of(&self, key: RunKey) -> Option<Verdict> {
        let gangs = lock(&self.gangs);
        let gang = gangs.get(&key)?;
        gang.coordinator.as_ref().and_then(Coordinator::verdict).or_else(|| gang.refusal.clone())
    }
}
