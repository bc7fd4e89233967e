//! `causeway registry recover`: starts a new registry epoch from a stopped node's local copy.

use super::draft::{Draft, finish};
use super::error::{RecoveryError, io};
use crate::join::{Membership, RosterSeed};
use crate::proposals::{keep_votes, kept_votes};
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use consensus_raft::LaterEntries;
use consensus_registry::motion::VOTE_LIFETIME_MS;
use consensus_registry::{MemberRecord, Proposal, Recovery, SignedVote, Vote};
use consensus_store::Records;
use node_config::Config;
use node_identity::Identity;
use std::collections::BTreeSet;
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
    /// The regions whose newer entries could not be fetched, each with the cause.
    pub unfetched: Vec<String>,
}

/// Starts a new epoch with this node as the only Raft voter. The recovery is authorized by the node's own vote, the
/// votes it stored while running, and those in `collected`. It ignores votes that are invalid or on other proposals,
/// but stores its own, which the node casts again in the new epoch.
///
/// # Errors
/// [`RecoveryError`], usually because too few members voted. Nothing is changed in that case.
pub(super) async fn found_new_epoch(
    config: &Config,
    now: Timestamp,
    collected: Vec<Vec<u8>>,
    later: &LaterEntries,
) -> Result<RecoveredRegistry, RecoveryError> {
    let data_dir = &config.data.dir;
    finish(data_dir)?;
    let membership = Membership::load(data_dir)?;
    let identity = Identity::load(&config.keys_dir())?;
    let proposal = Proposal::Recover { epoch: membership.federation.epoch + 1, founder: membership.member };

    let records = Records::open(&config.records_dir())?;
    let mut known = kept_votes(&records, &membership.federation)?;
    known.extend(collected.into_iter().filter_map(|vote| SignedVote::open(vote, &membership.federation).ok()));
    let own: Vec<SignedVote> = known.iter().filter(|signed| signed.key == identity.signing_public()).cloned().collect();

    let mut signers = BTreeSet::from([identity.signing_public()]);
    known.retain(|signed| signed.vote.motion == proposal && signed.vote.until > now && signers.insert(signed.key));

    let mut votes: Vec<Vec<u8>> = known.into_iter().map(|signed| signed.envelope).collect();
    let vote =
        Vote { motion: proposal, reason: String::new(), until: Timestamp(now.0.saturating_add(VOTE_LIFETIME_MS)) };
    let (kind, body) = (StatementKind::Vote, vote.to_bytes());
    votes.insert(0, Envelope::seal(kind, membership.federation, identity.signing_key(), now.0, body).to_bytes());

    let recovery = Recovery { epoch: membership.federation.epoch + 1, founder: membership.member, at: now, votes };
    let draft = Draft::begin(data_dir)?;
    let recovered = consensus_raft::recover(&config.registry_dir(), draft.dir(), &recovery, later).await?;
    keep_votes(&records, now, own).await?;
    install(config, membership, draft, recovered)
}

/// Verifies a recovery that has already happened and applies it to this node's copy, if it follows the copy's epoch.
pub(super) async fn replay(config: &Config, recovery: &Recovery) -> Result<(), RecoveryError> {
    let membership = Membership::load(&config.data.dir)?;
    if recovery.epoch != membership.federation.epoch + 1 {
        return Ok(());
    }

    let draft = Draft::begin(&config.data.dir)?;
    let none = LaterEntries::default();
    let mut recovered = consensus_raft::recover(&config.registry_dir(), draft.dir(), recovery, &none).await?;

    // Another node has led that epoch. Without a log, this one cannot start as its voter.
    recovered.raft_id = membership.raft_id;
    let log = draft.dir().join("log");
    std::fs::remove_dir_all(&log).map_err(io(&log))?;
    install(config, membership, draft, recovered).map(drop)
}

fn install(
    config: &Config,
    mut membership: Membership,
    draft: Draft,
    recovered: consensus_raft::Recovered,
) -> Result<RecoveredRegistry, RecoveryError> {
    membership.federation = recovered.federation;
    membership.raft_id = recovered.raft_id;
    membership.roster = recovered.roster.iter().filter_map(RosterSeed::of).collect();
    draft.ready(&membership, recovered.raft_id)?;
    let before = finish(&config.data.dir)?;

    let consensus_raft::Recovered { federation, index, roster, .. } = recovered;
    Ok(RecoveredRegistry { federation, index, roster, before, unfetched: Vec::new() })
}
