//! openraft's state machine over [`StateDb`] and [`RegistryState`].

use crate::log_store::bytes_of;
use crate::status::RefusalWatch;
use crate::types::{LogId, Outcome, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::wire;
use crate::wire::WireProgress;
use consensus_base::envelope::Federation;
use consensus_registry::kv::{KvRead, KvWrite as _, Overlay};
use consensus_registry::{Entry, RegistryState, Response, Summary, keys};
use consensus_store::{Checkpoint, StateDb};
use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedMutexGuard, watch};

/// Number of recent replica hashes kept for comparison with beacons.
const HASHES_KEPT: usize = 4096;
/// Size of the entries after which a write is issued. A replica that catches up gets its whole backlog in one call, and
/// the buffered changes are many times larger than the entries.
const APPLY_BYTES_MAX: usize = 256 << 10;

/// State shared between the handle and the state machine.
pub struct Shared {
    /// The federation that the node assumes until a genesis is applied.
    pub federation: Federation,
    /// Publishes the applied index.
    pub applied: watch::Sender<u64>,
    /// Publishes the active dictionary release; 0 before the genesis.
    pub release: watch::Sender<u32>,
    /// Replica hash by index, the newest last.
    pub hashes: Mutex<VecDeque<(u64, [u8; 32])>>,
    /// Content digests of envelopes already verified on proposal or receipt, so that each is verified only once.
    pub verified: Mutex<BTreeSet<[u8; 32]>>,
    /// Callback for refused commands of peers.
    pub refusals: std::sync::OnceLock<RefusalWatch>,
}

/// Limit on verified envelopes waiting to be applied. Needed because truncated entries are never applied.
const VERIFIED_MAX: usize = 32_768;

impl Shared {
    /// Marks an envelope as verified.
    pub fn known_to_hold(&self, digest: [u8; 32]) {
        let mut verified = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(digest);
    }

    /// Whether an envelope is marked as verified.
    pub fn is_known(&self, digest: &[u8; 32]) -> bool {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner).contains(digest)
    }

    /// Removes an envelope's verified mark.
    pub fn forget(&self, digest: &[u8; 32]) {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner).remove(digest);
    }

    /// Publishes a change of the dictionary release. Call only once the release is readable.
    fn publish_release(&self, summary: Option<&Summary>) {
        let release = summary.map_or(0, |summary| summary.release);
        self.release.send_if_modified(|known| std::mem::replace(known, release) != release);
    }

    /// Consumes an envelope's verified mark, and returns whether it had one.
    fn holds(&self, digest: &[u8; 32]) -> bool {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner).remove(digest)
    }
}

/// The registry as openraft drives it.
pub struct StateMachine {
    state: StateDb,
    shared: Arc<Shared>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Blocks the next state machine on this database until this one is dropped.
    _alone: Option<OwnedMutexGuard<()>>,
}

/// Raft with this machine.
pub type Raft = openraft::Raft<Types, StateMachine>;

/// Reads the applied log id and the Raft membership from a state.
pub fn progress(kv: &dyn KvRead) -> io::Result<(Option<LogId>, StoredMembership)> {
    match kv.get(keys::RAFT) {
        Some(bytes) => wire::decode::<WireProgress>(&bytes)?.read(),
        None => Ok((None, StoredMembership::default())),
    }
}

impl StateMachine {
    pub fn open(state: StateDb, shared: Arc<Shared>) -> io::Result<Self> {
        let (applied, membership) = progress(&state.reader())?;
        shared.applied.send_replace(applied.map_or(0, |id| id.index()));
        shared.publish_release(RegistryState::summary(&state.reader()).as_ref());
        Ok(Self { state, shared, applied, membership, _alone: None })
    }

    /// Holds `alone` until this state machine is dropped.
    pub fn holding(self, alone: OwnedMutexGuard<()>) -> Self {
        Self { _alone: Some(alone), ..self }
    }

    /// Applies entries in one atomic write, then responds to their proposers.
    fn apply_batch(&mut self, batch: Vec<EntryResponder<Types>>) -> io::Result<()> {
        let mut responses = Vec::with_capacity(batch.len());
        let reader = self.state.reader();
        let mut summary = RegistryState::summary(&reader);
        let changes = {
            let mut overlay = Overlay::new(&reader);
            for (entry, responder) in batch {
                self.applied = Some(entry.log_id);
                let index = entry.log_id.index();
                let outcome = match entry.payload {
                    EntryPayload::Blank => None,
                    EntryPayload::Membership(membership) => {
                        self.membership = StoredMembership::new(Some(entry.log_id), membership);
                        None
                    }
                    EntryPayload::Normal(proposal) => {
                        let federation = summary.as_ref().map_or(self.shared.federation, |summary| summary.federation);
                        let opened = Entry::open_known(&proposal.0, &federation, |digest| self.shared.holds(digest));
                        match opened {
                            Ok(entry) => Some(RegistryState::apply(&mut overlay, &mut summary, index, &entry)),
                            // Every replica refuses these bytes in the same way.
                            Err(error) if error.is_a_refusal() => {
                                tracing::warn!(index, %error, "skipping an invalid log entry");
                                Some(Response::Refused(consensus_registry::Refusal::UnknownSigner))
                            }
                            Err(error) => {
                                tracing::error!(index, %error, "this release cannot apply a log entry; halting the replica");
                                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                            }
                        }
                    }
                };
                if let Some(summary) = &summary {
                    let mut hashes = self.shared.hashes.lock().expect("never poisoned");
                    if hashes.len() == HASHES_KEPT {
                        hashes.pop_front();
                    }
                    hashes.push_back((index, summary.hash));
                }
                responses.push((responder, Outcome(outcome)));
            }
            overlay.put(keys::RAFT.to_vec(), wire::encode(&WireProgress::new(self.applied, &self.membership)));
            overlay.into_changes()
        };
        self.state.write(changes)?;
        self.shared.publish_release(summary.as_ref());
        self.shared.applied.send_replace(self.applied.map_or(0, |id| id.index()));
        for (responder, outcome) in responses {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(item) = entries.try_next().await? {
            if bytes >= APPLY_BYTES_MAX {
                self.apply_batch(std::mem::take(&mut batch))?;
                bytes = 0;
                tokio::task::yield_now().await;
            }
            bytes += bytes_of(&item.0);
            batch.push(item);
        }
        self.apply_batch(batch)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { state: self.state.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Checkpoint) -> Result<(), io::Error> {
        let state = self.state.clone();
        let installed = tokio::task::spawn_blocking(move || {
            state.install(&snapshot.path)?;
            // Checkpoint the installed state, so that this node can serve it as its newest snapshot.
            snapshot_now(&state).map(drop)
        });
        installed.await.map_err(io::Error::other)??;
        let (applied, membership) = progress(&self.state.reader())?;
        if applied != meta.last_log_id {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot's index does not match its metadata"));
        }
        (self.applied, self.membership) = (applied, membership);
        // Record the snapshot's hash for comparison with the leader's beacons.
        let summary = RegistryState::summary(&self.state.reader());
        self.shared.publish_release(summary.as_ref());
        if let (Some(id), Some(summary)) = (applied, summary) {
            let mut hashes = self.shared.hashes.lock().expect("never poisoned");
            hashes.clear();
            hashes.push_back((id.index(), summary.hash));
        }
        self.shared.applied.send_replace(self.applied.map_or(0, |id| id.index()));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        loop {
            let Some(checkpoint) = self.state.checkpoints()?.pop() else { return Ok(None) };
            match describe(checkpoint.clone()) {
                // A newer snapshot replaced this one while it was being read.
                Err(_) if !checkpoint.is_there() => {}
                described => return described.map(Some),
            }
        }
    }
}

/// The committed leader id of [`Types`].
fn describe(checkpoint: Checkpoint) -> io::Result<Snapshot> {
    let (last_log_id, last_membership) = progress(&checkpoint.read()?)?;
    Ok(Snapshot { meta: SnapshotMeta { last_log_id, last_membership }, snapshot: checkpoint })
}

/// Creates a snapshot named by its zero-padded index, so that the newest sorts last.
fn snapshot_now(state: &StateDb) -> io::Result<Checkpoint> {
    let (applied, _) = progress(&state.reader())?;
    Ok(state.checkpoint(&format!("{:020}", applied.map_or(0, |id| id.index())))?)
}

/// Builds a snapshot as a checkpoint of the state at build time.
pub struct Builder {
    state: StateDb,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let state = self.state.clone();
        let checkpoint = tokio::task::spawn_blocking(move || snapshot_now(&state));
        describe(checkpoint.await.map_err(io::Error::other)??)
    }
}
