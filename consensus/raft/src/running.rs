//! The running Raft instance, and the resources needed to restart it on the same databases.

use crate::log_store::LogStore;
use crate::network::Network;
use crate::proposer::Proposer;
use crate::state_machine::{Raft, Shared, StateMachine};
use crate::timers::{TimerFloor, Timers};
use crate::transport::RaftTransport;
use consensus_base::envelope::Federation;
use consensus_store::{StateDb, StoreError};
use openraft::{Config, SnapshotPolicy};
use std::path::PathBuf;
use std::sync::Arc;

/// A follower within this many entries of the log's end is considered caught up.
const CATCHING_UP_ENTRIES: u64 = 1_000;

/// Why the replica did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A database operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// This Raft id had a log here, and it is missing. Voting without it could undo committed entries, so the member
    /// must request a new id ([`crate::RegistryHandle::renew`]).
    #[error("the log of replica {raft_id} under {dir} is gone: it must not vote without it")]
    LogLost {
        /// The Raft id whose log is lost.
        raft_id: u64,
        /// The registry folder that held the log.
        dir: PathBuf,
    },
    /// Raft failed to start, with this message.
    #[error("the registry could not be started: {0}")]
    Raft(String),
}

/// The resources needed to restart Raft on the same databases.
pub(super) struct RaftResources {
    pub raft_id: u64,
    pub log: LogStore,
    pub state: StateDb,
    pub shared: Arc<Shared>,
    pub transport: Arc<dyn RaftTransport>,
    pub federation: Federation,
    pub floor: TimerFloor,
    pub snapshot_log_bytes: u64,
    pub log_entries_kept: u64,
    /// Held by the running state machine, so that only one exists at a time.
    pub alone: Arc<tokio::sync::Mutex<()>>,
    /// Serializes restarts.
    pub restarting: tokio::sync::Mutex<()>,
    /// Makes restarts fail.
    #[cfg(test)]
    pub fails: std::sync::atomic::AtomicBool,
}

/// A running Raft instance with its write queue and timers.
#[derive(Clone)]
pub(super) struct Running {
    pub raft: Raft,
    pub proposer: Proposer,
    pub timers: Timers,
}

impl RaftResources {
    fn config(&self, timers: Timers) -> Result<Config, StartError> {
        Config {
            cluster_name: data_encoding::HEXLOWER.encode(&self.federation.id[..8]),
            heartbeat_interval: timers.heartbeat_ms,
            election_timeout_min: timers.election_ms_min,
            election_timeout_max: timers.election_ms_max,
            max_payload_entries: 2048,
            // `lead` triggers snapshots by log size and age.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.log_entries_kept,
            install_snapshot_timeout: 60_000,
            // Replicate entries concurrently with the local disk write.
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            quorum_loss_probe_interval: Some(2 * timers.election_ms_max),
            ..Config::default()
        }
        .validate()
        .map_err(|error| StartError::Raft(error.to_string()))
    }

    /// Starts Raft after the previous instance's state machine is dropped. openraft's shutdown does not wait for that,
    /// and two live state machines would apply entries twice.
    pub async fn start(&self, timers: Timers) -> Result<Running, StartError> {
        let text = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
        let alone = Arc::clone(&self.alone).lock_owned().await;
        let machine = StateMachine::open(self.state.clone(), Arc::clone(&self.shared)).map_err(|error| text(&error))?;
        let machine = machine.holding(alone);
        let config = Arc::new(self.config(timers)?);
        let network = Network { transport: Arc::clone(&self.transport), state: self.state.clone() };
        let raft = Raft::new(self.raft_id, config, network, self.log.clone(), machine).await;
        let raft = raft.map_err(|error| text(&error))?;
        Ok(Running { proposer: Proposer::start(raft.clone()), raft, timers })
    }

    /// The log store, which outlives restarts.
    pub fn log(&self) -> &LogStore {
        &self.log
    }

    /// Whether the log has grown by `times` the snapshot threshold.
    pub fn log_is_long(&self, times: u64) -> bool {
        self.log.appended() >= self.snapshot_log_bytes.saturating_mul(times)
    }

    /// Whether a snapshot at `applied` would purge entry `index`, which a follower still needs to catch up.
    pub fn would_purge(&self, index: u64, applied: u64) -> bool {
        index.saturating_add(self.log_entries_kept.max(CATCHING_UP_ENTRIES)) < applied
    }

    /// Resets the count of appended bytes when a snapshot is triggered.
    pub fn reset_appended(&self) {
        self.log.begin_count(0);
    }
}
