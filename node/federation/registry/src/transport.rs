//! Carries registry traffic over the mesh. Raft has its own stream classes; its forwarded requests share the
//! registry stream with the endpoint calls of older releases, and a first byte distinguishes them.

use async_trait::async_trait;
use bytes::Bytes;
use consensus_raft::{RaftClass, RaftTransport, RegistryHandle, TransportError};
use cpi::ids::MemberId;
use node_mesh::{Codec, Endpoint, FrameHandler, MeshError, MeshHandle, Route, StreamClass};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The first byte of a [`StreamClass::Registry`] frame, which selects the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RegistryTopic {
    /// Proposals, reads and beacons of Raft.
    Raft = 0,
    /// Anti-entropy of pending registrations.
    Repair = 1,
    /// Pending join requests and their approvals.
    Admission = 2,
    /// Anti-entropy of votes.
    Votes = 3,
    /// The proof of the current epoch, sent to members that are still in an older one.
    Epoch = 4,
    /// Requests that ask whether a member accepts the sender's new transport key.
    Keys = 5,
    /// Checkpoints of audit logs.
    Audit = 6,
    /// Where a member accepts tickets, whether a ticket is still valid, and cancellations with a ticket.
    Tickets = 8,
    /// A member's disputes of identifiers, and the facts about its pools that digests lack.
    Supply = 12,
    /// Credit ratings, appeals, and requests for one's own score.
    Credit = 9,
    /// A run's request for its task's secrets.
    Secrets = 20,
    /// Copies of a run's checkpoints, and the search for the latest one.
    Checkpoints = 21,
}

impl RegistryTopic {
    /// Prefixes `body` with the topic byte.
    pub fn frame(self, body: &[u8]) -> Bytes {
        [&[self as u8], body].concat().into()
    }

    /// The endpoint that older releases serve under this topic. Its messages may fill a frame.
    pub const fn endpoint<Q, R>(self, name: &'static str, request: Codec<Q>, response: Codec<R>) -> Endpoint<Q, R> {
        let bytes_max = StreamClass::Registry.limits().frame_bytes_max;
        Endpoint::released(name, Route::Topic(self as u8), request, response).bytes_max(bytes_max, bytes_max)
    }
}

/// The Raft transport over the mesh.
pub struct MeshTransport {
    mesh: MeshHandle,
}

impl MeshTransport {
    /// Creates a transport that sends through `mesh`.
    pub fn new(mesh: MeshHandle) -> Self {
        Self { mesh }
    }
}

#[async_trait]
impl RaftTransport for MeshTransport {
    async fn call(
        &self,
        to: MemberId,
        class: RaftClass,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, TransportError> {
        let (class, frame) = match class {
            RaftClass::Control => (StreamClass::RaftControl, frame),
            RaftClass::Log => (StreamClass::RaftLog, frame),
            RaftClass::Snapshot => (StreamClass::RaftSnapshot, frame),
            RaftClass::Forward => (StreamClass::Registry, RegistryTopic::Raft.frame(&frame)),
        };
        self.mesh.request(to, class, frame, deadline).await.map_err(|error| match error {
            MeshError::Deadline { member, .. } | MeshError::Disconnected { member } => TransportError::Timeout(member),
            MeshError::Remote { member, message } => TransportError::Refused { member, message },
            MeshError::TooLarge { .. } => TransportError::Refused { member: to, message: error.to_string() },
            _ => TransportError::Unreachable(to),
        })
    }

    fn members(&self) -> Vec<MemberId> {
        self.mesh.roster().into_iter().map(|entry| entry.member).collect()
    }

    fn rtt_ms(&self, to: MemberId) -> Option<u32> {
        if !self.mesh.is_connected(to) {
            return None;
        }
        Some(u32::try_from(self.mesh.rtt_min(to).unwrap_or_default().as_millis()).unwrap_or(u32::MAX))
    }
}

/// Dispatches incoming Raft frames, and topics that have no endpoint.
#[derive(Default)]
pub struct RegistryFrames {
    registry: OnceLock<RegistryHandle>,
    topics: [OnceLock<Arc<dyn FrameHandler>>; RegistryTopic::Checkpoints as usize + 1],
}

macro_rules! topic_setters {
    ($($name:ident: $topic:ident),*) => {$(
        /// Sets the handler of a topic, which gets frames without the topic byte. Prefer [`MeshHandle::serve`].
        pub fn $name(&self, handler: Arc<dyn FrameHandler>) {
            let _ = self.topics[RegistryTopic::$topic as usize].set(handler);
        }
    )*};
}

impl RegistryFrames {
    /// Sets the handler for Raft frames.
    pub fn serve_registry(&self, registry: RegistryHandle) {
        let _ = self.registry.set(registry);
    }

    topic_setters! {
        serve_repair: Repair, serve_supply: Supply, serve_admission: Admission, serve_votes: Votes, serve_epoch: Epoch,
        serve_tickets: Tickets, serve_credit: Credit, serve_keys: Keys, serve_audit: Audit
    }

    /// Sets the handlers for runs' secrets and checkpoints. The topic byte is stripped.
    pub fn serve_runs(&self, secrets: Arc<dyn FrameHandler>, checkpoints: Arc<dyn FrameHandler>) {
        let _ = self.topics[RegistryTopic::Secrets as usize].set(secrets);
        let _ = self.topics[RegistryTopic::Checkpoints as usize].set(checkpoints);
    }

    async fn raft(&self, from: MemberId, class: RaftClass, frame: Bytes) -> Result<Bytes, String> {
        match self.registry.get() {
            Some(registry) => registry.serve(from, class, frame).await,
            None => Err("the node is starting".to_owned()),
        }
    }

    fn handler(&self, frame: &[u8]) -> Result<&Arc<dyn FrameHandler>, &'static str> {
        let slot = frame.first().and_then(|topic| self.topics.get(usize::from(*topic)));
        slot.ok_or("unknown registry topic")?.get().ok_or("the node is starting")
    }
}

#[async_trait]
impl FrameHandler for RegistryFrames {
    async fn on_request(&self, from: MemberId, class: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        match class {
            StreamClass::RaftControl => self.raft(from, RaftClass::Control, frame).await,
            StreamClass::RaftLog => self.raft(from, RaftClass::Log, frame).await,
            StreamClass::RaftSnapshot => self.raft(from, RaftClass::Snapshot, frame).await,
            _ if frame.starts_with(&[RegistryTopic::Raft as u8]) => {
                self.raft(from, RaftClass::Forward, frame.slice(1..)).await
            }
            _ => self.handler(&frame)?.on_request(from, class, frame.slice(1..)).await,
        }
    }

    fn on_frame(&self, from: MemberId, class: StreamClass, frame: Bytes) {
        if let (StreamClass::Registry, Ok(handler)) = (class, self.handler(&frame)) {
            handler.on_frame(from, class, frame.slice(1..));
        }
    }
}

#[test]
fn golden_messages() {
    use RegistryTopic::*;
    let topics = [Raft, Repair, Admission, Votes, Epoch, Keys, Audit, Tickets, Credit, Supply, Secrets, Checkpoints];
    assert_eq!(topics.map(|topic| topic.frame(&[])).concat(), [0, 1, 2, 3, 4, 5, 6, 8, 9, 12, 20, 21]);
}
