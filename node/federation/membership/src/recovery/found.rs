//! `causeway registry recover`: starts a new registry epoch from a stopped node's local copy.

use super::draft::{Draft, finish};
use super::error::RecoveryError;
use crate::join::{Membership, RosterSeed};
use crate::proposals::kept_votes;
use consensus_core::envelope::{Envelope, Federation, StatementKind};
use consensus_core::registry::motion::VOTE_LIFETIME_MS;
use consensus_core::registry::{MemberRecord, Proposal, Recovery, Vote};
use consensus_core::time::Timestamp;
use consensus_store::Records;
use node_config::NodeConfig;
use node_identity::Identity;
use std::path::PathBuf;

/// A registry recovered from this node's copy.
#[derive(Debug, Clone)]
pub struct RecoveredRegistry {
    /// The federation in its new epoch.
    pub federation: Federation,
    /// The last log index.
    pub index: u64,
    /// Its members, including the lost ones.
    pub roster: Vec<MemberRecord>,
    /// The folder to which the previous registry was moved.
    pub before: Option<PathBuf>,
}

/// Starts a new epoch with this node as the only Raft voter. The recovery is authorized by the node's own vote and the
/// votes it stored while running.
///
/// # Errors
/// [`RecoveryError`], usually because too few members voted. Nothing is changed in that case.
pub async fn found_new_epoch(config: &NodeConfig, now: Timestamp) -> Result<RecoveredRegistry, RecoveryError> {
    let data_dir = &config.data.dir;
    finish(data_dir)?;
    let mut membership = Membership::load(data_dir)?;
    let identity = Identity::load(&config.keys_dir())?;
    let proposal = Proposal::Recover { epoch: membership.federation.epoch + 1, founder: membership.member };
    let kept = kept_votes(&Records::open(&config.records_dir())?, &membership.federation)?;
    let mut votes: Vec<Vec<u8>> =
        kept.into_iter().filter(|kept| kept.vote.motion == proposal).map(|kept| kept.envelope).collect();
    let vote =
        Vote { motion: proposal, reason: String::new(), until: Timestamp(now.0.saturating_add(VOTE_LIFETIME_MS)) };
    let (kind, body) = (StatementKind::Vote, vote.to_bytes());
    votes.insert(0, Envelope::seal(kind, membership.federation, identity.signing_key(), now.0, body).to_bytes());

    let recovery = Recovery { epoch: membership.federation.epoch + 1, founder: membership.member, at: now, votes };
    let draft = Draft::begin(data_dir)?;
    let recovered = consensus_raft::recover(&config.registry_dir(), draft.dir(), &recovery).await?;
    (membership.federation, membership.raft_id) = (recovered.federation, recovered.raft_id);
    membership.roster = recovered.roster.iter().filter_map(RosterSeed::of).collect();
    draft.ready(&membership, recovered.raft_id)?;
    let before = finish(data_dir)?;
    Ok(RecoveredRegistry { federation: recovered.federation, index: recovered.index, roster: recovered.roster, before })
}
