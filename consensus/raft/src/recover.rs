//! Disaster recovery: restarts the Raft cluster from one stopped replica after the quorum is permanently lost.
//!
//! The replica's whole log is applied, including entries not known to be committed: the leader that knew is gone, and
//! each entry was signed by its issuer. The replica becomes the only voter of the next epoch, under a new Raft id, and
//! the other members copy its state.
//!
//! A replica from a backup can be extended by the entries that another member has applied since. They are verified like
//! all others, so that member can withhold a command, but not forge one.

use crate::RegistryHandle;
use crate::state_machine::{Shared, StateMachine, progress};
use crate::types::{Entry, LogId, Peer, Proposal, StoredMembership, Vote};
use crate::wire;
use crate::wire::{WireProgress, WireVote};
use consensus_base::envelope::Federation;
use consensus_base::time::Timestamp;
use consensus_registry::kv::{KvWrite as _, Overlay};
use consensus_registry::{MemberRecord, Recovery, Refusal, RegistryReader, RegistryState, Standing, keys};
use consensus_store::{LogDb, LogMark, StateDb, StoreError};
use futures::future::BoxFuture;
use openraft::storage::RaftStateMachine as _;
use openraft::{EntryPayload, Membership};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::watch;

/// Name of the marker file, next to the state folder, that identifies a restored state. Such a state holds only
/// committed data, so it is kept when the replica starts under a new Raft id.
pub const RESTORED: &str = "restored";
/// Size of one batch of applied entries, in bytes.
const BATCH_BYTES: usize = 4 << 20;
/// Block cache size during recovery, in bytes.
const CACHE_BYTES: usize = 16 << 20;

/// Size of one page of [`RegistryHandle::applied_commands`], in bytes.
const PAGE_BYTES: usize = 256 << 10;
/// No signature covers an entry's time, which the registry's own follows. It may be this far after the recovery's, in ms.
const STAMP_AHEAD_MS_MAX: u64 = 600_000;

/// Consecutive entries of another member's log.
#[derive(Debug, Clone, Default)]
pub struct LaterEntries {
    /// The index of the first.
    pub first: u64,
    /// The content of each. It is empty for Raft's own entries.
    pub commands: Vec<Vec<u8>>,
}

impl RegistryHandle {
    /// The index after the last entry that the stopped replica in `dir` has applied.
    pub fn next_index(dir: &Path) -> Result<u64, RecoverError> {
        if !dir.join("state").exists() {
            return Err(RecoverError::NotWhole("it has no state"));
        }
        let state = StateDb::open(&dir.join("state"), CACHE_BYTES)?;
        Ok(progress(&state.reader()).map_err(RecoverError::Log)?.0.map_or(0, |id| id.index() + 1))
    }

    /// A page of the applied entries from index `first`, for [`LaterEntries`]. `None` if the log no longer has them. Blocking.
    pub fn applied_commands(&self, first: u64) -> std::io::Result<Option<Vec<Vec<u8>>>> {
        let until = self.applied_index() + 1;
        if first >= until {
            return Ok(Some(Vec::new()));
        }

        let command = |entry: Entry| match entry.payload {
            EntryPayload::Normal(proposal) => proposal.0.to_vec(),
            EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
        };
        let page = self.inner.again.log().since(first, until, PAGE_BYTES)?;
        Ok(page.map(|(_, entries)| entries.into_iter().map(command).collect()))
    }
}

/// Why a recovery failed. The stopped replica is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// A database operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An entry of the log cannot be read or applied.
    #[error("the log cannot be applied")]
    Log(#[source] std::io::Error),
    /// The registry is missing or inconsistent, for example with a gap between state and log.
    #[error("the registry in the folder is incomplete: {0}")]
    NotWhole(&'static str),
    /// The recovery lacks enough valid votes, or is not for the next epoch.
    #[error("the recovery is not decided")]
    Refused(#[from] Refusal),
}

/// The registry of the next epoch.
#[derive(Debug, Clone)]
pub struct Recovered {
    /// The federation in its new epoch.
    pub federation: Federation,
    /// The Raft id of the only voter.
    pub raft_id: u64,
    /// Index of its last entry.
    pub index: u64,
    /// The federation's members.
    pub roster: Vec<MemberRecord>,
}

/// Builds the next epoch's registry in `next` from the one in `registry`, which is only read, and those of `later` that
/// continue it. Neither folder may be in use.
pub fn recover<'a>(
    registry: &'a Path,
    next: &'a Path,
    recovery: &'a Recovery,
    later: &'a LaterEntries,
) -> BoxFuture<'a, Result<Recovered, RecoverError>> {
    Box::pin(async move {
        if !registry.join("state").exists() {
            return Err(RecoverError::NotWhole("it has no state"));
        }
        StateDb::open(&registry.join("state"), CACHE_BYTES)?.copy_to(&next.join("state"))?;
        let state = StateDb::open(&next.join("state"), CACHE_BYTES)?;
        let voted = apply_log(&registry.join("log"), &state).await?;
        apply_later(later, recovery.at, &state).await?;
        let (applied, _) = progress(&state.reader()).map_err(RecoverError::Log)?;
        let applied = applied.ok_or(RecoverError::NotWhole("nothing was ever applied"))?;

        let term = applied.committed_leader_id().term.max(voted) + 1;
        let first = LogId::new_term_index(term, applied.index() + 1);
        let reader = state.reader();
        let mut overlay = Overlay::new(&reader);
        let summary = RegistryState::recover(&mut overlay, first.index(), recovery)?;
        let roster = RegistryReader::new(Arc::new(reader.clone())).roster();
        let founder = roster.iter().find(|record| record.member == recovery.founder);
        if founder.is_none_or(|founder| founder.standing != Standing::Active) {
            return Err(RecoverError::NotWhole("the recovering member is not active in it"));
        }
        let changed = RegistryState::member(&overlay, recovery.founder);
        let raft_id = changed.ok_or(RecoverError::NotWhole("the recovering member is not in it"))?.raft_id;
        let nodes = BTreeMap::from([(raft_id, Peer { member: recovery.founder.0 })]);
        let membership = Membership::new(vec![[raft_id].into()], nodes).expect("the only voter is a known node");
        let membership = StoredMembership::new(Some(first), membership);
        overlay.put(keys::RAFT.to_vec(), wire::encode(&WireProgress::new(Some(first), &membership)));
        let changes = overlay.into_changes();
        state.write(changes)?;
        // The checkpoint flushes the state to disk, and is the snapshot that other members will download.
        state.checkpoint(&format!("{:020}", first.index()))?;
        let log = LogDb::open(&next.join("log"))?;
        log.put_mark(LogMark::Vote, &wire::encode(&WireVote::from(Vote::new(term, raft_id))))?;
        Ok(Recovered { federation: summary.federation, raft_id, index: first.index(), roster })
    })
}

fn machine_of(state: &StateDb) -> Result<StateMachine, RecoverError> {
    let summary = RegistryState::summary(&state.reader());
    let shared = Shared {
        // The placeholder is never used: without a summary, the log starts with the genesis.
        federation: summary.map_or(Federation { id: [0; 32], epoch: 0 }, |summary| summary.federation),
        applied: watch::Sender::new(0),
        release: watch::Sender::new(0),
        hashes: Mutex::default(),
        verified: Mutex::default(),
        refusals: OnceLock::new(),
    };
    StateMachine::open(state.clone(), Arc::new(shared)).map_err(RecoverError::Log)
}

/// Applies the entries of `later` that follow the state's applied index, up to the first that is invalid.
async fn apply_later(later: &LaterEntries, now: Timestamp, state: &StateDb) -> Result<(), RecoverError> {
    let (applied, _) = progress(&state.reader()).map_err(RecoverError::Log)?;
    let (Some(applied), Some(summary)) = (applied, RegistryState::summary(&state.reader())) else { return Ok(()) };
    let next = applied.index() + 1;
    let Some(known) = next.checked_sub(later.first) else { return Ok(()) };

    let is_valid = |command: &[u8]| {
        let opened = consensus_registry::Entry::open_known(command, &summary.federation, |_| false);
        opened.is_ok_and(|entry| entry.stamp.0 <= now.0.saturating_add(STAMP_AHEAD_MS_MAX))
    };

    let mut entries = Vec::new();
    for (index, command) in (next..).zip(later.commands.iter().skip(known as usize)) {
        let payload = if command.is_empty() {
            EntryPayload::Blank
        } else if is_valid(command) {
            EntryPayload::Normal(Proposal(command.clone().into()))
        } else {
            tracing::warn!(index, "another member returned an invalid log entry; ignoring it and all later ones");
            break;
        };
        let log_id = LogId::new_term_index(applied.committed_leader_id().term, index);
        entries.push(Ok((Entry { log_id, payload }, None)));
    }

    if entries.is_empty() {
        return Ok(());
    }
    machine_of(state)?.apply(futures::stream::iter(entries)).await.map_err(RecoverError::Log)
}

/// Applies the log entries after the state's applied index. Returns the term of the replica's last vote.
async fn apply_log(log: &Path, state: &StateDb) -> Result<u64, RecoverError> {
    if !log.exists() {
        return Ok(0);
    }
    let log = LogDb::open(log)?;
    let mut machine = machine_of(state)?;
    let mut next = progress(&state.reader()).map_err(RecoverError::Log)?.0.map_or(0, |id| id.index() + 1);
    loop {
        let entries = log.entries(next, u64::MAX, BATCH_BYTES)?;
        let Some((first, _)) = entries.first() else { break };
        if *first != next {
            return Err(RecoverError::NotWhole("its log begins after the end of its state"));
        }
        next += entries.len() as u64;
        let entries = entries.iter().map(|(_, bytes)| wire::entry_from(bytes).map(|entry| (entry, None)));
        machine.apply(futures::stream::iter(entries.collect::<Vec<_>>())).await.map_err(RecoverError::Log)?;
    }
    let vote = log.mark(LogMark::Vote)?.map(|bytes| wire::decode::<WireVote>(&bytes)).transpose();
    Ok(vote.map_err(RecoverError::Log)?.map_or(0, |vote| Vote::from(vote).leader_id().term))
}
