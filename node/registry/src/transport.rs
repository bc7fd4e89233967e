//! Carries registry traffic over the mesh. Raft has its own stream classes; other protocols share the registry stream
//! and are tagged by a first byte.

use async_trait::async_trait;
use bytes::{BufMut as _, Bytes, BytesMut};
use consensus_raft::{RaftClass, RaftTransport, RegistryHandle, TransportError};
use cpi::ids::MemberId;
use node_mesh::{FrameHandler, MeshError, MeshHandle, StreamClass};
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
        let mut frame = BytesMut::with_capacity(1 + body.len());
        frame.put_u8(self as u8);
        frame.put_slice(body);
        frame.freeze()
    }

    fn split(frame: &Bytes) -> Option<(Self, Bytes)> {
        let topic = match frame.first()? {
            0 => Self::Raft,
            1 => Self::Repair,
            2 => Self::Admission,
            3 => Self::Votes,
            4 => Self::Epoch,
            5 => Self::Keys,
            6 => Self::Audit,
            8 => Self::Tickets,
            12 => Self::Supply,
            9 => Self::Credit,
            20 => Self::Secrets,
            21 => Self::Checkpoints,
            _ => return None,
        };
        Some((topic, frame.slice(1..)))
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

/// Dispatches incoming registry frames to their handlers.
#[derive(Default)]
pub struct RegistryFrames {
    registry: OnceLock<RegistryHandle>,
    repair: OnceLock<Arc<dyn FrameHandler>>,
    supply: OnceLock<Arc<dyn FrameHandler>>,
    admission: OnceLock<Arc<dyn FrameHandler>>,
    votes: OnceLock<Arc<dyn FrameHandler>>,
    epoch: OnceLock<Arc<dyn FrameHandler>>,
    credit: OnceLock<Arc<dyn FrameHandler>>,
    keys: OnceLock<Arc<dyn FrameHandler>>,
    audit: OnceLock<Arc<dyn FrameHandler>>,
    tickets: OnceLock<Arc<dyn FrameHandler>>,
    secrets: OnceLock<Arc<dyn FrameHandler>>,
    checkpoints: OnceLock<Arc<dyn FrameHandler>>,
}

impl RegistryFrames {
    /// Sets the handler for Raft frames.
    pub fn serve_registry(&self, registry: RegistryHandle) {
        let _ = self.registry.set(registry);
    }

    /// Sets the handler for pending-statement repair. The topic byte is stripped.
    pub fn serve_repair(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.repair.set(handler);
    }

    /// Sets the handler for supply notices. The topic byte is stripped.
    pub fn serve_supply(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.supply.set(handler);
    }

    /// Sets the handler for admission frames. The topic byte is stripped.
    pub fn serve_admission(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.admission.set(handler);
    }

    /// Sets the handler for vote anti-entropy. The topic byte is stripped.
    pub fn serve_votes(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.votes.set(handler);
    }

    /// Sets the handler for epoch announcements. The topic byte is stripped.
    pub fn serve_epoch(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.epoch.set(handler);
    }

    /// Sets the handler for requests about tickets. The topic byte is stripped.
    pub fn serve_tickets(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.tickets.set(handler);
    }

    /// Sets the handlers for runs' secrets and checkpoints. The topic byte is stripped.
    pub fn serve_runs(&self, secrets: Arc<dyn FrameHandler>, checkpoints: Arc<dyn FrameHandler>) {
        let _ = self.secrets.set(secrets);
        let _ = self.checkpoints.set(checkpoints);
    }

    /// Sets the handler for credit ratings and appeals. The topic byte is stripped.
    pub fn serve_credit(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.credit.set(handler);
    }

    /// Sets the handler for requests about rotated keys. The topic byte is stripped.
    pub fn serve_keys(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.keys.set(handler);
    }

    /// Sets the handler for audit checkpoints. The topic byte is stripped.
    pub fn serve_audit(&self, handler: Arc<dyn FrameHandler>) {
        let _ = self.audit.set(handler);
    }

    async fn raft(&self, from: MemberId, class: RaftClass, frame: Bytes) -> Result<Bytes, String> {
        match self.registry.get() {
            Some(registry) => registry.serve(from, class, frame).await,
            None => Err("the node is starting".to_owned()),
        }
    }

    fn other(&self, topic: RegistryTopic) -> Option<&Arc<dyn FrameHandler>> {
        match topic {
            RegistryTopic::Raft => None,
            RegistryTopic::Repair => self.repair.get(),
            RegistryTopic::Supply => self.supply.get(),
            RegistryTopic::Admission => self.admission.get(),
            RegistryTopic::Votes => self.votes.get(),
            RegistryTopic::Epoch => self.epoch.get(),
            RegistryTopic::Credit => self.credit.get(),
            RegistryTopic::Keys => self.keys.get(),
            RegistryTopic::Audit => self.audit.get(),
            RegistryTopic::Tickets => self.tickets.get(),
            RegistryTopic::Secrets => self.secrets.get(),
            RegistryTopic::Checkpoints => self.checkpoints.get(),
        }
    }
}

#[async_trait]
impl FrameHandler for RegistryFrames {
    async fn on_request(&self, from: MemberId, class: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        match class {
            StreamClass::RaftControl => self.raft(from, RaftClass::Control, frame).await,
            StreamClass::RaftLog => self.raft(from, RaftClass::Log, frame).await,
            StreamClass::RaftSnapshot => self.raft(from, RaftClass::Snapshot, frame).await,
            _ => match RegistryTopic::split(&frame) {
                Some((RegistryTopic::Raft, body)) => self.raft(from, RaftClass::Forward, body).await,
                Some((topic, body)) => match self.other(topic) {
                    Some(handler) => handler.on_request(from, class, body).await,
                    None => Err("the node is starting".to_owned()),
                },
                None => Err("unknown registry topic".to_owned()),
            },
        }
    }

    fn on_frame(&self, from: MemberId, class: StreamClass, frame: Bytes) {
        if class == StreamClass::Registry
            && let Some((topic, body)) = RegistryTopic::split(&frame)
            && let Some(handler) = self.other(topic)
        {
            handler.on_frame(from, class, body);
        }
    }
}
