//! openraft's network layer on top of the transport. There is one client per replica and purpose, so heartbeats never
//! wait behind appends. Appends are pipelined; the transport preserves their order.

use crate::pace::Pace;
use crate::pipeline::pipeline;
use crate::transport::{RaftClass, RaftTransport, TransportError};
use crate::types::{LogId, Peer, Snapshot, SnapshotMeta, Types, Vote};
use crate::wire::{PeerRequest, PeerResponse};
use crate::{snapshots, wire};
use consensus_store::{Checkpoint, StateDb};
use cpi::ids::MemberId;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use std::sync::Arc;
use std::time::Duration;

/// Delay before retrying an unreachable replica.
const BACKOFF: Duration = Duration::from_millis(200);
/// Append timeout in heartbeat intervals, without the transfer time. An append waits for a disk, and a slow disk does
/// not mean a dead replica.
const APPEND_TIMEOUT_HEARTBEATS: u32 = 8;

/// The factory for clients.
#[derive(Clone)]
pub struct Network {
    pub transport: Arc<dyn RaftTransport>,
    /// Used to pin snapshots while they are sent.
    pub state: StateDb,
}

/// The RPC client for one replica.
#[derive(Clone)]
pub struct Client {
    transport: Arc<dyn RaftTransport>,
    state: StateDb,
    to: MemberId,
    raft_id: u64,
    class: RaftClass,
    pace: Arc<Pace>,
}

impl Network {
    fn client(&self, raft_id: u64, peer: &Peer, class: RaftClass) -> Client {
        let (transport, state) = (Arc::clone(&self.transport), self.state.clone());
        Client { transport, state, to: MemberId(peer.member), raft_id, class, pace: Arc::default() }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Client {
        self.client(target, node, RaftClass::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Client {
        self.client(target, node, RaftClass::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> Client {
        self.client(target, node, RaftClass::Snapshot)
    }
}

fn rpc_error(error: &TransportError) -> RPCError<Types> {
    match error {
        TransportError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(error)),
        TransportError::Timeout(_) | TransportError::Refused { .. } => RPCError::Network(NetworkError::new(error)),
    }
}

impl Client {
    async fn ask(
        &self,
        class: RaftClass,
        request: &PeerRequest,
        deadline: Duration,
    ) -> Result<PeerResponse, RPCError<Types>> {
        let frame = wire::encode_frame(request).into();
        let bytes = self.transport.call(self.to, class, frame, deadline).await.map_err(|error| rpc_error(&error))?;
        match wire::decode_frame(&bytes) {
            Ok(PeerResponse::Failed(message)) => Err(RPCError::Network(NetworkError::from_string(message))),
            Ok(response) => Ok(response),
            Err(error) => Err(RPCError::Network(NetworkError::new(&error))),
        }
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
        deadline: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let prev = request.prev_log_id;
        let last = last_log_id(&request);

        match self.ask(self.class, &wire::append_rpc(self.raft_id, request), deadline).await? {
            PeerResponse::Append(append) => append.into_result(prev, last).ok_or_else(unexpected),
            _ => Err(unexpected()),
        }
    }

    async fn ask_vote(&self, request: PeerRequest, option: RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.ask(RaftClass::Control, &request, option.hard_ttl()).await? {
            PeerResponse::Vote { vote, granted, last } => Ok(wire::vote_response(vote, granted, last)),
            _ => Err(unexpected()),
        }
    }
}

/// The result of opening a stream of append responses.
type Opened<'s> = Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>;

fn last_log_id(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

fn unexpected() -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string("unexpected response type"))
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Checkpoint;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.append(rpc, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> BoxFuture<'s, Opened<'s>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let client = self.clone();
        let deadline = option.hard_ttl() * APPEND_TIMEOUT_HEARTBEATS;
        let responses = pipeline(input, Arc::clone(&self.pace), move |request, transfer_time| {
            let client = client.clone();
            let last = last_log_id(&request);
            async move {
                let result = client.append(request, deadline + transfer_time).await?;
                let is_whole = result == Ok(last);
                Ok((result, is_whole))
            }
        })
        .boxed();
        // End the stream at the first response that is not a full success; later ones are meaningless.
        let until_one_fails = stream::unfold(Some(responses), |responses| async move {
            let mut responses = responses?;
            match responses.next().await? {
                Ok((result, is_whole)) => Some((Ok(result), is_whole.then_some(responses))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Box::pin(async move { Ok(until_one_fails.boxed()) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(wire::vote_rpc(self.raft_id, &rpc, false), option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(wire::vote_rpc(self.raft_id, &rpc, true), option).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = wire::transfer_rpc(self.raft_id, &req);
        match self.ask(RaftClass::Control, &request, option.hard_ttl()).await? {
            PeerResponse::Taken => Ok(Ok(())),
            _ => Err(unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let meta: SnapshotMeta = snapshot.meta;
        let snapshot = (&self.state, &snapshot.snapshot);
        let sending = snapshots::send(&*self.transport, (self.to, self.raft_id), vote.into(), &meta, snapshot);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote.into())),
                Err(error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
