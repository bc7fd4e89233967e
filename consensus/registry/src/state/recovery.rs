//! Disaster recovery: starts the federation's next epoch after the registry's quorum is permanently lost.

use super::{HashingKv, RegistryState, invalid, put_member};
use crate::kv::{KvRead, KvWrite};
use crate::member::{MemberRecord, Standing};
use crate::motion::{Proposal, SignedVote, VOTE_LIFETIME_MS, VOTES_MAX};
use crate::response::Refusal;
use crate::row::{rows, store};
use crate::summary::Summary;
use crate::{keys, motion};
use consensus_base::codec;
use consensus_base::envelope::Federation;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Number of member and Raft ids to skip. Lost entries may have assigned them, and ids must never be reused.
const IDS_SKIPPED: u64 = 1_000;

/// Maximum assumed clock skew between members.
const CLOCK_SKEW_MS_MAX: u64 = 24 * 3_600 * 1_000;

/// The members' decision to continue the registry from one member's copy. It is stored in the registry as proof for
/// members that were offline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The epoch that began.
    pub epoch: u64,
    /// The member whose copy was kept.
    pub founder: MemberId,
    /// The time of the recovery, by the founder's clock.
    pub at: Timestamp,
    /// The votes for it, signed in the previous epoch.
    pub votes: Vec<Vec<u8>>,
}

impl Recovery {
    /// The proposal that the votes must support.
    pub fn motion(&self) -> Proposal {
        Proposal::Recover { epoch: self.epoch, founder: self.founder }
    }

    /// Counts the votes among the members in `kv`.
    pub(crate) fn check(&self, kv: &dyn KvRead, summary: &Summary) -> Result<(), Refusal> {
        let epoch = self.epoch.checked_sub(1).ok_or_else(|| invalid("epoch", "1 or more"))?;
        let (before, proposal) = (Federation { epoch, ..summary.federation }, self.motion());
        let mut keys = Vec::new();
        for vote in self.votes.iter().take(VOTES_MAX) {
            let signed = SignedVote::open(vote.clone(), &before);
            let signed = signed.map_err(|error| invalid("votes", format!("signed votes ({error})")))?;
            if signed.vote.motion != proposal {
                return Err(invalid("votes", "votes on this recovery"));
            }
            let left_ms = signed.vote.until.0.saturating_sub(self.at.0);
            if left_ms > VOTE_LIFETIME_MS + CLOCK_SKEW_MS_MAX {
                return Err(invalid("votes", "votes that end within eight days"));
            }
            if left_ms > 0 {
                keys.push(signed.key);
            }
        }
        let tally = motion::tally(kv, summary, &proposal, keys.iter(), false);
        if tally.is_enough() { Ok(()) } else { Err(Refusal::NeedsApprovals { have: tally.have(), need: tally.need }) }
    }
}

impl RegistryState {
    /// Starts the next epoch at log `index`. Every member gets a new Raft id, so that replicas of the previous epoch
    /// cannot be mistaken for current ones.
    ///
    /// # Errors
    /// Fails if there are too few valid votes, or the recovery is not for the next epoch.
    pub fn recover(kv: &mut dyn KvWrite, index: u64, recovery: &Recovery) -> Result<Summary, Refusal> {
        let summary = Self::summary(&*kv).ok_or_else(|| Refusal::NotFound { what: "federation".to_owned() });
        let mut summary = summary?;
        if recovery.epoch != summary.federation.epoch + 1 {
            return Err(invalid("epoch", (summary.federation.epoch + 1).to_string()));
        }
        recovery.check(&*kv, &summary)?;
        let mut changes = HashingKv { kv: &mut *kv, hash: Sha256::new() };
        summary.next_member += IDS_SKIPPED;
        summary.next_raft_id += IDS_SKIPPED;
        let members: Vec<MemberRecord> = rows(&changes, keys::MEMBERS);
        for mut record in members.into_iter().filter(|record| record.standing != Standing::Expelled) {
            record.raft_id = summary.next_raft_id;
            record.revision += 1;
            summary.next_raft_id += 1;
            put_member(&mut changes, &record);
        }
        store(&mut changes, keys::join(keys::RECOVERIES, &[&recovery.epoch.to_be_bytes()]), recovery);
        summary.federation.epoch = recovery.epoch;
        summary.time = summary.time.max(recovery.at);
        summary.members_revision += 1;
        summary.applied = index;
        let mut hash = changes.hash;
        // The summary includes the previous hash, which chains the hashes.
        hash.update(codec::encode(1, &summary).expect("plain fields"));
        summary.hash = hash.finalize().into();
        store(kv, keys::SUMMARY.to_vec(), &summary);
        Ok(summary)
    }
}
