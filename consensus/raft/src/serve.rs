//! Handles requests from other replicas.

use crate::handle::RegistryHandle;
use crate::snapshots::Incoming;
use crate::status::Committed;
use crate::transport::RaftClass;
use crate::types::Types;
use crate::wire;
use crate::wire::{PeerRequest, PeerResponse};
use bytes::Bytes;
use consensus_registry::command::RING_VERSION_MAX;
use consensus_registry::freshness::beacon::Beacon;
use consensus_registry::freshness::moment::Moment;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Entry, EntryBody};
use cpi::ids::MemberId;
use futures::future::BoxFuture;
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, ReadPolicy};
use openraft::storage::Snapshot;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl RegistryHandle {
    /// Handles one request frame from another replica, and returns the response frame.
    ///
    /// # Errors
    /// Returns a message for the sender if the frame is not a valid request.
    pub fn serve(&self, from: MemberId, class: RaftClass, frame: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let request: PeerRequest = wire::decode_frame(&frame).map_err(|error| error.to_string())?;
            let response = match self.answer(from, class, request).await {
                Ok(response) => response,
                Err(message) => PeerResponse::Failed(message),
            };
            Ok(wire::encode_frame(&response).into())
        })
    }

    async fn answer(&self, from: MemberId, class: RaftClass, request: PeerRequest) -> Result<PeerResponse, String> {
        let raft = &self.inner.raft();
        let text = |error: &dyn std::fmt::Display| error.to_string();
        self.admit(from, class, &request)?;
        match request {
            PeerRequest::Append { to, .. }
            | PeerRequest::Vote { to, .. }
            | PeerRequest::Transfer { to, .. }
            | PeerRequest::SnapshotBegin { to, .. }
            | PeerRequest::Standing { to }
                if to != self.inner.raft_id =>
            {
                Err(format!("Raft id {to} is retired: this replica has id {}", self.inner.raft_id))
            }
            PeerRequest::Append { vote, prev, entries, commit, .. } => {
                let request = wire::append_request(vote, prev, &entries, commit).map_err(|error| text(&error))?;
                self.verify_ahead(&request);
                let response = raft.append_entries(request).await.map_err(|error| text(&error))?;
                Ok(PeerResponse::Append(response.into()))
            }
            PeerRequest::Vote { vote, last, transfer, pre, .. } => {
                let own = raft.metrics().borrow_watched().vote;
                let request = wire::vote_request(vote, last, transfer, own);
                let response = if pre { raft.pre_vote(request).await } else { raft.vote(request).await };
                Ok(wire::vote_reply(&response.map_err(|error| text(&error))?))
            }
            PeerRequest::Transfer { vote, heir: successor, last, .. } => {
                let request = wire::transfer_request(vote, successor, last);
                let taken = raft.handle_transfer_leader(request).await.map_err(|error| text(&error))?;
                taken.map(|()| PeerResponse::Taken).map_err(|error| text(&error))
            }
            PeerRequest::SnapshotBegin { vote, progress, files, .. } => {
                let mut incoming = self.inner.incoming.lock().await;
                *incoming = None;
                let begun = Incoming::begin(&self.inner.state, from, vote, progress, files);
                *incoming = Some(begun.map_err(|error| text(&error))?);
                Ok(PeerResponse::Taken)
            }
            PeerRequest::SnapshotChunk { file, offset, bytes } => {
                let mut incoming = self.inner.incoming.lock().await;
                let current = incoming.as_mut().filter(|current| current.from == from);
                let current = current.ok_or("no snapshot transfer from this member is in progress")?;
                current.write(file, offset, &bytes).map_err(|error| text(&error))?;
                Ok(PeerResponse::Taken)
            }
            PeerRequest::SnapshotEnd => {
                let mut incoming = self.inner.incoming.lock().await;
                if incoming.as_ref().is_none_or(|current| current.from != from) {
                    return Err("no snapshot transfer from this member is in progress".to_owned());
                }
                let current = incoming.take().ok_or("no snapshot transfer is in progress")?;
                let vote = current.vote;
                let (meta, snapshot) = current.finish().map_err(|error| text(&error))?;
                let installed = raft.install_full_snapshot(vote.into(), Snapshot { meta, snapshot }).await;
                Ok(PeerResponse::Snapshot { vote: installed.map_err(|error| text(&error))?.vote.into() })
            }
            PeerRequest::Propose { envelope, hops } if class == RaftClass::Forward => {
                let statement = self.opened(from, &envelope)?;
                if let Some((index, response)) = self.replayed(from, &statement) {
                    return Ok(PeerResponse::Committed { index, response });
                }
                let until = Instant::now() + Duration::from_secs(5);
                match self.propose_until(envelope, statement.digest, until, hops).await {
                    Ok(Committed { index, response }) => {
                        self.report_refusals(from, &response);
                        Ok(PeerResponse::Committed { index, response })
                    }
                    Err(ProposeError::Rejected(message)) => Err(message),
                    Err(_) => Ok(PeerResponse::NotLeader { leader: raft.current_leader().await }),
                }
            }
            PeerRequest::ReadIndex if class == RaftClass::Forward => {
                let asked = raft.get_read_log_id(ReadPolicy::ReadIndex).await;
                Ok(PeerResponse::Index(asked.map_err(|error| text(&error))?.0.index()))
            }
            PeerRequest::Standing { .. } => {
                Ok(PeerResponse::Standing(self.replica_state().await.ok_or("Raft is stopped here")?))
            }
            PeerRequest::Beacon { envelope } if class == RaftClass::Forward => self.on_beacon(from, envelope),
            PeerRequest::Pull { after, wait_ms } => {
                self.pulled(from, after.map(Into::into), Duration::from_millis(u64::from(wait_ms)), usize::MAX).await
            }
            PeerRequest::PullUpTo { after, wait_ms, bytes_max } => {
                let wait = Duration::from_millis(u64::from(wait_ms));
                self.pulled(from, after.map(Into::into), wait, bytes_max as usize).await
            }
            PeerRequest::RingVersion => Ok(PeerResponse::Index(u64::from(RING_VERSION_MAX))),
            PeerRequest::PullSnapshot => self.offered(from).await,
            PeerRequest::PullPiece { snapshot, file, offset } => self.piece(from, &snapshot, file, offset, usize::MAX),
            PeerRequest::PullPieceUpTo { snapshot, file, offset, bytes_max } => {
                self.piece(from, &snapshot, file, offset, bytes_max as usize)
            }
            _ => Err("the request is not allowed on this stream class".to_owned()),
        }
    }

    /// Verifies the signatures of new entries in the background while they are written and committed, so that `apply`
    /// can skip that. An invalid entry is left to `apply`, which refuses it on every replica.
    pub(super) fn verify_ahead(&self, request: &AppendEntriesRequest<Types>) {
        let normal = |entry: &crate::types::Entry| match &entry.payload {
            EntryPayload::Normal(proposal) => Some(proposal.0.clone()),
            _ => None,
        };
        let entries: Vec<Bytes> = request.entries.iter().filter_map(normal).collect();
        if entries.is_empty() {
            return;
        }
        let (shared, federation) = (Arc::clone(&self.inner.shared), self.federation());
        tokio::task::spawn_blocking(move || {
            for bytes in entries {
                if let Ok(entry) = Entry::open_known(&bytes, &federation, |digest| shared.is_known(digest))
                    && let EntryBody::Statement(statement) = entry.body
                {
                    shared.known_to_hold(statement.digest);
                }
            }
        });
    }

    fn on_beacon(&self, from: MemberId, envelope: Bytes) -> Result<PeerResponse, String> {
        let (beacon, key) = Beacon::open(&envelope, &self.federation()).ok_or("the beacon is invalid")?;
        let signer = self.reader().member_of_key(&key);
        // Accept beacons only from the current leader in its term. A new replica learns the members from the log first.
        if signer.is_some_and(|signer| signer.member == from) && self.follows(from, &beacon) {
            self.record_beacon(envelope, beacon, Moment::now());
        }
        Ok(PeerResponse::Taken)
    }

    /// Records a verified beacon. `received` is when it was first received, here or at a relaying replica.
    pub(super) fn record_beacon(&self, envelope: Bytes, beacon: Beacon, received: Moment) {
        self.inner.proof.lock().expect("never poisoned").take(beacon, received);
        self.inner.beacon.lock().expect("never poisoned").take(beacon, envelope, received);
        self.advance_proof();
    }

    /// The newest beacon signed or received here, and its time of receipt.
    pub(super) fn newest_beacon(&self) -> Option<(Bytes, Moment)> {
        self.inner.beacon.lock().expect("never poisoned").newest()
    }

    pub(super) fn advance_proof(&self) {
        let applied = *self.inner.shared.applied.borrow();
        let hashes = self.inner.shared.hashes.lock().expect("never poisoned");
        let hash_at = |index| hashes.binary_search_by_key(&index, |(at, _)| *at).ok().map(|at| hashes[at].1);
        self.inner.proof.lock().expect("never poisoned").advance(applied, hash_at);
    }
}
