//! Stream classes and their limits. Each class has its own stream, which avoids head-of-line blocking between classes.

use libp2p::StreamProtocol;

/// What a stream carries. Between two members there is one long-lived stream per class and direction, except
/// [`StreamClass::Bulk`], where each transfer has a stream of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum StreamClass {
    /// Votes, heartbeats and read indexes: small, with the highest priority.
    RaftControl,
    /// Log replication.
    RaftLog,
    /// Chunks of a registry snapshot.
    RaftSnapshot,
    /// Forwarded commands, pulled entries, anti-entropy, forwarded reads.
    Registry,
    /// Asks, offers, awards.
    Negotiation,
    /// Task state replicated to custodians, promises and heartbeats.
    Custody,
    /// Run events and lease renewals.
    RunEvents,
    /// Live log lines of runs.
    Logs,
    /// Receipts and the verdicts on them.
    Billing,
    /// Artifacts and other large contents.
    Bulk,
}

/// The bounds of one class.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClassLimits {
    /// The largest payload of a frame, in bytes.
    pub frame_bytes_max: usize,
    /// Maximum frames queued per peer; further sends fail with `Busy`.
    pub queue_frames_max: usize,
    /// Maximum bytes queued per peer.
    pub queue_bytes_max: usize,
    /// Maximum concurrent requests served per peer; further requests get `Busy`.
    pub serving_max: usize,
}

impl StreamClass {
    /// All classes, in the order of their priority.
    pub const ALL: [Self; 10] = [
        Self::RaftControl,
        Self::RaftLog,
        Self::RaftSnapshot,
        Self::Registry,
        Self::Negotiation,
        Self::Custody,
        Self::RunEvents,
        Self::Logs,
        Self::Billing,
        Self::Bulk,
    ];
    /// The classes that carry frames: all but `Bulk`.
    pub(super) const FRAMED: [Self; 9] = [
        Self::RaftControl,
        Self::RaftLog,
        Self::RaftSnapshot,
        Self::Registry,
        Self::Negotiation,
        Self::Custody,
        Self::RunEvents,
        Self::Logs,
        Self::Billing,
    ];

    /// The class's name in protocol names, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::RaftControl => "raft_control",
            Self::RaftLog => "raft_log",
            Self::RaftSnapshot => "raft_snapshot",
            Self::Registry => "registry",
            Self::Negotiation => "negotiation",
            Self::Custody => "custody",
            Self::RunEvents => "run_events",
            Self::Logs => "logs",
            Self::Billing => "billing",
            Self::Bulk => "bulk",
        }
    }

    /// The class's bounds. Chosen so that one peer's queues hold at most about 100 MiB, and so that a class holds about
    /// one second of its heaviest expected traffic.
    pub const fn limits(self) -> ClassLimits {
        const KIB: usize = 1 << 10;
        const MIB: usize = 1 << 20;
        let (frame_bytes_max, queue_frames_max, queue_bytes_max, serving_max) = match self {
            Self::RaftControl => (64 * KIB, 256, MIB, 64),
            Self::RaftLog => (2 * MIB, 512, 32 * MIB, 64),
            Self::RaftSnapshot => (2 * MIB, 16, 16 * MIB, 8),
            Self::Registry => (2 * MIB, 4096, 16 * MIB, 1024),
            Self::Negotiation => (MIB, 16_384, 16 * MIB, 4096),
            Self::Custody => (MIB, 16_384, 16 * MIB, 64),
            Self::RunEvents => (256 * KIB, 16_384, 16 * MIB, 4096),
            Self::Logs => (256 * KIB, 1024, 8 * MIB, 64),
            Self::Billing => (MIB, 256, 8 * MIB, 4),
            Self::Bulk => (64 * KIB, 0, 0, 16),
        };
        ClassLimits { frame_bytes_max, queue_frames_max, queue_bytes_max, serving_max }
    }

    pub(super) fn protocol(self) -> StreamProtocol {
        StreamProtocol::new(match self {
            Self::RaftControl => "/causeway/raft_control/1.0.0",
            Self::RaftLog => "/causeway/raft_log/1.0.0",
            Self::RaftSnapshot => "/causeway/raft_snapshot/1.0.0",
            Self::Registry => "/causeway/registry/1.0.0",
            Self::Negotiation => "/causeway/negotiation/2.0.0",
            Self::Custody => "/causeway/custody/2.0.0",
            Self::RunEvents => "/causeway/run_events/2.0.0",
            Self::Logs => "/causeway/logs/2.0.0",
            Self::Billing => "/causeway/billing/1.0.0",
            Self::Bulk => "/causeway/bulk/2.0.0",
        })
    }

    pub(super) const fn index(self) -> usize {
        self as usize
    }
}

/// A stream protocol: that of a class, or that of endpoints' calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Channel {
    Class(StreamClass),
    Calls,
}

impl Channel {
    pub const COUNT: usize = StreamClass::ALL.len() + 1;

    /// All channels, in the order of their indexes.
    pub fn all() -> impl Iterator<Item = Self> {
        StreamClass::ALL.into_iter().map(Self::Class).chain([Self::Calls])
    }

    /// The class whose queue sizes apply, and that a [`crate::MeshError`] names.
    pub fn class(self) -> StreamClass {
        if let Self::Class(class) = self { class } else { StreamClass::Registry }
    }

    pub fn name(self) -> &'static str {
        if let Self::Class(class) = self { class.name() } else { "calls" }
    }

    pub fn protocol(self) -> StreamProtocol {
        if let Self::Class(class) = self { class.protocol() } else { StreamProtocol::new("/causeway/calls/1.0.0") }
    }

    pub fn index(self) -> usize {
        if let Self::Class(class) = self { class.index() } else { Self::COUNT - 1 }
    }

    pub fn limits(self) -> ClassLimits {
        let (limits, frame_bytes_max) = (self.class().limits(), crate::endpoint::MESSAGE_BYTES_MAX + 256);
        if self == Self::Calls { ClassLimits { frame_bytes_max, ..limits } } else { limits }
    }
}

impl From<StreamClass> for Channel {
    fn from(class: StreamClass) -> Self {
        Self::Class(class)
    }
}
