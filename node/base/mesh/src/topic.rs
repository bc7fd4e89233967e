//! The gossip topics, with their size and rate limits.

/// A gossip topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Topic {
    /// Signed registrations that wait for a quorum.
    Registrations,
    /// Members' votes on proposals.
    Votes,
}

impl Topic {
    /// All topics.
    pub const ALL: [Self; 2] = [Self::Registrations, Self::Votes];

    /// The topic's name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Registrations => "/causeway/registrations/1.0.0",
            Self::Votes => "/causeway/votes/1.0.0",
        }
    }

    /// The largest payload in bytes: a registry command or a vote, in its envelope.
    pub const fn bytes_max(self) -> usize {
        match self {
            Self::Registrations => consensus_base::envelope::ENVELOPE_BYTES_MAX,
            Self::Votes => consensus_registry::motion::VOTE_BYTES_MAX + 256,
        }
    }
}

/// A gossip topic that a feature declares, for [`crate::MeshHandle::subscribe`].
#[derive(Clone, Copy, Debug)]
pub struct GossipTopic {
    pub(super) name: &'static str,
    pub(super) bytes_max: usize,
    pub(super) author_budget: (u32, u32),
}

impl GossipTopic {
    /// `author_budget` is each author's rate limit, as messages per second and burst. Excess messages are dropped and
    /// not forwarded.
    pub const fn new(name: &'static str, bytes_max: usize, author_budget: (u32, u32)) -> Self {
        assert!(bytes_max < crate::gossip::RPC_BYTES_MAX * 3 / 4 && author_budget.0 > 0 && author_budget.1 > 0);
        Self { name, bytes_max, author_budget }
    }
}

impl From<Topic> for GossipTopic {
    fn from(topic: Topic) -> Self {
        let author_budget = match topic {
            Topic::Registrations => (20, 200),
            Topic::Votes => (2, 64),
        };
        Self::new(topic.name(), topic.bytes_max(), author_budget)
    }
}
