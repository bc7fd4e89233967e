//! Responds to a member that wants to recover the registry from its copy. Its node is not running, so it asks over the join
//! protocol.
//!
//! If that member was the only voter and has fallen silent, this node votes for it unasked: no other region can have
//! committed anything, and only that region can know that its former node is gone. All other votes are an operator's.

use super::later;
use crate::proposals::{ProposalDriver, ProposalError};
use async_trait::async_trait;
use bytes::Bytes;
use consensus_raft::RegistryHandle;
use consensus_registry::{Proposal, Recovery, SignedVote, Standing};
use consensus_store::StoreError;
use cpi::ids::MemberId;
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use node_mesh::{JoinHandler, JoinPeer};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The first byte of a request, which no other request of the join protocol has. A key and its signature follow.
const VERSION: u8 = 0x81;
/// The first byte of a request for later entries of the log. The index of the first follows, and then a [`request`].
const ENTRIES: u8 = 0x83;
/// The registry counts as working if a leader was in contact within this time.
pub(super) const LEADER_CONTACT_MAX: Duration = Duration::from_secs(10);

/// A member's view of the registry. JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Opinion {
    /// The voters, if a leader is or may be in contact.
    pub working_voters: Option<Vec<MemberId>>,
    /// The recoveries that led to its epoch.
    pub recoveries: Vec<Recovery>,
    /// The votes for the caller's recovery into the next epoch, and the caller's own on other proposals.
    pub votes: Vec<Vec<u8>>,
}

#[derive(Debug, thiserror::Error)]
enum ConsentError {
    #[error("the request is not signed with the current key of an active member")]
    NotAMember,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Vote(#[from] ProposalError),
}

/// The signature covers the caller's transport key, so that nobody else can repeat the request.
fn signed_text(federation: &[u8; 32], transport_key: &[u8; 32]) -> Vec<u8> {
    [b"causeway/recovery-request/1\0".as_slice(), federation, transport_key].concat()
}

pub(super) fn request(key: &SigningKey, federation: &[u8; 32], transport_key: &[u8; 32]) -> Bytes {
    let signature = key.sign(&signed_text(federation, transport_key));
    [[VERSION].as_slice(), key.verifying_key().as_bytes(), &signature.to_bytes()].concat().into()
}

pub(super) fn entries_request(first: u64, request: &[u8]) -> Bytes {
    [[ENTRIES].as_slice(), &first.to_be_bytes(), request].concat().into()
}

fn signer_of(request: &[u8], federation: &[u8; 32], transport_key: &[u8; 32]) -> Option<[u8; 32]> {
    let (key, signature) = request.get(1..)?.split_first_chunk::<32>()?;
    let signature = Signature::from_slice(signature).ok()?;
    VerifyingKey::from_bytes(key).ok()?.verify_strict(&signed_text(federation, transport_key), &signature).ok()?;
    Some(*key)
}

/// Serves those requests, and passes all others of the join protocol on.
pub struct ConsentHandler {
    me: MemberId,
    registry: RegistryHandle,
    proposals: ProposalDriver,
    others: Arc<dyn JoinHandler>,
    started: Instant,
}

impl ConsentHandler {
    /// Wraps the handler of the other requests.
    pub fn new(
        me: MemberId,
        registry: RegistryHandle,
        proposals: ProposalDriver,
        others: Arc<dyn JoinHandler>,
    ) -> Self {
        later::serve(proposals.mesh(), registry.clone());
        Self { me, registry, proposals, others, started: Instant::now() }
    }

    /// The member that has signed `request`, and its key.
    fn caller(&self, peer: &JoinPeer, request: &[u8]) -> Result<(MemberId, [u8; 32]), ConsentError> {
        let federation = self.registry.federation();
        let key = signer_of(request, &federation.id, &peer.transport_key).ok_or(ConsentError::NotAMember)?;
        let caller = self.registry.reader().member_of_key(&key).filter(|record| record.standing == Standing::Active);
        Ok((caller.ok_or(ConsentError::NotAMember)?.member, key))
    }

    async fn respond(&self, peer: JoinPeer, request: &[u8]) -> Result<Opinion, ConsentError> {
        let federation = self.registry.federation();
        let (caller, key) = self.caller(&peer, request)?;

        let status = self.registry.status();
        let voters: Vec<MemberId> = status.voters.iter().map(|(_, member)| *member).collect();
        let recoveries = self.registry.reader().recoveries();

        // A node that has just started may not have heard from a working leader yet.
        if status.freshness.age_ms.map_or(self.started.elapsed(), Duration::from_millis) < LEADER_CONTACT_MAX {
            return Ok(Opinion { working_voters: Some(voters), recoveries, votes: Vec::new() });
        }

        let proposal = Proposal::Recover { epoch: federation.epoch + 1, founder: caller };
        if voters == [caller] && !self.has_voted_for_another(caller) {
            self.proposals.vote(proposal.clone(), "the only voter has replaced its node").await?;
            tracing::info!(member = %caller, "voted for the recovery of the registry's only voter");
        }

        let is_wanted = |kept: &SignedVote| kept.vote.motion == proposal || kept.key == key;
        let votes = self.proposals.kept_votes()?.into_iter().filter(is_wanted);
        Ok(Opinion { working_voters: None, recoveries, votes: votes.map(|kept| kept.envelope).collect() })
    }

    fn has_voted_for_another(&self, caller: MemberId) -> bool {
        self.proposals.open_proposals().iter().any(|open| {
            matches!(open.motion, Proposal::Recover { founder, .. } if founder != caller)
                && open.tally.by.contains(&self.me)
        })
    }
}

#[async_trait]
impl JoinHandler for ConsentHandler {
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String> {
        if let Some((first, request)) = frame.strip_prefix(&[ENTRIES]).and_then(|rest| rest.split_first_chunk::<8>()) {
            self.caller(&peer, request).map_err(|error| error.to_string())?;
            let page = later::page(self.registry.clone(), u64::from_be_bytes(*first)).await?;
            return serde_json::to_vec(&page).map(Bytes::from).map_err(|error| error.to_string());
        }

        if frame.first() != Some(&VERSION) {
            return self.others.on_join(peer, frame).await;
        }
        let opinion = self.respond(peer, &frame).await.map_err(|error| error.to_string())?;
        serde_json::to_vec(&opinion).map(Bytes::from).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_only_from_its_connection_and_in_its_federation() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let request = request(&key, &[2; 32], &[3; 32]);

        assert_eq!(signer_of(&request, &[2; 32], &[3; 32]), Some(key.verifying_key().to_bytes()));
        assert_eq!(signer_of(&request, &[2; 32], &[4; 32]), None);
        assert_eq!(signer_of(&request, &[4; 32], &[3; 32]), None);
        assert_eq!(signer_of(&request[..40], &[2; 32], &[3; 32]), None);
    }
}
