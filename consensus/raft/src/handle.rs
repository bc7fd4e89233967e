//! The handle to the replicated registry: propose commands, read, and serve other replicas.

use crate::clock::wall;
use crate::proposer::{Proposer, WriteError};
use crate::rounds::Rounds;
use crate::running::{RaftResources, Running};
use crate::snapshots::Incoming;
use crate::state_machine::{Raft, Shared, progress};
use crate::status::{Committed, Freshness, RegistryStatus, Role, SnapshotError};
use crate::timers::Timers;
use crate::transport::{RaftClass, RaftTransport, TransportError};
use crate::types::{Outcome, Proposal};
use crate::wire;
use crate::wire::{PeerRequest, PeerResponse};
use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation};
use consensus_base::shared;
use consensus_base::time::Timestamp;
use consensus_registry::command::statement_entry;
use consensus_registry::freshness::beacon::{Proof, Relayed};
use consensus_registry::freshness::moment::{Moment, Wakes};
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{RegionNames, RegistryReader, Statement, command};
use consensus_store::StateDb;
use cpi::ids::{ContentDigest, MemberId};
use ed25519_dalek::SigningKey;
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Maximum number of times that a proposal is forwarded.
const HOPS_MAX: u8 = 2;
/// How long a committed write waits to be applied locally.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Raft ids and the members that own them.
type Replicas = Vec<(u64, MemberId)>;

/// Raft's view of itself.
pub(super) type Metrics = openraft::RaftMetrics<crate::types::Types>;

/// A handle to the replicated registry. Cheap to clone.
#[derive(Clone)]
pub struct RegistryHandle {
    pub(super) inner: shared::Shared<Inner>,
}

pub(super) struct Inner {
    pub member: MemberId,
    pub raft_id: u64,
    pub running: RwLock<Running>,
    pub again: RaftResources,
    pub stopping: AtomicBool,
    /// The error that stopped Raft, until it has restarted.
    pub stopped: Mutex<Option<String>>,
    pub state: StateDb,
    pub regions: Arc<RegionNames>,
    pub shared: Arc<Shared>,
    pub transport: Arc<dyn RaftTransport>,
    pub signing_key: SigningKey,
    pub proof: Mutex<Proof>,
    /// The last contact with a leader that is a known voter. Excludes suspended time on purpose, so that after a resume
    /// the known voters get the first chance to make contact.
    pub leader_contact: Mutex<Instant>,
    pub incoming: tokio::sync::Mutex<Option<Incoming>>,
    /// The newest beacon signed or received here. Relayed to followers with entries.
    pub beacon: Mutex<Relayed>,
    /// Detects resume from suspension.
    pub wakes: Mutex<Wakes>,
    /// The followers served by this replica, with the time of each one's last request.
    pub followers: Mutex<BTreeMap<MemberId, Instant>>,
    pub read_rounds: Rounds,
    pub tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Inner {
    /// The current Raft instance. It is replaced on restart.
    pub fn raft(&self) -> Raft {
        self.running.read().unwrap_or_else(PoisonError::into_inner).raft.clone()
    }

    /// The write queue of the current Raft instance.
    pub fn proposer(&self) -> Proposer {
        self.running.read().unwrap_or_else(PoisonError::into_inner).proposer.clone()
    }

    /// The timers of the current Raft instance.
    pub fn timers(&self) -> Timers {
        self.running.read().unwrap_or_else(PoisonError::into_inner).timers
    }
}

impl RegistryHandle {
    /// Returns a reader for the local replica.
    pub fn reader(&self) -> RegistryReader {
        RegistryReader::with_regions(Arc::new(self.inner.state.reader()), Arc::clone(&self.inner.regions))
    }

    /// The federation and its epoch.
    pub fn federation(&self) -> Federation {
        self.reader().summary().map_or(self.inner.shared.federation, |summary| summary.federation)
    }

    /// Commits a signed command, forwarding it to the leader if necessary. Returns once it is applied locally, or one
    /// second after the commit; the result has the log index to wait for. A command whose ring version is not active
    /// yet waits for it.
    ///
    /// # Errors
    /// After an error it is safe to resend the same bytes: a command that was applied returns its first outcome.
    pub fn propose(&self, envelope: Vec<u8>, deadline: Duration) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            let until = Instant::now() + deadline;
            let federation = self.federation();
            let statement =
                Statement::open(envelope, &federation).map_err(|error| ProposeError::Rejected(error.to_string()))?;
            self.wait_for_ring_version(&statement, until).await?;
            self.propose_known(statement.envelope.into(), statement.digest, until).await
        })
    }

    /// Like [`Self::propose`], but skips verification of a command that this node has just signed.
    pub fn propose_own<'a>(
        &'a self,
        signed: &'a Envelope,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Committed, ProposeError>> {
        Box::pin(async move {
            let envelope = signed.to_bytes();
            let is_own = signed.key == self.inner.signing_key.verifying_key().to_bytes();
            // Below the newest ring version, the command must be decoded to find the version that it requires.
            if !is_own || self.ring_version() < command::RING_VERSION_MAX {
                return self.propose(envelope, deadline).await;
            }
            let digest = ContentDigest::of(&envelope).0;
            self.propose_known(envelope.into(), digest, Instant::now() + deadline).await
        })
    }

    async fn propose_known(
        &self,
        envelope: Bytes,
        digest: [u8; 32],
        until: Instant,
    ) -> Result<Committed, ProposeError> {
        // Skip the signature check when the entry comes back through the log.
        let shared = &self.inner.shared;
        shared.known_to_hold(digest);
        let committed = self.propose_until(envelope, digest, until, 0).await;
        if let Ok(committed) = &committed {
            let mut applied = shared.applied.subscribe();
            let _ =
                tokio::time::timeout(LOCAL_APPLY_TIMEOUT, applied.wait_for(|index| *index >= committed.index)).await;
        }
        shared.forget(&digest);
        committed
    }

    pub(super) async fn propose_until(
        &self,
        envelope: Bytes,
        digest: [u8; 32],
        until: Instant,
        hops: u8,
    ) -> Result<Committed, ProposeError> {
        let mut wait = Duration::from_millis(10);
        loop {
            match self.propose_once(&envelope, digest, until, hops).await {
                Ok(committed) => return Ok(committed),
                Err(Some(error)) => return Err(error),
                Err(None) if Instant::now() + wait >= until => return Err(ProposeError::NoQuorum),
                Err(None) => tokio::time::sleep(wait).await,
            }
            wait = (wait * 2).min(Duration::from_millis(200));
        }
    }

    /// Makes one attempt. `Err(None)` means retry.
    async fn propose_once(
        &self,
        envelope: &Bytes,
        digest: [u8; 32],
        until: Instant,
        hops: u8,
    ) -> Result<Committed, Option<ProposeError>> {
        let left = until.saturating_duration_since(Instant::now());
        let leader = self.inner.raft().current_leader().await;
        if leader == Some(self.inner.raft_id) {
            self.inner.shared.known_to_hold(digest);
            let entry = Proposal(statement_entry(self.stamp(), envelope).into());
            let proposer = self.inner.proposer();
            let written = tokio::time::timeout(left, proposer.write(entry)).await;
            self.inner.shared.forget(&digest);
            return match written {
                Ok(Ok((index, Outcome(Some(response))))) => Ok(Committed { index, response }),
                Ok(Err(WriteError::Stopped)) if self.inner.stopping.load(Ordering::Acquire) => {
                    Err(Some(ProposeError::Stopped))
                }
                // Leadership changed, or Raft is restarting with new timers.
                Ok(_) => Err(None),
                Err(_) => Err(Some(ProposeError::NoQuorum)),
            };
        }
        if hops >= HOPS_MAX {
            return Err(None);
        }
        let to = self.leader_or_any(leader).ok_or(None)?;
        let request = PeerRequest::Propose { envelope: envelope.clone(), hops: hops + 1 };
        let response = tokio::select! {
            biased;
            response = self.ask(to, &request, left) => response,
            // The old leader may never respond, and proposing the same bytes twice is safe.
            () = self.replaced(leader) => return Err(None),
        };
        match response {
            Ok(PeerResponse::Committed { index, response }) => Ok(Committed { index, response }),
            Ok(PeerResponse::Failed(message)) => Err(Some(ProposeError::Rejected(message))),
            Ok(_) | Err(_) => Err(None),
        }
    }

    /// Completes once the leader changes. Polls, because watching the metrics would wake every waiting write on every
    /// entry.
    async fn replaced(&self, leader: Option<u64>) {
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            if self.inner.raft().current_leader().await.is_some_and(|now| Some(now) != leader) {
                return;
            }
        }
    }

    /// The timestamp for an entry proposed now.
    pub(super) fn stamp(&self) -> Timestamp {
        self.inner.proof.lock().expect("never poisoned").stamp(self.inner.raft_id, wall(), Moment::now())
    }

    /// The leader's member or, if the leader is unknown, the nearest reachable voter, which may know it.
    pub(super) fn leader_or_any(&self, leader: Option<u64>) -> Option<MemberId> {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        if let Some(peer) = leader.and_then(|id| membership.get_node(&id)) {
            return Some(MemberId(peer.member));
        }
        let voters: Vec<MemberId> = if membership.voter_ids().next().is_some() {
            membership.voter_ids().filter_map(|id| membership.get_node(&id)).map(|peer| MemberId(peer.member)).collect()
        } else {
            self.reader().roster().iter().map(|record| record.member).collect()
        };
        voters
            .into_iter()
            .filter(|member| *member != self.inner.member)
            .filter_map(|member| Some((self.inner.transport.rtt_ms(member)?, member)))
            .min()
            .map(|(_, member)| member)
    }

    pub(super) async fn ask(
        &self,
        to: MemberId,
        request: &PeerRequest,
        deadline: Duration,
    ) -> Result<PeerResponse, TransportError> {
        let frame = wire::encode_frame(request).into();
        let bytes = self.inner.transport.call(to, RaftClass::Forward, frame, deadline).await?;
        wire::decode_frame(&bytes).map_err(|error| TransportError::Refused { member: to, message: error.to_string() })
    }

    /// How fresh reads from this replica are.
    pub fn freshness(&self) -> Freshness {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let me = self.inner.raft_id;
        let role = if metrics.state == ServerState::Leader {
            Role::Leader
        } else if membership.voter_ids().any(|id| id == me) {
            Role::Voter
        } else if membership.get_node(&me).is_some() {
            Role::Learner
        } else {
            Role::Follower
        };
        let proven = self.inner.proof.lock().expect("never poisoned").newest();
        let leads = role == Role::Leader && self.quorum_confirmed(&metrics);
        Freshness {
            applied_index: *self.inner.shared.applied.borrow(),
            as_of: if leads { Some(wall()) } else { proven.map(|(beacon, _)| beacon.at) },
            age_ms: if leads { Some(0) } else { proven.map(|(_, received)| received.age().as_millis() as u64) },
            term: metrics.current_term,
            leader: metrics.current_leader.and_then(|id| membership.get_node(&id)).map(|peer| MemberId(peer.member)),
            role,
        }
    }

    pub(super) fn quorum_confirmed(&self, metrics: &Metrics) -> bool {
        // A sole voter is its own quorum. Raft updates its metrics only on events, so an idle one would look stale.
        let mut voters = metrics.membership_config.membership().voter_ids();
        if voters.next() == Some(self.inner.raft_id) && voters.next().is_none() {
            return true;
        }
        let woke = self.inner.wakes.lock().unwrap_or_else(PoisonError::into_inner).last();
        // Read this age first, so that a preemption between the two reads cannot make an old acknowledgement look
        // newer.
        let awake_for = woke.map(|woke| woke.elapsed());
        metrics.last_quorum_acked.map(|at| at.elapsed()).is_some_and(|ago| {
            // A quorum may have elected another leader while this machine was suspended.
            ago.as_millis() < u128::from(self.inner.timers().election_ms_max)
                && awake_for.is_none_or(|awake_for| ago < awake_for)
        })
    }

    /// The last log index applied locally.
    pub fn applied_index(&self) -> u64 {
        *self.inner.shared.applied.borrow()
    }

    /// Whether this replica has applied the entry that assigned its Raft id: its member's admission, or the renewal after
    /// a lost log. Until then, its state describes the federation's past and may lack today's members, voters and keys.
    pub fn has_applied_admission(&self) -> bool {
        self.reader().member(self.inner.member).is_some_and(|own| own.raft_id >= self.inner.raft_id)
    }

    /// Watches the applied index.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.inner.shared.applied.subscribe()
    }

    /// Watches the active dictionary release; 0 before the genesis is applied.
    pub fn watch_release(&self) -> watch::Receiver<u32> {
        self.inner.shared.release.subscribe()
    }

    /// This replica's status, for operators.
    pub fn status(&self) -> RegistryStatus {
        let metrics = self.inner.raft().metrics().borrow_watched().clone();
        let (voters, learners) = self.voters_and_learners(&metrics);
        let timers = self.inner.timers();
        RegistryStatus {
            freshness: self.freshness(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: metrics.cluster_committed.or(metrics.local_committed).map_or(0, |id| id.index()),
            snapshot_index: metrics.snapshot.map_or(0, |id| id.index()),
            voters,
            learners,
            timers_ms: (timers.heartbeat_ms, timers.election_ms_min, timers.election_ms_max),
            diverged_at: self.inner.proof.lock().expect("never poisoned").diverged_at,
            stopped: self.stopped().clone(),
        }
    }

    /// The voters and learners of the committed membership. During joint consensus, a new voter is still listed as a
    /// learner, because losing the old voters would still stop the registry.
    fn voters_and_learners(&self, metrics: &Metrics) -> (Replicas, Replicas) {
        let committed = progress(&self.inner.state.reader()).ok().map(|(_, membership)| membership);
        let stored = committed.as_ref().unwrap_or(&metrics.membership_config);
        let membership = stored.membership();
        let votes = |id: &u64| membership.get_joint_config().iter().all(|set| set.contains(id));
        membership.nodes().map(|(id, peer)| (*id, MemberId(peer.member))).partition(|(id, _)| votes(id))
    }

    /// Creates a snapshot now. Returns its folder and the last log index that it includes.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(PathBuf, u64), SnapshotError>> {
        Box::pin(async move {
            let state = self.inner.state.clone();
            let applied = *self.inner.shared.applied.borrow();
            let checkpoint = tokio::task::spawn_blocking(move || state.checkpoint(&format!("{applied:020}")))
                .await
                .map_err(|error| SnapshotError(error.to_string()))?
                .map_err(|error| SnapshotError(error.to_string()))?;
            let index = checkpoint
                .read()
                .map_err(|error| SnapshotError(error.to_string()))
                .map(|reader| RegistryReader::new(Arc::new(reader)).summary().map_or(0, |summary| summary.applied))?;
            Ok((checkpoint.path, index))
        })
    }

    #[cfg(test)]
    pub(super) fn inner_raft(&self) -> Raft {
        self.inner.raft()
    }

    /// Shuts Raft down gracefully. The databases close when the last clone is dropped.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.stopping.store(true, Ordering::Release);
            for task in self.inner.tasks.lock().expect("never poisoned").drain(..) {
                task.abort();
            }
            if let Err(error) = self.inner.raft().shutdown().await {
                tracing::warn!(%error, "Raft did not shut down cleanly");
            }
            let state = self.inner.state.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || state.flush()).await {
                tracing::warn!(%error, "failed to flush the registry's state; the next start replays the log");
            }
        })
    }
}

/// The largest command must fit into an envelope.
const _: () = assert!(command::COMMAND_BYTES_MAX <= consensus_base::envelope::BODY_BYTES_MAX);
