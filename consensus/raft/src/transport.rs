//! The transport that the registry needs from the mesh: request and response between members, by traffic class.

use async_trait::async_trait;
use bytes::Bytes;
use cpi::ids::MemberId;
use std::time::Duration;

/// The stream that a frame is sent on, so that bulk transfers never delay a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RaftClass {
    /// Votes and heartbeats.
    Control,
    /// Appends.
    Log,
    /// Snapshot chunks.
    Snapshot,
    /// Proposals and reads forwarded to the leader, the leader's beacons, and entries pulled by followers.
    Forward,
}

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TransportError {
    /// The member is currently unreachable.
    #[error("member {0} cannot be reached")]
    Unreachable(MemberId),
    /// The deadline passed; the other side may have acted.
    #[error("member {0} did not answer in time")]
    Timeout(MemberId),
    /// The peer responded with an error.
    #[error("member {member} refused: {message}")]
    Refused {
        /// The peer that was called.
        member: MemberId,
        /// The error message.
        message: String,
    },
}

/// Carries frames between members.
#[async_trait]
pub trait RaftTransport: Send + Sync + 'static {
    /// Sends `frame` to `to`, and waits at most `deadline` for the response.
    async fn call(
        &self,
        to: MemberId,
        class: RaftClass,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, TransportError>;

    /// The known members. May or may not include this one.
    fn members(&self) -> Vec<MemberId>;

    /// The path's round trip, without passing delays such as those of a busy machine; `None` while `to` is not connected.
    fn rtt_ms(&self, to: MemberId) -> Option<u32>;
}
