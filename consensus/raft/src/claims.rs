//! Authorization of Raft requests. Being a member does not make a peer a voter, and a frame's claim to leadership is
//! not trusted by itself.

use crate::handle::RegistryHandle;
use crate::transport::RaftClass;
use crate::wire::PeerRequest;
use consensus_registry::freshness::beacon::Beacon;
use cpi::ids::MemberId;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

/// After this long without contact from a voter, a replica also accepts ids that it does not know as voters: the voters
/// may have changed while it was offline.
const SILENCE: Duration = Duration::from_secs(10);

impl RegistryHandle {
    /// Rejects requests on the wrong stream class, and requests that use a voter's Raft id without owning it.
    pub(super) fn admit(&self, from: MemberId, class: RaftClass, request: &PeerRequest) -> Result<(), String> {
        let (speaker, leads) = match request {
            PeerRequest::Append { vote, .. } => (Some(vote.id()), true),
            PeerRequest::Transfer { vote, .. } => (Some(vote.id()), true),
            PeerRequest::SnapshotBegin { vote, .. } => (Some(vote.id()), true),
            PeerRequest::Vote { vote, .. } => (Some(vote.id()), false),
            _ => (None, false),
        };
        let fits = match request {
            PeerRequest::Append { .. } => matches!(class, RaftClass::Log | RaftClass::Control),
            PeerRequest::Vote { .. } | PeerRequest::Transfer { .. } => {
                matches!(class, RaftClass::Log | RaftClass::Control | RaftClass::Snapshot)
            }
            PeerRequest::SnapshotBegin { .. }
            | PeerRequest::SnapshotChunk { .. }
            | PeerRequest::SnapshotEnd
            | PeerRequest::PullPiece { .. }
            | PeerRequest::PullPieceUpTo { .. } => class == RaftClass::Snapshot,
            PeerRequest::Propose { .. }
            | PeerRequest::ReadIndex
            | PeerRequest::Standing { .. }
            | PeerRequest::Beacon { .. }
            | PeerRequest::Pull { .. }
            | PeerRequest::PullUpTo { .. }
            | PeerRequest::PullSnapshot
            | PeerRequest::RingVersion => class == RaftClass::Forward,
        };
        if !fits {
            return Err("the request is not allowed on this stream class".to_owned());
        }
        match speaker {
            Some(id) => self.check_sender(from, id, leads),
            None => Ok(()),
        }
    }

    /// Checks that member `from` may act as replica `id`.
    fn check_sender(&self, from: MemberId, id: u64, leads: bool) -> Result<(), String> {
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let metrics = watched.borrow_watched();
        let membership = metrics.membership_config.membership();
        let mut leader_contact = self.inner.leader_contact.lock().unwrap_or_else(PoisonError::into_inner);
        match membership.get_node(&id) {
            Some(peer) if peer.member != from.0 => {
                tracing::warn!(%from, id, member = peer.member, "rejected a request with another member's Raft id");
                Err(format!("replica {id} belongs to member {}, not to the sender", peer.member))
            }
            Some(_) if membership.voter_ids().any(|voter| voter == id) => {
                if leads {
                    *leader_contact = Instant::now();
                }
                Ok(())
            }
            // A new replica knows no voters, or only those from before its admission.
            _ if membership.voter_ids().next().is_none() || !self.has_applied_admission() => Ok(()),
            // A leader never receives from another leader, so its silence means nothing.
            _ if metrics.state != ServerState::Leader && leader_contact.elapsed() > SILENCE => Ok(()),
            _ => {
                tracing::warn!(%from, id, "rejected a Raft request from a replica that is not a voter");
                Err(format!("replica {id} does not vote"))
            }
        }
    }

    /// Whether a beacon is from this replica's current leader and term, and was sent by that leader's member.
    pub(super) fn follows(&self, from: MemberId, beacon: &Beacon) -> bool {
        let raft = self.inner.raft();
        let watched = raft.metrics();
        let metrics = watched.borrow_watched();
        let member = metrics.membership_config.membership().get_node(&beacon.leader).map(|peer| peer.member);
        metrics.current_leader == Some(beacon.leader) && metrics.current_term == beacon.term && member == Some(from.0)
    }
}
