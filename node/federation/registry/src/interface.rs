//! The registry interface for services: local reads, freshness, and submission of signed commands.
//!
//! `client::LiveRegistry` implements it with the Raft handle and the node's signing key. Tests use in-memory state.

use crate::refused::RefusedClaim;
use async_trait::async_trait;
use consensus_registry::pending::PendingView;
use consensus_registry::{Command, RegistryReader, Response};
use cpi::ids::{MemberId, StableKey};
use node_api::identifiers::{FreshnessView, RegistryStatusView};
use std::path::PathBuf;
use tokio::sync::watch;

/// Why a registry request failed. Nothing was changed, except that a command may still commit after `Timeout`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// No quorum can be reached.
    #[error("the registry has no quorum at the moment")]
    NoQuorum,
    /// It took too long; the command may still be committed.
    #[error("the registry did not answer in {ms} ms; the command may still be committed")]
    Timeout {
        /// The time waited.
        ms: u64,
    },
    /// The registry is overloaded.
    #[error("the registry is overloaded")]
    Busy,
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

/// The result of submitting a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The command is committed and applied locally.
    Committed {
        /// The command's log index.
        index: u64,
        /// The state machine's response.
        response: Response,
    },
    /// The command is stored locally and will be resent until a quorum commits it.
    Pending,
}

/// The registry as services see it.
#[async_trait]
pub trait Registry: Send + Sync {
    /// This node's member id.
    fn me(&self) -> MemberId;
    /// A consistent view of the local replica.
    fn reader(&self) -> RegistryReader;
    /// The freshness of the local replica.
    fn freshness(&self) -> FreshnessView;
    /// Leader, term, indexes.
    fn status(&self) -> RegistryStatusView;
    /// Subscribes to the applied index.
    fn watch_applied(&self) -> watch::Receiver<u64>;
    /// Waits until everything committed before the call is applied here.
    async fn catch_up(&self) -> Result<(), RegistryError>;
    /// Signs a command as this node and sends it to the leader.
    async fn submit(&self, command: Command) -> Result<Outcome, RegistryError>;
    /// All members' pending claims that this node knows of.
    fn pending(&self) -> Vec<PendingView>;
    /// The pending claims on one identifier.
    fn pending_of(&self, key: &StableKey) -> Vec<PendingView>;
    /// The last change to an identifier that this node acknowledged as pending and the registry later refused.
    fn refused_of(&self, key: &StableKey) -> Option<RefusedClaim>;
    /// A member's Raft role: `leader`, `voter`, `learner` or `follower`.
    fn role_of(&self, member: MemberId) -> &'static str;
    /// Takes a snapshot and returns its directory and last index.
    async fn snapshot(&self) -> Result<(PathBuf, u64), RegistryError>;
}
