//! Commits the changes that other regions' nodes send over the join protocol.

use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::codec;
use consensus_raft::RegistryHandle;
use consensus_registry::pair::Record;
use consensus_registry::{Command, Response, Standing, Statement};
use node_mesh::{JoinHandler, JoinPeer};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The first byte of requests and replies, which no version of a join request has. A request's envelope follows it.
pub(super) const VERSION: u8 = 0x80;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The change was applied. `record` is at least as new as that.
    Applied { record: Option<Record>, response: Response },
    /// The ring version is too low. Only 0.5.0 sends it, which does not raise the version at its start.
    Unsupported,
    /// The change may or may not be committed.
    Failed { reason: String },
}

/// Serves the witness, and passes all other requests of the join protocol on.
pub struct WitnessHandler {
    registry: RegistryHandle,
    joins: Arc<dyn JoinHandler>,
}

impl WitnessHandler {
    /// Wraps the handler of join requests.
    pub fn new(registry: RegistryHandle, joins: Arc<dyn JoinHandler>) -> Self {
        Self { registry, joins }
    }

    async fn commit(&self, envelope: Vec<u8>) -> Result<Reply, String> {
        let registry = &self.registry;
        // Anyone can connect, so nothing reaches the log unless a member has signed it.
        let statement = Statement::open(envelope, &registry.federation()).map_err(|error| error.to_string())?;
        if !matches!(statement.command, Command::ChangePair(_)) {
            return Err("the command is not a change of a pair".to_owned());
        }
        let signer = registry.reader().member_of_key(&statement.key).filter(|it| it.standing != Standing::Expelled);
        let member = signer.ok_or("the signing key belongs to no member")?.member;
        let committed =
            registry.propose(statement.envelope, COMMIT_TIMEOUT).await.map_err(|error| error.to_string())?;
        if registry.applied_index() < committed.index {
            return Err("the member's replica is behind".to_owned());
        }
        Ok(Reply::Applied { record: registry.reader().pair(member), response: committed.response })
    }
}

#[async_trait]
impl JoinHandler for WitnessHandler {
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String> {
        if frame.first() != Some(&VERSION) {
            return self.joins.on_join(peer, frame).await;
        }
        let reply = self.commit(frame[1..].to_vec()).await.unwrap_or_else(|reason| Reply::Failed { reason });
        codec::encode(VERSION, &reply).map(Bytes::from).map_err(|error| error.to_string())
    }
}
