//! Carries Raft over the mesh. Replication has stream classes of its own; proposals, reads and beacons use the registry
//! stream.

use async_trait::async_trait;
use bytes::Bytes;
use consensus_raft::{RaftClass, RaftTransport, RegistryHandle, TransportError};
use cpi::ids::MemberId;
use node_mesh::{FrameHandler, MeshError, MeshHandle, StreamClass};
use std::sync::OnceLock;
use std::time::Duration;

/// The first byte of every request on the [`StreamClass::Registry`] stream.
const FORWARD_PREFIX: u8 = 0;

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
            RaftClass::Forward => (StreamClass::Registry, [&[FORWARD_PREFIX], &frame[..]].concat().into()),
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

/// Passes incoming Raft frames to the replica.
#[derive(Default)]
pub struct RegistryFrames {
    registry: OnceLock<RegistryHandle>,
}

impl RegistryFrames {
    /// Sets the replica. Until then, requests are refused.
    pub fn serve_registry(&self, registry: RegistryHandle) {
        let _ = self.registry.set(registry);
    }
}

#[async_trait]
impl FrameHandler for RegistryFrames {
    async fn on_request(&self, from: MemberId, class: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        let (class, frame) = match class {
            StreamClass::RaftControl => (RaftClass::Control, frame),
            StreamClass::RaftLog => (RaftClass::Log, frame),
            StreamClass::RaftSnapshot => (RaftClass::Snapshot, frame),
            _ if frame.starts_with(&[FORWARD_PREFIX]) => (RaftClass::Forward, frame.slice(1..)),
            _ => return Err("the frame is not a Raft request".to_owned()),
        };

        let registry = self.registry.get().ok_or("the node is starting")?;
        registry.serve(from, class, frame).await
    }

    fn on_frame(&self, _: MemberId, _: StreamClass, _: Bytes) {}
}

#[test]
fn golden_messages() {
    assert_eq!(FORWARD_PREFIX, 0);
}
