//! The node's registry client: signs commands, sends them to the leader, and persists those that wait for a quorum.
//!
//! A command that does not commit promptly is written to the node's records and announced to other members as pending.
//! The same bytes are resent until the registry returns an outcome. So `202` means that the command is on this node's
//! disk and survives a restart.
//!
//! Concurrent identifier changes are signed and committed together (see `batches`).

mod waiting;

use crate::batches::Batches;
use crate::interface::{Outcome, Registry, RegistryError};
use crate::pending::PendingDriver;
use crate::refused::{RefusedClaim, RefusedClaims};
use async_trait::async_trait;
use consensus_base::envelope::{ENVELOPE_BYTES_MAX, Envelope};
use consensus_base::shared::Shared;
use consensus_raft::{Freshness, RegistryHandle, Role};
use consensus_registry::pending::PendingView;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Command, IdentifierChange, RegistryReader, StatisticsDimension};
use consensus_store::Records;
use cpi::ids::{MemberId, StableKey};
use node_api::identifiers::{FreshnessView, RegistryStatusView};
use node_api::time::now as wall;
use node_api::time::rfc3339;
use node_identity::Signer;
use node_telemetry::background;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use waiting::InFlightGuard;

/// A command that commits within this time never becomes pending, which saves a disk write and gossip.
const PENDING_AFTER: Duration = Duration::from_millis(100);
/// Timeout for a linearizable read.
const CATCH_UP: Duration = Duration::from_secs(5);
/// How long a freshness value is cached. Its index is always current.
const FRESH_FOR: Duration = Duration::from_millis(20);

/// The registry client that this node's services use. Clones share state.
#[derive(Clone)]
pub struct LiveRegistry(Shared<Inner>);

struct Inner {
    me: MemberId,
    handle: RegistryHandle,
    signer: Signer,
    records: Records,
    commit_wait: Duration,
    pending: PendingDriver,
    /// Keys of the pending commands on disk, cached because they are counted far more often than read.
    kept: Mutex<BTreeSet<u64>>,
    /// Sequence numbers of commands whose caller is still waiting.
    in_hand: Mutex<BTreeSet<u64>>,
    refused: RefusedClaims,
    fresh: Mutex<Option<(Instant, FreshnessView)>>,
    batches: Batches,
}

impl LiveRegistry {
    /// Creates a client for `handle`. Writes that do not commit within `commit_wait` continue in the background.
    /// Pending commands already on disk are added to `pending`.
    pub fn new(
        me: MemberId,
        handle: RegistryHandle,
        signer: Signer,
        records: Records,
        pending: PendingDriver,
        commit_wait: Duration,
    ) -> Self {
        let (kept, in_hand, fresh) = (Mutex::default(), Mutex::default(), Mutex::default());
        let (batches, queue) = Batches::new();
        let refused = RefusedClaims::new(records.clone());
        let inner = Inner { me, handle, signer, records, commit_wait, pending, kept, in_hand, refused, fresh, batches };
        let registry = Self(Shared::new(inner));
        // A weak reference lets the task end when the last client is dropped.
        let weak = Shared::downgrade(&registry.0);
        let batches = queue.run(move |command| {
            let registry = weak.upgrade().map(Self);
            async move {
                match registry {
                    Some(registry) => registry.commit(command).await,
                    None => Err(RegistryError::NoQuorum),
                }
            }
        });
        tokio::spawn(background::supervise("registry_batches", batches));
        for (key, envelope) in registry.waiting() {
            registry.0.pending.show(&envelope);
            registry.kept().insert(key);
        }
        registry
    }

    /// The underlying Raft handle.
    pub fn handle(&self) -> &RegistryHandle {
        &self.0.handle
    }

    /// Signs one command and sends it to the leader.
    async fn commit(&self, command: Command) -> Result<Outcome, RegistryError> {
        let signed = self.0.signer.seal_command(command.to_bytes());
        let envelope = signed.map_err(|error| RegistryError::Failed(error.to_string()))?;
        let bytes = envelope.to_bytes();
        if bytes.len() > ENVELOPE_BYTES_MAX {
            return Err(RegistryError::Failed(format!(
                "the command has {} bytes, too many for one entry",
                bytes.len()
            )));
        }
        let _in_hand = InFlightGuard::new(self, envelope.sequence);
        self.propose_or_persist(&envelope, &bytes).await
    }

    /// Proposes a signed command. If that takes longer than `PENDING_AFTER`, persists it and announces it as pending.
    async fn propose_or_persist(&self, signed: &Envelope, bytes: &[u8]) -> Result<Outcome, RegistryError> {
        let sequence = signed.sequence;
        let mut proposal = std::pin::pin!(self.0.handle.propose_own(signed, self.0.commit_wait));
        let mut kept = false;
        let proposed = match tokio::time::timeout(PENDING_AFTER, &mut proposal).await {
            Ok(proposed) => proposed,
            Err(_) => {
                // Keep waiting even if the pending queue is full: the command may still commit.
                kept = self.keep(sequence, bytes).await.is_ok();
                proposal.await
            }
        };
        match proposed {
            Ok(committed) => {
                if kept {
                    self.forget(sequence);
                }
                Ok(Outcome::Committed { index: committed.index, response: committed.response })
            }
            Err(ProposeError::NoQuorum | ProposeError::Stopped) => {
                if !kept {
                    self.keep(sequence, bytes).await?;
                }
                Ok(Outcome::Pending)
            }
            Err(ProposeError::Rejected(error)) => {
                if kept {
                    self.forget(sequence);
                }
                Err(RegistryError::Failed(error))
            }
        }
    }

    fn view(&self, freshness: &Freshness) -> FreshnessView {
        FreshnessView {
            index: freshness.applied_index,
            as_of: freshness.as_of.map(rfc3339),
            age_ms: freshness.age_ms,
            leader: freshness.leader.map(|leader| leader.to_string()),
        }
    }
}

#[async_trait]
impl Registry for LiveRegistry {
    fn me(&self) -> MemberId {
        self.0.me
    }

    fn reader(&self) -> RegistryReader {
        self.0.handle.reader()
    }

    fn freshness(&self) -> FreshnessView {
        let mut fresh = self.0.fresh.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        match &mut *fresh {
            Some((at, view)) if now.duration_since(*at) < FRESH_FOR => {
                view.index = self.0.handle.applied_index();
                view.clone()
            }
            other => {
                let view = self.view(&self.0.handle.freshness());
                *other = Some((now, view.clone()));
                view
            }
        }
    }

    fn status(&self) -> RegistryStatusView {
        let status = self.0.handle.status();
        let reader = self.0.handle.reader();
        let summary = reader.summary();
        let leader = status.freshness.leader;
        // A member that lost its log cannot use the place of its old Raft id.
        let is_current =
            |(id, member): &&(u64, MemberId)| reader.member(*member).is_none_or(|record| record.raft_id <= *id);
        let names = |replicas: &[(u64, MemberId)]| {
            replicas.iter().filter(is_current).map(|(_, member)| member.to_string()).collect()
        };
        let registered = reader.statistics(StatisticsDimension::All).first().map_or(0, |all| all.totals.identifiers);
        let hex = |bytes: &[u8]| data_encoding::HEXLOWER.encode(bytes);
        RegistryStatusView {
            federation: summary.as_ref().map_or_else(String::new, |summary| hex(&summary.federation.id)),
            epoch: summary.as_ref().map_or(0, |summary| summary.federation.epoch),
            ring_version: summary.as_ref().map_or(0, |summary| summary.ring_version),
            member: self.0.me.to_string(),
            role: role_name(status.freshness.role).to_owned(),
            leader: leader.map(|leader| leader.to_string()),
            leader_region: leader
                .and_then(|leader| reader.member(leader))
                .map(|record| record.place.region.to_string()),
            term: status.freshness.term,
            last_log_index: status.last_log_index,
            commit_index: status.committed_index,
            applied_index: status.freshness.applied_index,
            snapshot_index: (status.snapshot_index > 0).then_some(status.snapshot_index),
            as_of: status.freshness.as_of.map(rfc3339),
            age_ms: status.freshness.age_ms,
            voters: names(&status.voters),
            learners: names(&status.learners),
            identifiers: registered,
            pending: self.kept().len() as u64,
            state_hash: summary.map(|summary| hex(&summary.hash)),
        }
    }

    fn watch_applied(&self) -> watch::Receiver<u64> {
        self.0.handle.watch_applied()
    }

    async fn catch_up(&self) -> Result<(), RegistryError> {
        self.0.handle.linearizable(CATCH_UP).await.map_err(|_| RegistryError::NoQuorum)
    }

    async fn submit(&self, command: Command) -> Result<Outcome, RegistryError> {
        match IdentifierChange::try_from(command) {
            Ok(change) => self.0.batches.submit(change).await,
            Err(command) => self.commit(*command).await,
        }
    }

    async fn snapshot(&self) -> Result<(PathBuf, u64), RegistryError> {
        self.0.handle.snapshot().await.map_err(|error| RegistryError::Failed(error.to_string()))
    }

    fn pending(&self) -> Vec<PendingView> {
        self.0.pending.all()
    }

    fn pending_of(&self, key: &StableKey) -> Vec<PendingView> {
        self.0.pending.of_key(key)
    }

    fn refused_of(&self, key: &StableKey) -> Option<RefusedClaim> {
        self.0.refused.of_key(wall(), key, &self.0.handle.reader())
    }

    fn role_of(&self, member: MemberId) -> &'static str {
        let status = self.0.handle.status();
        if status.freshness.leader == Some(member) {
            "leader"
        } else if status.voters.iter().any(|(_, voter)| *voter == member) {
            "voter"
        } else if status.learners.iter().any(|(_, learner)| *learner == member) {
            "learner"
        } else {
            "follower"
        }
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::Follower => "follower",
    }
}
