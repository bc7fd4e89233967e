//! Errors from starting the mesh and from sending frames and requests.

use crate::StreamClass;
use cpi::ids::MemberId;

/// Why a frame, request or gossip message failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MeshError {
    /// The member is not in the roster: it was never admitted, or was expelled.
    #[error("{member} is not a member of this federation")]
    Unknown {
        /// The destination.
        member: MemberId,
    },
    /// There is no connection at present; the mesh keeps dialling.
    #[error("{member} cannot be reached")]
    Unreachable {
        /// The destination.
        member: MemberId,
    },
    /// The local queue or the peer is at capacity. Retry later or shed the work.
    #[error("{member} is busy: too many {} frames are queued", class.name())]
    Busy {
        /// The destination.
        member: MemberId,
        /// The stream class.
        class: StreamClass,
    },
    /// The deadline passed without a response. The peer may still have acted on the request.
    #[error("{member} did not respond to a {} request within {deadline_ms} ms", class.name())]
    Deadline {
        /// The destination.
        member: MemberId,
        /// The stream class.
        class: StreamClass,
        /// The deadline that passed.
        deadline_ms: u64,
    },
    /// The stream broke before the response. The peer may still have acted on the request.
    #[error("the connection to {member} broke before it responded")]
    Disconnected {
        /// The destination.
        member: MemberId,
    },
    /// The frame is longer than its class allows.
    #[error("a {} frame of {bytes} bytes is longer than the {bytes_max} allowed", class.name())]
    TooLarge {
        /// The stream class.
        class: StreamClass,
        /// The payload size.
        bytes: usize,
        /// The class's limit.
        bytes_max: usize,
    },
    /// The peer refused the stream: it does not yet know this node as a member, or is in another federation or epoch.
    #[error("{member} refused the stream: {reason}")]
    Refused {
        /// The refusing peer.
        member: MemberId,
        /// A human-readable reason.
        reason: &'static str,
    },
    /// The peer's handler returned an error.
    #[error("{member} returned an error: {message}")]
    Remote {
        /// The responding peer.
        member: MemberId,
        /// The peer's error message.
        message: String,
    },
    /// The gossip could not be published.
    #[error("failed to publish gossip: {reason}")]
    Publish {
        /// A human-readable reason.
        reason: String,
    },
    /// The mesh has been stopped.
    #[error("the mesh has been stopped")]
    Stopped,
}

/// Why the mesh could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartMeshError {
    /// A configured address is not a multiaddress, or uses an unsupported transport.
    #[error(
        "{key} = {text:?} is not an address this node can use: expected e.g. /ip4/127.0.0.1/udp/7400/quic-v1 or /ip4/127.0.0.1/tcp/7400"
    )]
    Address {
        /// The configuration key.
        key: &'static str,
        /// The configured value.
        text: String,
    },
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {reason}")]
    Listen {
        /// The address.
        address: String,
        /// The operating system's error message.
        reason: String,
    },
    /// The transport could not be built.
    #[error("failed to build the transport: {0}")]
    Transport(String),
}
