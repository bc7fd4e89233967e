//! Reports to the holder of a member's key whether this node accepts that key.

use super::message::{Response, SignedRefusal, VERSION, caller_of};
use crate::roster::Members;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_raft::RegistryHandle;
use consensus_registry::Standing;
use ed25519_dalek::SigningKey;
use node_api::system::Refusal;
use node_mesh::{JoinHandler, JoinPeer};
use std::sync::Arc;

/// Serves those requests, and passes all others of the join protocol on.
pub struct StatusHandler {
    /// This node's signing key.
    pub key: SigningKey,
    /// This node's replica.
    pub registry: RegistryHandle,
    /// The members, with voted statuses applied.
    pub members: Members,
    /// The handler of the other requests.
    pub others: Arc<dyn JoinHandler>,
}

impl StatusHandler {
    fn respond(&self, peer: &JoinPeer, request: &[u8]) -> Option<Response> {
        let federation = self.registry.federation().id;
        let key = caller_of(request, &federation, &peer.transport_key)?;
        let reader = self.registry.reader();
        let caller = reader.owner_of_key(&key)?;

        let members = self.members.borrow();
        let refusal = if members.iter().any(|record| record.member == caller && record.standing == Standing::Expelled) {
            Refusal::Expelled
        } else if reader.is_retired_key(&key) {
            Refusal::KeysRetired
        } else {
            return Some(Response::Accepted);
        };
        Some(Response::Refused(SignedRefusal::new(refusal, &federation, &key, &self.key)))
    }
}

#[async_trait]
impl JoinHandler for StatusHandler {
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String> {
        if frame.first() != Some(&VERSION) {
            return self.others.on_join(peer, frame).await;
        }

        let response =
            self.respond(&peer, &frame).ok_or("the request is not signed with a key that this member knows")?;
        serde_json::to_vec(&response).map(Bytes::from).map_err(|error| error.to_string())
    }
}
