//! `causeway registry restore`: replaces a stopped node's registry with a snapshot.

use super::draft::{Draft, finish};
use super::error::{RecoveryError, io};
use crate::join::{Membership, RosterSeed};
use consensus_raft::RESTORED;
use consensus_registry::{RegistryReader, Summary};
use consensus_store::{Checkpoint, StateDb};
use node_config::Config;
use node_identity::Identity;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Block cache size while the snapshot is read.
const CACHE_BYTES: usize = 16 << 20;

/// The result of a restore.
#[derive(Debug, Clone)]
pub struct Restored {
    /// Summary of the restored registry.
    pub summary: Summary,
    /// The folder to which the previous registry was moved.
    pub before: Option<PathBuf>,
}

/// Restores the snapshot in `folder`. A snapshot from a later epoch moves the node to that epoch.
///
/// The node must not vote under a Raft id whose log it has lost. At startup it asks the other members for a new id and
/// for the entries committed since the snapshot.
///
/// # Errors
/// On [`RecoveryError`], the previous registry stays in use.
pub fn restore(config: &Config, folder: &Path) -> Result<Restored, RecoveryError> {
    let data_dir = &config.data.dir;
    finish(data_dir)?;
    let mut membership = Membership::load(data_dir)?;
    let identity = Identity::load(&config.keys_dir())?;
    let draft = Draft::begin(data_dir)?;
    let state_dir = draft.dir().join("state");
    Checkpoint { path: folder.to_owned() }.copy_to(&state_dir)?;
    let state = StateDb::open(&state_dir, CACHE_BYTES)?;
    let reader = RegistryReader::new(Arc::new(state.reader()));
    let summary = reader.summary().ok_or_else(|| RecoveryError::Empty { path: folder.to_owned() })?;
    let (found, epoch) = (summary.federation.epoch, membership.federation.epoch);
    if summary.federation.id != membership.federation.id {
        return Err(RecoveryError::OtherFederation);
    }
    if found < epoch {
        return Err(RecoveryError::OlderEpoch { found, epoch });
    }
    let member = membership.member;
    if reader.member_of_key(&identity.signing_public()).is_none_or(|record| record.member != member) {
        return Err(RecoveryError::NoMember { member });
    }
    membership.federation = summary.federation;
    membership.roster = reader.roster().iter().filter_map(RosterSeed::of).collect();
    drop((reader, state));
    std::fs::write(draft.dir().join(RESTORED), b"").map_err(io(draft.dir()))?;
    // Record the old Raft id; its missing log makes the node request a new one.
    let raft_id = membership.raft_id;
    draft.ready(&membership, raft_id)?;
    Ok(Restored { summary, before: finish(data_dir)? })
}
