//! Stops an only voter for good once another node of its region has recovered the registry. It is its own quorum, so it
//! would otherwise lead a second registry.

use crate::join::Membership;
use adapter_contract::vault::replace_file;
use consensus_base::envelope::Federation;
use consensus_raft::RegistryHandle;
use consensus_registry::{Recovery, SignedVote};
use cpi::ids::MemberId;
use std::io;
use std::path::Path;

/// Holds the epoch in which this node must not start. As a standby, it later gets its successor's epoch.
const MARKER: &str = "superseded";

/// Whether this node is the only voter, and its region has signed a recovery that this node has not made.
pub(super) fn is_superseded(registry: &RegistryHandle, me: MemberId, announced: &[Recovery]) -> bool {
    if !registry.status().voters.iter().map(|(_, member)| *member).eq([me]) {
        return false;
    }

    // A founder's own vote is the first, and differs at each attempt.
    let reader = registry.reader();
    let known = reader.recoveries();
    announced.iter().filter(|recovery| recovery.founder == me && recovery.epoch >= registry.federation().epoch).any(
        |recovery| {
            let before = Federation { epoch: recovery.epoch.saturating_sub(1), ..registry.federation() };
            let Some(Ok(own)) = recovery.votes.first().map(|vote| SignedVote::open(vote.clone(), &before)) else {
                return false;
            };

            own.vote.motion == recovery.motion()
                && reader.member_of_key(&own.key).is_some_and(|record| record.member == me)
                && known.iter().all(|other| other.votes.first() != recovery.votes.first())
                && reader.check_recovery(recovery).is_ok()
        },
    )
}

pub(super) fn mark(data_dir: &Path, epoch: u64) -> io::Result<()> {
    replace_file(&data_dir.join(MARKER), epoch.to_string().as_bytes())
}

/// Fails if the node must not start from this data folder.
pub fn check_not_superseded(data_dir: &Path, membership: &Membership) -> io::Result<()> {
    match std::fs::read_to_string(data_dir.join(MARKER)) {
        Ok(epoch) if epoch == membership.federation.epoch.to_string() => Err(io::Error::other(
            "another node of this region has recovered the registry, and this one would lead a second registry. Leave it \
             stopped. If that other node is gone for good, run `causeway registry recover` here",
        )),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
