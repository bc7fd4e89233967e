//! Causeway's own encoding of Raft's stored data and messages, so that an openraft upgrade changes neither disk nor
//! wire format.

use crate::types::{Entry, LogId, Peer, Proposal, SnapshotMeta, StoredMembership, Types, Vote};
use bytes::Bytes;
use consensus_base::codec;
use consensus_base::codec::CodecError;
use openraft::EntryPayload;
use openraft::Membership;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

/// Format version of stored data.
const VERSION: u8 = 1;
/// Format version of requests and responses.
const FRAME_VERSION: u8 = 3;

/// Term and index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireLogId(u64, u64);

impl From<LogId> for WireLogId {
    fn from(id: LogId) -> Self {
        Self(id.committed_leader_id().term, id.index())
    }
}

impl From<WireLogId> for LogId {
    fn from(id: WireLogId) -> Self {
        LogId::new_term_index(id.0, id.1)
    }
}

/// Term, candidate or leader, and whether a quorum granted it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct WireVote(u64, u64, bool);

impl WireVote {
    /// The Raft id that the vote is for.
    pub fn id(self) -> u64 {
        self.1
    }
}

impl From<Vote> for WireVote {
    fn from(vote: Vote) -> Self {
        Self(vote.leader_id().term, vote.leader_id().voted_for, vote.is_committed())
    }
}

impl From<WireVote> for Vote {
    fn from(vote: WireVote) -> Self {
        if vote.2 { Self::new_committed(vote.0, vote.1) } else { Self::new(vote.0, vote.1) }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WireMembership {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, u64>,
}

impl From<&Membership<u64, Peer>> for WireMembership {
    fn from(membership: &Membership<u64, Peer>) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, peer)| (*id, peer.member)).collect(),
        }
    }
}

impl TryFrom<WireMembership> for Membership<u64, Peer> {
    type Error = String;
    fn try_from(wire: WireMembership) -> Result<Self, String> {
        let nodes: BTreeMap<u64, Peer> = wire.nodes.into_iter().map(|(id, member)| (id, Peer { member })).collect();
        Membership::new(wire.configs, nodes).map_err(|error| error.to_string())
    }
}

#[derive(Serialize, Deserialize)]
enum WirePayload {
    Blank,
    Normal(Bytes),
    Membership(WireMembership),
}

#[derive(Serialize, Deserialize)]
struct WireEntry {
    id: WireLogId,
    payload: WirePayload,
}

fn wire_entry(entry: Entry) -> WireEntry {
    let payload = match entry.payload {
        EntryPayload::Blank => WirePayload::Blank,
        EntryPayload::Normal(proposal) => WirePayload::Normal(proposal.0),
        EntryPayload::Membership(membership) => WirePayload::Membership((&membership).into()),
    };
    WireEntry { id: entry.log_id.into(), payload }
}

fn entry_of(wire: WireEntry) -> Result<Entry, String> {
    let payload = match wire.payload {
        WirePayload::Blank => EntryPayload::Blank,
        WirePayload::Normal(bytes) => EntryPayload::Normal(Proposal(bytes)),
        WirePayload::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
    };
    Ok(Entry { log_id: wire.id.into(), payload })
}

/// Bytes of a stored entry.
pub fn entry_bytes(entry: Entry) -> Vec<u8> {
    encode(&wire_entry(entry))
}

/// Reads a stored entry.
pub fn entry_from(bytes: &[u8]) -> std::io::Result<Entry> {
    entry_of(decode(bytes)?).map_err(std::io::Error::other)
}

/// Encodes any of the plain types of this file.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    codec::encode(VERSION, value).expect("wire types have plain fields")
}

/// Decodes any of the plain types of this file.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> std::io::Result<T> {
    codec::decode(VERSION, bytes, codec::FRAME_BYTES_MAX)
        .map_err(|error: CodecError| std::io::Error::new(std::io::ErrorKind::InvalidData, error))
}

/// Encodes a request or response.
pub fn encode_frame<T: Serialize>(value: &T) -> Vec<u8> {
    codec::encode(FRAME_VERSION, value).expect("wire types have plain fields")
}

/// Decodes a request or response.
pub fn decode_frame<T: DeserializeOwned>(bytes: &[u8]) -> std::io::Result<T> {
    codec::decode(FRAME_VERSION, bytes, codec::FRAME_BYTES_MAX)
        .map_err(|error: CodecError| std::io::Error::new(std::io::ErrorKind::InvalidData, error))
}

/// The applied log id and Raft membership, as stored in the state database.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WireProgress {
    applied: Option<WireLogId>,
    membership_id: Option<WireLogId>,
    membership: WireMembership,
}

impl WireProgress {
    pub fn new(applied: Option<LogId>, membership: &StoredMembership) -> Self {
        Self {
            applied: applied.map(Into::into),
            membership_id: membership.log_id().map(Into::into),
            membership: membership.membership().into(),
        }
    }

    pub fn read(self) -> std::io::Result<(Option<LogId>, StoredMembership)> {
        let membership = if self.membership.configs.is_empty() {
            Membership::default()
        } else {
            self.membership.try_into().map_err(std::io::Error::other)?
        };
        Ok((self.applied.map(Into::into), StoredMembership::new(self.membership_id.map(Into::into), membership)))
    }

    pub fn of(meta: &SnapshotMeta) -> Self {
        Self::new(meta.last_log_id, &meta.last_membership)
    }

    pub fn meta(self) -> std::io::Result<SnapshotMeta> {
        let (last_log_id, last_membership) = self.read()?;
        Ok(SnapshotMeta { last_log_id, last_membership })
    }
}

/// A request between replicas. Raft RPCs name their target Raft id, because a member that lost its log has a new id and
/// must not respond for the old one.
#[derive(Serialize, Deserialize)]
pub enum PeerRequest {
    Append {
        to: u64,
        vote: WireVote,
        prev: Option<WireLogId>,
        entries: Vec<Bytes>,
        commit: Option<WireLogId>,
    },
    Vote {
        to: u64,
        vote: WireVote,
        last: Option<WireLogId>,
        transfer: bool,
        pre: bool,
    },
    Transfer {
        to: u64,
        vote: WireVote,
        heir: u64,
        last: Option<WireLogId>,
    },
    SnapshotBegin {
        to: u64,
        vote: WireVote,
        progress: WireProgress,
        files: Vec<(String, u64)>,
    },
    SnapshotChunk {
        file: u32,
        offset: u64,
        bytes: Bytes,
    },
    SnapshotEnd,
    Propose {
        envelope: Bytes,
        hops: u8,
    },
    ReadIndex,
    Beacon {
        envelope: Bytes,
    },
    /// A follower's request for the committed entries after `after`. Only 0.5.0 sends this and `PullPiece`, after a
    /// refusal of their sized forms.
    Pull {
        after: Option<WireLogId>,
        wait_ms: u32,
    },
    PullSnapshot,
    PullPiece {
        snapshot: String,
        file: u32,
        offset: u64,
    },
    /// Asks for the newest ring version that the peer supports.
    RingVersion,
    /// Asks for the peer's term and, if it leads, its commit index.
    Standing {
        to: u64,
    },
    /// `Pull`, for up to `bytes_max` of entries but at least one.
    PullUpTo {
        after: Option<WireLogId>,
        wait_ms: u32,
        bytes_max: u32,
    },
    /// `PullPiece`, for up to `bytes_max`.
    PullPieceUpTo {
        snapshot: String,
        file: u32,
        offset: u64,
        bytes_max: u32,
    },
}

/// A response between replicas.
#[derive(Serialize, Deserialize)]
pub enum PeerResponse {
    Append(WireAppend),
    Vote {
        vote: WireVote,
        granted: bool,
        last: Option<WireLogId>,
    },
    Snapshot {
        vote: WireVote,
    },
    Taken,
    Committed {
        index: u64,
        response: consensus_registry::Response,
    },
    NotLeader {
        leader: Option<u64>,
    },
    Index(u64),
    Failed(String),
    /// Committed entries after `prev`, and the newest beacon with its age.
    Pulled {
        prev: Option<WireLogId>,
        entries: Vec<Bytes>,
        beacon: Bytes,
        age_ms: u64,
    },
    /// The requested entries are purged; the follower needs a snapshot.
    Purged,
    /// This replica cannot serve the follower; try another.
    Full,
    Offered {
        name: String,
        progress: WireProgress,
        files: Vec<(String, u64)>,
        beacon: Bytes,
    },
    Piece(Bytes),
    Standing(ReplicaState),
}

/// A replica's Raft state at the time of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaState {
    /// The newest term in which it has voted or seen a leader.
    pub term: u64,
    /// Set if it is the leader of that term.
    pub leads: Option<LeaderState>,
}

/// A leader's commit index and voters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderState {
    /// The newest committed index.
    pub committed: u64,
    /// Raft ids of the voters; two sets during joint consensus.
    pub voters: Vec<BTreeSet<u64>>,
}

#[derive(Serialize, Deserialize)]
pub enum WireAppend {
    Success,
    Partial(Option<WireLogId>),
    Conflict,
    HigherVote(WireVote),
}

impl From<AppendResult<Types>> for WireAppend {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }
}

impl WireAppend {
    /// The result of a request whose entries follow `prev` and end at `last`. `None` if no replica can respond so to it.
    pub fn into_result(self, prev: Option<LogId>, last: Option<LogId>) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Partial(id) => Ok(Some(id.map(LogId::from)).filter(|id| (prev..=last).contains(id))?),
            Self::Conflict => Err(AppendError::Conflict { log_id: prev?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

pub fn append_rpc(to: u64, request: AppendEntriesRequest<Types>) -> PeerRequest {
    PeerRequest::Append {
        to,
        vote: request.vote.into(),
        prev: request.prev_log_id.map(Into::into),
        entries: request.entries.into_iter().map(|entry| entry_bytes(entry).into()).collect(),
        commit: request.leader_commit.map(Into::into),
    }
}

pub fn append_request(
    vote: WireVote,
    prev: Option<WireLogId>,
    entries: &[Bytes],
    commit: Option<WireLogId>,
) -> std::io::Result<AppendEntriesRequest<Types>> {
    Ok(AppendEntriesRequest {
        vote: vote.into(),
        prev_log_id: prev.map(Into::into),
        entries: entries.iter().map(|bytes| entry_from(bytes)).collect::<Result<_, _>>()?,
        leader_commit: commit.map(Into::into),
    })
}

pub fn vote_rpc(to: u64, request: &VoteRequest<Types>, pre: bool) -> PeerRequest {
    PeerRequest::Vote {
        to,
        vote: request.vote.into(),
        last: request.last_log_id.map(Into::into),
        transfer: request.leadership_transfer_from.is_some(),
        pre,
    }
}

/// The request as a voter whose vote is `own` reads it. A transfer's target campaigns in the term after that of the leader
/// who sent it, so a transfer ends only that leader's lease.
pub fn vote_request(vote: WireVote, last: Option<WireLogId>, transfer: bool, own: Vote) -> VoteRequest<Types> {
    let mut request = VoteRequest::<Types>::new(vote.into(), last.map(Into::into));
    let is_next_term = own.leader_id.term.checked_add(1) == Some(request.vote.leader_id.term);
    request.leadership_transfer_from = (transfer && is_next_term).then_some(own);
    request
}

pub fn vote_reply(response: &VoteResponse<Types>) -> PeerResponse {
    PeerResponse::Vote {
        vote: response.vote.into(),
        granted: response.vote_granted,
        last: response.last_log_id.map(Into::into),
    }
}

pub fn vote_response(vote: WireVote, granted: bool, last: Option<WireLogId>) -> VoteResponse<Types> {
    VoteResponse::new(Vote::from(vote), last.map(Into::into), granted)
}

pub fn transfer_rpc(to: u64, request: &TransferLeaderRequest<Types>) -> PeerRequest {
    PeerRequest::Transfer {
        to,
        vote: (*request.from_leader()).into(),
        heir: *request.to_node_id(),
        last: request.last_log_id().copied().map(Into::into),
    }
}

pub fn transfer_request(vote: WireVote, successor: u64, last: Option<WireLogId>) -> TransferLeaderRequest<Types> {
    TransferLeaderRequest::new(vote.into(), successor, last.map(Into::into))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_leader_of_the_term_before() {
        let leader = Vote::new_committed(4, 1);
        let authority = |term, transfer| vote_request(WireVote(term, 2, false), None, transfer, leader);

        assert_eq!(authority(5, true).leadership_transfer_from, Some(leader));
        for (term, transfer) in [(5, false), (4, true), (6, true)] {
            assert_eq!(authority(term, transfer).leadership_transfer_from, None, "{term} {transfer}");
        }
    }

    #[test]
    fn a_response_that_does_not_fit_its_append_is_refused() {
        let id = |index| Some(LogId::new_term_index(1, index));
        let partial = |index| WireAppend::Partial(Some(WireLogId(1, index))).into_result(id(3), id(6));

        assert_eq!(WireAppend::Success.into_result(id(3), id(6)), Some(Ok(id(6))));
        assert_eq!([partial(2), partial(4), partial(7)], [None, Some(Ok(id(4))), None]);
        assert_eq!(WireAppend::Conflict.into_result(None, id(6)), None);
    }
}
