//! The vote table: votes by proposal and member, with per-member and total limits.

use crate::motion::{VOTE_LIFETIME_MS, VOTES_MAX, VoteError};
use crate::{Proposal, RegistryReader, SignedVote, Standing, Tally};
use consensus_base::codec::CodecError;
use consensus_base::envelope::OpenError;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum number of votes kept per member.
const VOTES_PER_MEMBER_MAX: usize = 64;
/// Maximum number of votes in the table.
pub(super) const VOTES_ALL_MAX: usize = 4_096;
/// Delay in ms before the leader submits a decided proposal that nobody else has committed. Doubles with each attempt,
/// up to [`PROPOSE_AFTER_MS_MAX`].
const PROPOSE_AFTER_MS: u64 = 2_000;
/// Longest pause between two attempts, in ms.
const PROPOSE_AFTER_MS_MAX: u64 = 60_000;

/// A vote's id: the first 16 bytes of its envelope's SHA-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VoteId(pub [u8; 16]);

impl VoteId {
    /// The id of a vote with this digest.
    pub fn of(digest: &[u8; 32]) -> Self {
        Self(digest[..16].try_into().expect("16 of 32 bytes"))
    }
}

/// Why a vote was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VoteRefused {
    /// The bytes are not a signed vote.
    #[error("the bytes are not a signed vote on a proposal")]
    Malformed,
    /// The format is newer than this release supports.
    #[error("the vote has a format that this release does not support")]
    Format,
    /// The signature is invalid.
    #[error("the signature is invalid")]
    Signature,
    /// It belongs to another federation or epoch.
    #[error("the vote belongs to another federation or epoch")]
    Federation,
    /// The signer is not the member that published the vote.
    #[error("a vote signed by member {signer} was published by member {author}")]
    Author {
        /// The member that signed the vote.
        signer: MemberId,
        /// The member that published it as its own.
        author: MemberId,
    },
    /// The signing key belongs to no known active member.
    #[error("the signing key belongs to no known active member")]
    UnknownSigner,
    /// The registry has moved past the state that the proposal would change.
    #[error("the proposal was already decided or superseded")]
    Settled,
    /// It would leave the federation without an active member; the registry refuses that.
    #[error("the last active member cannot be suspended or expelled")]
    LastMember,
    /// The vote has expired, or its expiry is too far in the future.
    #[error("the vote is out of date")]
    Expired,
    /// The member's quota or the whole table is full.
    #[error("too many votes are pending")]
    Full,
}

impl VoteRefused {
    /// Whether the vote is invalid regardless of registry state, which means that the relaying peer did not validate
    /// it.
    pub fn is_wrong_by_itself(&self) -> bool {
        matches!(self, Self::Malformed | Self::Signature | Self::Author { .. })
    }

    /// A short name for metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Format => "format",
            Self::Signature => "signature",
            Self::Federation => "federation",
            Self::Author { .. } => "author",
            Self::UnknownSigner => "unknown_signer",
            Self::Settled => "replayed",
            Self::LastMember => "last_member",
            Self::Expired => "expired",
            Self::Full => "full",
        }
    }
}

impl From<&VoteError> for VoteRefused {
    fn from(error: &VoteError) -> Self {
        match error {
            VoteError::Open(OpenError::Codec(CodecError::Version { .. }))
            | VoteError::Body(CodecError::Version { .. }) => Self::Format,
            VoteError::Open(OpenError::Signature | OpenError::Key) => Self::Signature,
            VoteError::Open(OpenError::Federation) => Self::Federation,
            _ => Self::Malformed,
        }
    }
}

/// Whether an accepted vote was new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteTaken {
    /// The vote was added.
    New,
    /// The table already has this vote, or a later one by the same member.
    Known,
}

/// A vote as the driver keeps it on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptVote {
    /// When the vote was received, by the local wall clock.
    pub since: Timestamp,
    /// The envelope as signed.
    pub envelope: Vec<u8>,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoteAction {
    /// Write a vote to disk.
    Keep {
        /// The storage key.
        id: VoteId,
        /// The record to store.
        kept: KeptVote,
    },
    /// Delete a vote from disk.
    Drop {
        /// The vote to delete.
        id: VoteId,
    },
    /// Submit a decided proposal to the registry, then call [`VoteTable::returned`].
    Propose {
        /// The proposal's [`Proposal::digest`].
        motion: [u8; 32],
        /// Its signed votes.
        votes: Vec<Vec<u8>>,
    },
}

/// An open proposal as known to this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenProposal {
    /// The proposed change.
    pub motion: Proposal,
    /// The first reason that was given; may be empty.
    pub reason: String,
    /// When its first vote was received, by the local wall clock.
    pub since: Timestamp,
    /// The members in favour, and the number required.
    pub tally: Tally,
}

struct StoredVote {
    vote: SignedVote,
    since: Timestamp,
}

#[derive(Default)]
struct SubmitState {
    due: Option<Monotonic>,
    attempts: u32,
    in_flight: bool,
}

/// The current time for vote expiry: the later of the wall clock and registry time. The registry checks votes against
/// its own time, which never decreases. If a leader with a wrong clock has advanced it, votes dated by the wall clock
/// alone would never count again.
pub fn now_for_votes(wall: Timestamp, registry: &RegistryReader) -> Timestamp {
    registry.summary().map_or(wall, |summary| summary.time.max(wall))
}

/// The votes of all members. Sans-IO.
///
/// Call `offer` for each incoming vote, `settle` after the registry applies entries, and `handle_timeout` periodically.
/// Drain `poll_action` after each call.
#[derive(Default)]
pub struct VoteTable {
    /// Keyed by proposal digest and voter.
    held: BTreeMap<([u8; 32], MemberId), StoredVote>,
    ids: BTreeMap<VoteId, ([u8; 32], MemberId)>,
    proposing: BTreeMap<[u8; 32], SubmitState>,
    actions: VecDeque<VoteAction>,
}

/// Whether the registry has moved past the state that the proposal would change.
fn is_superseded(proposal: &Proposal, registry: &RegistryReader) -> bool {
    match proposal {
        Proposal::Standing { member, changes, .. } => registry
            .member(*member)
            .is_some_and(|record| record.standing_changes > *changes || record.standing == Standing::Expelled),
        Proposal::Policy { expected_revision, .. } => {
            registry.summary().is_some_and(|summary| summary.policy_revision > *expected_revision)
        }
        Proposal::Recover { epoch, .. } => registry.summary().is_some_and(|summary| summary.federation.epoch >= *epoch),
        Proposal::Enterprises { member, expected_revision, .. }
        | Proposal::Location { member, expected_revision, .. } => registry
            .member(*member)
            .is_some_and(|record| record.revision > *expected_revision || record.standing == Standing::Expelled),
    }
}

/// Whether the registry is at the state that the proposal would change. A lagging replica may not be there yet.
fn is_current(proposal: &Proposal, registry: &RegistryReader) -> bool {
    match proposal {
        Proposal::Standing { member, changes, .. } => {
            registry.member(*member).is_some_and(|record| record.standing_changes == *changes)
        }
        Proposal::Policy { expected_revision, .. } => {
            registry.summary().is_some_and(|summary| summary.policy_revision == *expected_revision)
        }
        Proposal::Recover { epoch, .. } => {
            registry.summary().is_some_and(|summary| summary.federation.epoch + 1 == *epoch)
        }
        Proposal::Enterprises { member, expected_revision, .. }
        | Proposal::Location { member, expected_revision, .. } => {
            registry.member(*member).is_some_and(|record| record.revision == *expected_revision)
        }
    }
}

/// Whether the proposal suspends or expels the only active member. The registry never applies that, so it must not be
/// enforced early or wait in the table until another member joins.
fn removes_last_active_member(proposal: &Proposal, registry: &RegistryReader) -> bool {
    let Proposal::Standing { member, standing: status, .. } = proposal else { return false };
    *status != Standing::Active
        && registry.summary().is_some_and(|summary| summary.active_members == 1)
        && registry.member(*member).is_some_and(|record| record.standing == Standing::Active)
}

/// Whether the votes to remove `member` would be enough even if every active member were counted. A replica that is
/// cut off does not learn that dormant members have returned, and may by now belong to a minority.
fn is_beyond_doubt(member: MemberId, tally: &Tally, registry: &RegistryReader) -> bool {
    let active = registry.summary().map_or(0, |summary| summary.active_members);
    let is_active = registry.member(member).is_some_and(|record| record.standing == Standing::Active);
    let need = registry.policy().approvals_needed(active, active - u64::from(is_active));

    let leaves_by_itself = tally.by.contains(&member);
    tally.is_enough() && (leaves_by_itself || tally.have() >= need)
}

impl VoteTable {
    /// Adds a verified vote, unless it can no longer have an effect. `since` is the local wall-clock time of first
    /// receipt: a vote received before its expiry counts until the registry has the outcome.
    pub fn offer(
        &mut self,
        now: Now,
        vote: SignedVote,
        since: Timestamp,
        registry: &RegistryReader,
    ) -> Result<VoteTaken, VoteRefused> {
        let signer = registry.member_of_key(&vote.key).ok_or(VoteRefused::UnknownSigner)?;
        if signer.standing != Standing::Active {
            return Err(VoteRefused::UnknownSigner);
        }
        if is_superseded(&vote.vote.motion, registry) {
            return Err(VoteRefused::Settled);
        }
        if removes_last_active_member(&vote.vote.motion, registry) {
            return Err(VoteRefused::LastMember);
        }
        let until = vote.vote.until;
        // Allow one day of clock skew between members.
        let latest = now_for_votes(now.wall, registry).0.saturating_add(VOTE_LIFETIME_MS + 24 * 3_600 * 1_000);
        if until <= since || until.0 > latest {
            return Err(VoteRefused::Expired);
        }
        let proposal = vote.vote.motion.digest();
        let place = (proposal, signer.member);
        match self.held.get(&place) {
            Some(known) if known.vote.vote.until >= until => return Ok(VoteTaken::Known),
            Some(_) => self.remove(place),
            None => {
                let own = self.held.keys().filter(|(_, member)| *member == signer.member).count();
                if own >= VOTES_PER_MEMBER_MAX || self.held.len() >= VOTES_ALL_MAX {
                    return Err(VoteRefused::Full);
                }
            }
        }
        let id = VoteId::of(&vote.digest);
        self.actions.push_back(VoteAction::Keep { id, kept: KeptVote { since, envelope: vote.envelope.clone() } });
        self.ids.insert(id, place);
        self.held.insert(place, StoredVote { vote, since });
        Ok(VoteTaken::New)
    }

    /// Restores a vote from disk, or deletes it if it can no longer have an effect.
    pub fn restore(&mut self, now: Now, vote: SignedVote, since: Timestamp, registry: &RegistryReader) {
        let id = VoteId::of(&vote.digest);
        if self.offer(now, vote, since, registry) == Ok(VoteTaken::New) {
            // Already on disk: cancel the `Keep`.
            self.actions.pop_back();
        } else {
            self.actions.push_back(VoteAction::Drop { id });
        }
    }

    fn remove(&mut self, place: ([u8; 32], MemberId)) {
        let Some(held) = self.held.remove(&place) else { return };
        let id = VoteId::of(&held.vote.digest);
        self.ids.remove(&id);
        self.actions.push_back(VoteAction::Drop { id });
    }

    fn votes_for(&self, proposal: &[u8; 32]) -> impl Iterator<Item = &StoredVote> {
        self.held.range((*proposal, MemberId(0))..=(*proposal, MemberId(u64::MAX))).map(|(_, held)| held)
    }

    fn proposal_digests(&self) -> BTreeSet<[u8; 32]> {
        self.held.keys().map(|(proposal, _)| *proposal).collect()
    }

    fn tally(&self, proposal: &[u8; 32], registry: &RegistryReader) -> Option<(&Proposal, Tally)> {
        let content = &self.votes_for(proposal).next()?.vote.vote.motion;
        let tally = registry.tally(content, self.votes_for(proposal).map(|held| &held.vote.key))?;
        Some((content, tally))
    }

    /// Drops votes on superseded or inapplicable proposals, expired votes on undecided ones, and votes of inactive
    /// members.
    pub fn settle(&mut self, now: Now, registry: &RegistryReader) {
        let mut over = Vec::new();
        for proposal in self.proposal_digests() {
            let decided = self.tally(&proposal, registry).is_some_and(|(_, tally)| tally.is_enough());
            for held in self.votes_for(&proposal) {
                let signer = registry.member_of_key(&held.vote.key).filter(|by| by.standing == Standing::Active);
                let late = held.vote.vote.until <= now.wall && !decided;
                let content = &held.vote.vote.motion;
                if late
                    || signer.is_none()
                    || is_superseded(content, registry)
                    || removes_last_active_member(content, registry)
                {
                    over.push(VoteId::of(&held.vote.digest));
                }
            }
        }
        for id in over {
            if let Some(place) = self.ids.get(&id).copied() {
                self.remove(place);
            }
        }
        let left = self.proposal_digests();
        self.proposing.retain(|proposal, _| left.contains(proposal));
    }

    /// Lists the open proposals.
    pub fn views(&self, registry: &RegistryReader) -> Vec<OpenProposal> {
        let view = |proposal: [u8; 32]| {
            let (content, tally) =
                self.tally(&proposal, registry).filter(|(content, _)| !is_superseded(content, registry))?;
            let mut votes: Vec<&StoredVote> = self.votes_for(&proposal).collect();
            votes.sort_by_key(|held| held.since);
            let reason = votes.iter().map(|held| held.vote.vote.reason.clone()).find(|reason| !reason.is_empty());
            let since = votes.first()?.since;
            Some(OpenProposal { motion: content.clone(), reason: reason.unwrap_or_default(), since, tally })
        };
        self.proposal_digests().into_iter().filter_map(view).collect()
    }

    /// Who has voted for a proposal, and when each vote expires. The oldest vote is first.
    pub fn expiries(&self, proposal: &[u8; 32]) -> Vec<(Timestamp, MemberId)> {
        let votes = self.held.range((*proposal, MemberId(0))..=(*proposal, MemberId(u64::MAX)));
        let mut expiries: Vec<_> = votes.map(|((_, member), held)| (held.vote.vote.until, *member)).collect();
        expiries.sort_unstable();
        expiries
    }

    /// Members suspended or expelled by enough votes, even if the registry has not committed that yet. Resumptions take
    /// effect only through the registry.
    pub fn in_force(&self, registry: &RegistryReader) -> BTreeMap<MemberId, Standing> {
        let mut statuses = BTreeMap::new();
        for proposal in self.proposal_digests() {
            let Some((content, tally)) = self.tally(&proposal, registry) else { continue };
            if let Proposal::Standing { member, standing: status, .. } = content
                && *status != Standing::Active
                && is_beyond_doubt(*member, &tally, registry)
                && is_current(content, registry)
                && !removes_last_active_member(content, registry)
            {
                let known = statuses.entry(*member).or_insert(*status);
                *known = (*known).max(*status);
            }
        }
        statuses
    }

    /// Returns a proposal's votes if there are enough to submit it. Excludes recovery, which is used when the registry
    /// cannot commit. Also excludes votes that have expired in registry time, which the registry would refuse on every
    /// attempt.
    pub fn decided(&self, proposal: &[u8; 32], registry: &RegistryReader) -> Option<Vec<Vec<u8>>> {
        let content = &self.votes_for(proposal).next()?.vote.vote.motion;
        if let Proposal::Recover { .. } = content {
            return None;
        }
        let time = registry.summary()?.time;
        let in_time = || self.votes_for(proposal).filter(|held| time < held.vote.vote.until);
        let tally = registry.tally(content, in_time().map(|held| &held.vote.key))?;
        if !tally.is_enough() || !is_current(content, registry) {
            return None;
        }

        // Votes that do not count must not displace those that do.
        let counts = |held: &StoredVote| registry.owner_of_key(&held.vote.key).is_some_and(|by| tally.by.contains(&by));
        let mut votes: Vec<&StoredVote> = in_time().collect();
        votes.sort_by_cached_key(|held| !counts(held));
        Some(votes.into_iter().take(VOTES_MAX).map(|held| held.vote.envelope.clone()).collect())
    }

    /// If this node `leads`, submits decided proposals that are due. This is a fallback: the member that collects the
    /// last vote submits immediately if it can.
    pub fn handle_timeout(&mut self, now: Now, leads: bool, registry: &RegistryReader) {
        for proposal in self.proposal_digests() {
            let Some(votes) = self.decided(&proposal, registry) else { continue };
            let proposing = self.proposing.entry(proposal).or_default();
            let due = *proposing.due.get_or_insert(now.mono.plus_ms(PROPOSE_AFTER_MS));
            if leads && !proposing.in_flight && due <= now.mono {
                proposing.in_flight = true;
                self.actions.push_back(VoteAction::Propose { motion: proposal, votes });
            }
        }
    }

    /// Reports that a submission ended. If it was committed, [`VoteTable::settle`] removes it; otherwise it is retried
    /// with backoff.
    pub fn returned(&mut self, now: Now, proposal: &[u8; 32]) {
        if let Some(proposing) = self.proposing.get_mut(proposal) {
            proposing.attempts += 1;
            proposing.in_flight = false;
            let pause = PROPOSE_AFTER_MS.saturating_mul(1 << proposing.attempts.min(16)).min(PROPOSE_AFTER_MS_MAX);
            proposing.due = Some(now.mono.plus_ms(pause));
        }
    }

    /// Returns the next action for the driver.
    #[must_use]
    pub fn poll_action(&mut self) -> Option<VoteAction> {
        self.actions.pop_front()
    }

    /// Number of votes in the table.
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether the table has no votes.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The ids of all votes, sorted.
    pub fn ids(&self) -> impl Iterator<Item = VoteId> {
        self.ids.keys().copied()
    }

    /// Whether the table has this vote.
    pub fn has(&self, id: &VoteId) -> bool {
        self.ids.contains_key(id)
    }

    /// The bytes of a vote.
    pub(super) fn envelope(&self, id: &VoteId) -> Option<&[u8]> {
        Some(&self.held.get(self.ids.get(id)?)?.vote.envelope)
    }
}
