//! Starting a replica, and restarting Raft in place after a failure or to change its timers.

use crate::clock::wall;
use crate::follow::follow;
use crate::handle::Inner;
use crate::lead::beat;
use crate::log_store::{LogStore, StartMarker};
use crate::running::{RaftResources, StartError};
use crate::state_machine::{Shared, progress};
use crate::timers::{TimerFloor, Timers, Turn};
use crate::transport::{RaftClass, RaftTransport};
use crate::types::{Peer, Proposal};
use crate::wire::{PeerRequest, PeerResponse};
use crate::{RegistryHandle, wire};
use consensus_base::envelope::Federation;
use consensus_base::shared;
use consensus_registry::command::genesis_entry;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Genesis, MemberRecord, RegistryReader, Response};
use consensus_store::{LogDb, StateDb};
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a leader waits for the leadership transfer before it restarts with new timers.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Initial delay between restart attempts. Doubles up to `RESTART_DELAY_MAX`.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(500);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);

/// Settings for starting a replica.
pub struct RegistryOptions {
    /// The registry's folder; `log` and `state` are created in it.
    pub dir: PathBuf,
    /// Path of the marker file that records which Raft id has started a log. It must survive the loss of `dir`.
    pub seat: PathBuf,
    /// The member that owns this replica.
    pub member: MemberId,
    /// Its Raft id, assigned at admission or after its log was lost.
    pub raft_id: u64,
    /// The federation's id and epoch.
    pub federation: Federation,
    /// Signs beacons.
    pub signing_key: SigningKey,
    /// Lower bounds for Raft's timers.
    pub floor: TimerFloor,
    /// Bytes of log after which a snapshot is made.
    pub snapshot_log_bytes: u64,
    /// Number of log entries kept after a snapshot.
    pub log_entries_kept: u64,
    /// Size of the state's block cache, in bytes.
    pub cache_bytes: usize,
    /// The genesis with which to found the federation if the log is still empty. Only `causeway init` sets this.
    pub found: Option<Genesis>,
}

impl RegistryHandle {
    /// Opens the databases and starts Raft from their contents.
    pub fn start(
        options: RegistryOptions,
        transport: Arc<dyn RaftTransport>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let text = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
            let (log_dir, state_dir) = (options.dir.join("log"), options.dir.join("state"));
            let marker = StartMarker::new(options.seat, options.raft_id);
            let marked_id = marker.read().map_err(|error| text(&error))?;
            if marked_id.is_some_and(|id| id != options.raft_id) {
                // The existing data belongs to a previous Raft id.
                remove(&log_dir)?;
                if !options.dir.join(crate::recover::RESTORED).exists() {
                    remove(&state_dir)?;
                }
            }
            let log = LogStore::new(LogDb::open(&log_dir)?, marker);
            let pristine = log.is_pristine().map_err(|error| text(&error))?;
            if pristine && marked_id == Some(options.raft_id) {
                return Err(StartError::LogLost { raft_id: options.raft_id, dir: options.dir });
            }
            let state = StateDb::open(&state_dir, options.cache_bytes)?;
            let shared = Arc::new(Shared {
                federation: options.federation,
                applied: watch::Sender::new(0),
                release: watch::Sender::new(0),
                hashes: Mutex::default(),
                verified: Mutex::default(),
                refusals: std::sync::OnceLock::new(),
            });
            let again = RaftResources {
                raft_id: options.raft_id,
                log,
                state: state.clone(),
                shared: Arc::clone(&shared),
                transport: Arc::clone(&transport),
                federation: options.federation,
                floor: options.floor,
                snapshot_log_bytes: options.snapshot_log_bytes,
                log_entries_kept: options.log_entries_kept,
                alone: Arc::default(),
                restarting: tokio::sync::Mutex::default(),
                #[cfg(test)]
                fails: AtomicBool::new(false),
            };
            let (_, membership) = progress(&state.reader()).map_err(|error| text(&error))?;
            let turn = Turn::of(options.raft_id, membership.membership().voter_ids());
            let running = again.start(Timers::of(0, options.floor, turn)).await?;
            let snapshot = running.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index());
            again.log.begin_count(again.log.bytes_after(snapshot).map_err(|error| text(&error))?);
            let handle = Self {
                inner: shared::Shared::new(Inner {
                    member: options.member,
                    raft_id: options.raft_id,
                    running: RwLock::new(running),
                    again,
                    stopping: AtomicBool::new(false),
                    stopped: Mutex::default(),
                    state,
                    regions: Arc::default(),
                    shared,
                    transport,
                    signing_key: options.signing_key,
                    proof: Mutex::default(),
                    leader_contact: Mutex::new(Instant::now()),
                    incoming: tokio::sync::Mutex::new(None),
                    beacon: Mutex::default(),
                    wakes: Mutex::default(),
                    followers: Mutex::default(),
                    read_rounds: crate::rounds::Rounds::default(),
                    tasks: Mutex::default(),
                }),
            };
            if let Some(genesis) = options.found {
                // A crash may have occurred between the first vote and the genesis.
                let began = !pristine && handle.reader().summary().is_none();
                if pristine || began && handle.inner.again.log.has_no_command().map_err(|error| text(&error))? {
                    handle.found(&genesis, pristine).await?;
                }
            }
            let tasks = [
                tokio::spawn(beat(shared::Shared::downgrade(&handle.inner))),
                tokio::spawn(follow(shared::Shared::downgrade(&handle.inner))),
                tokio::spawn(crate::warm::warm(shared::Shared::downgrade(&handle.inner))),
            ];
            handle.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner).extend(tasks);
            Ok(handle)
        })
    }

    async fn found(&self, genesis: &Genesis, pristine: bool) -> Result<(), StartError> {
        let failed = |error: String| StartError::Raft(error);
        let raft = self.inner.raft();
        if pristine {
            let peer = Peer { member: self.inner.member.0 };
            let nodes = BTreeMap::from([(self.inner.raft_id, peer)]);
            raft.initialize(nodes).await.map_err(|error| failed(error.to_string()))?;
        }
        let entry = Proposal(genesis_entry(wall(), genesis).into());
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            match raft.client_write(entry.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() > deadline => return Err(failed(error.to_string())),
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Restarts Raft with new timers, because openraft reads them only at start. A leader first transfers leadership to
    /// `successor`.
    pub(super) async fn retime(&self, timers: Timers, successor: Option<u64>) {
        let _one = self.inner.again.restarting.lock().await;
        tracing::info!(?timers, "Raft starts again with timers adapted to the current voters");
        self.restart(timers, successor).await;
    }

    /// Restarts Raft if it has stopped, as it does on the first disk, snapshot or entry error.
    pub(super) async fn restart_if_stopped(&self) {
        let _one = self.inner.again.restarting.lock().await;
        let ended = self.inner.raft().metrics().borrow_watched().running_state.clone().err();
        let Some(error) = ended.filter(|_| !self.inner.stopping.load(Ordering::Acquire)) else { return };
        tracing::error!(%error, "Raft stopped unexpectedly; restarting it");
        *self.stopped() = Some(error.to_string());
        self.restart(self.inner.timers(), None).await;
    }

    /// If this replica leads, transfers leadership to another voter, so that stopping it causes no election timeout.
    pub fn step_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.transfer_leadership(self.successor()))
    }

    async fn transfer_leadership(&self, successor: Option<u64>) {
        let (raft, Some(successor)) = (self.inner.raft(), successor) else { return };
        let led = |state: ServerState| state == ServerState::Leader;
        if raft.trigger().transfer_leader(successor).await.is_ok() {
            let _ = raft.wait(Some(TRANSFER_TIMEOUT)).metrics(|metrics| !led(metrics.state), "another leads").await;
        }
    }

    async fn restart(&self, timers: Timers, successor: Option<u64>) {
        let old = self.inner.raft();
        self.transfer_leadership(successor).await;
        if let Err(error) = old.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        // Keep retrying: a transient fault must not stop the registry permanently.
        let mut pause = RESTART_DELAY_MIN;
        while let Err(error) = self.start_again(timers).await {
            let again_in_ms = pause.as_millis() as u64;
            tracing::error!(%error, again_in_ms, "failed to restart Raft; the registry is stopped until a retry succeeds");
            *self.stopped() = Some(error.to_string());
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RESTART_DELAY_MAX);
        }
        if self.stopped().take().is_some() {
            tracing::info!("Raft restarted");
        }
    }

    /// The error that stopped Raft, until it has restarted.
    pub(super) fn stopped(&self) -> std::sync::MutexGuard<'_, Option<String>> {
        self.inner.stopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn start_again(&self, timers: Timers) -> Result<(), StartError> {
        let log = self.inner.again.log.clone();
        // Raft assumes that everything in the log at start is durable.
        let synced = tokio::task::spawn_blocking(move || log.synced()).await;
        let failed =
            |error: String| StartError::Raft(format!("the log cannot be synced until the node restarts: {error}"));
        synced.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
        #[cfg(test)]
        if self.inner.again.fails.load(Ordering::Acquire) {
            return Err(StartError::Raft("injected by the test".to_owned()));
        }
        let running = self.inner.again.start(timers).await?;
        *self.inner.running.write().unwrap_or_else(PoisonError::into_inner) = running;
        Ok(())
    }

    /// Asks `members` in turn to commit `envelope`, a signed [`consensus_registry::Command::RenewRaftId`].
    /// Returns the Raft id under which this member's replica may start.
    ///
    /// # Errors
    /// `NoQuorum` if none of them could commit it. Resending the same bytes is safe.
    pub async fn renew(
        transport: &dyn RaftTransport,
        members: &[MemberId],
        envelope: &[u8],
        deadline: Duration,
    ) -> Result<u64, ProposeError> {
        for member in members {
            let request = PeerRequest::Propose { envelope: envelope.to_vec().into(), hops: 1 };
            let frame = wire::encode_frame(&request).into();
            let Ok(bytes) = transport.call(*member, RaftClass::Forward, frame, deadline).await else { continue };
            match wire::decode_frame(&bytes) {
                Ok(PeerResponse::Committed { response: Response::MemberChanged { raft_id, .. }, .. }) => {
                    return Ok(raft_id);
                }
                Ok(PeerResponse::Committed { response, .. }) => {
                    let refused = response.refusal().map_or_else(|| format!("{response:?}"), ToString::to_string);
                    return Err(ProposeError::Rejected(refused));
                }
                _ => {}
            }
        }
        Err(ProposeError::NoQuorum)
    }

    /// Whether `member` is the only voter according to the state under `dir`, which must not be open.
    pub fn was_sole_voter(dir: &Path, member: MemberId) -> bool {
        let state = dir.join("state");
        let state = state.exists().then(|| StateDb::open(&state, 1 << 20).ok()).flatten();
        let Some((_, stored)) = state.and_then(|state| progress(&state.reader()).ok()) else { return false };
        let membership = stored.membership();
        let voters: Vec<u64> = membership.voter_ids().filter_map(|id| Some(membership.get_node(&id)?.member)).collect();
        voters == [member.0]
    }

    /// The members recorded in the state under `dir`, even if the replica cannot start. Empty if there is no readable
    /// state.
    pub fn last_roster(dir: &Path) -> Vec<MemberRecord> {
        let state = dir.join("state");
        if !state.exists() {
            return Vec::new();
        }
        match StateDb::open(&state, 1 << 20) {
            Ok(state) => RegistryReader::new(Arc::new(state.reader())).roster(),
            Err(error) => {
                tracing::warn!(%error, "failed to read the remaining registry state");
                Vec::new()
            }
        }
    }
}

fn remove(dir: &Path) -> Result<(), StartError> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(StartError::Raft(format!("{} cannot be removed: {error}", dir.display())))
        }
        _ => Ok(()),
    }
}
