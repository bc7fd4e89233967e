//! Routes gossip to the validator for its topic.

use bytes::Bytes;
use cpi::ids::MemberId;
use node_membership::proposals::ProposalDriver;
use node_mesh::{GossipHandler, GossipVerdict, Topic};
use node_registry::pending::PendingDriver;

/// The validators of all gossip topics.
pub struct GossipRouter {
    /// Validates signed registrations.
    pub registrations: PendingDriver,
    /// Validates signed votes.
    pub votes: ProposalDriver,
}

impl GossipHandler for GossipRouter {
    fn on_gossip(&self, author: MemberId, topic: Topic, payload: Bytes) -> GossipVerdict {
        match topic {
            Topic::Registrations => self.registrations.on_registration(author, &payload),
            Topic::Votes => self.votes.on_vote(author, &payload),
        }
    }
}
