//! Entry points for the fuzz targets, for regions that are simulated in one process, and for tests of what a node receives.

/// For the fuzz targets.
pub mod fuzzing {
    pub use crate::paths::fuzzing::{announced_after, is_dialable, probe_number, serve_stream};
}

use crate::class::Channel;
use crate::{MeshError, MeshHandle, StreamClass};
use bytes::Bytes;
use cpi::ids::MemberId;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

static RECORDER: OnceLock<fn(&[u8])> = OnceLock::new();

/// Passes the payload of every frame and gossip message that this process receives to `record`.
pub fn record_received(record: fn(&[u8])) {
    let _ = RECORDER.set(record);
}

pub(crate) fn note_received(payload: &[u8]) {
    if let Some(record) = RECORDER.get() {
        record(payload);
    }
}

/// Decides where one mesh's frames and requests go. Gossip and bulk streams are not simulated.
pub trait SimulatedLinks: Send + Sync {
    /// The mesh of `member`, if it is connected.
    fn peer(&self, member: MemberId) -> Option<MeshHandle>;

    /// Carries or loses a one-way frame.
    fn send(&self, to: MemberId, class: StreamClass, frame: Bytes) -> Result<(), MeshError>;

    /// Called after `to` has handled `request`. Returns whether its response arrives.
    fn delivers_response(&self, to: MemberId, request: &[u8]) -> bool;
}

/// Makes `mesh` use `links` instead of its connections. Later calls have no effect.
pub fn simulate_links(mesh: &MeshHandle, links: Arc<dyn SimulatedLinks>) {
    let _ = mesh.core.simulated_links.set(links);
}

impl MeshHandle {
    pub(super) async fn request_simulated(
        &self,
        links: &dyn SimulatedLinks,
        member: MemberId,
        channel: Channel,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, MeshError> {
        let peer = links.peer(member).ok_or(MeshError::Unreachable { member })?;
        let response = peer.request_local(self.me(), channel, frame.clone(), deadline).await;

        if links.delivers_response(member, &frame) { response } else { Err(MeshError::Disconnected { member }) }
    }
}
