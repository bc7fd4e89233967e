//! What a node of a pair stores, and what it sends to the other.

use super::{NodeId, Record};
use serde::{Deserialize, Serialize};

/// The standby's status. The active node never changes it within a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Replica {
    /// It may lack acknowledged writes.
    Behind,
    /// It has them all, and an operator may promote it.
    InSync,
    /// It has them all, and may claim the next generation.
    Granted,
}

/// How the active node became active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// It is the region's first node.
    First,
    /// The registry committed its claim.
    Claim,
    /// Its predecessor stopped and handed over.
    HandOver,
    /// An operator promoted it.
    Promotion,
}

/// A node's durable state. It belongs to one data folder, and must not be replicated or restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub(super) me: NodeId,
    pub(super) peer: Option<NodeId>,
    pub(super) lineage: NodeId,
    pub(super) generation: u64,
    pub(super) active: NodeId,
    pub(super) origin: Origin,
    /// The generation in which `active` became active.
    pub(super) active_since: u64,
    pub(super) revision: u64,
    pub(super) replica: Replica,
    /// On the active node: the latest revision that the registry has confirmed.
    pub(super) recorded: u64,
    /// On the active node: the revision of the latest grant, until it is void.
    pub(super) grant: Option<u64>,
    /// On the standby: the revision of a claim that the registry may have committed, or may still commit.
    pub(super) claim: Option<u64>,
}

/// The sender's view of the pair. It reports only state that is on the sender's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub(super) from: NodeId,
    pub(super) lineage: NodeId,
    pub(super) generation: u64,
    pub(super) active: NodeId,
    pub(super) origin: Origin,
    pub(super) revision: u64,
    pub(super) replica: Replica,
    pub(super) recorded: u64,
    pub(super) claim: Option<u64>,
}

impl Heartbeat {
    /// The sender.
    pub fn sender(&self) -> NodeId {
        self.from
    }

    /// Whether the standby that sent this holds a grant or has used one.
    pub(super) fn may_take_over(&self) -> bool {
        self.replica == Replica::Granted || self.claim.is_some()
    }
}

impl State {
    /// The state of a region's only node.
    pub fn first(me: NodeId) -> Self {
        Self {
            me,
            peer: None,
            lineage: me,
            generation: 1,
            active: me,
            origin: Origin::First,
            active_since: 1,
            revision: 1,
            replica: Replica::Behind,
            recorded: 0,
            grant: None,
            claim: None,
        }
    }

    /// The state of a new standby, given a heartbeat of the active node.
    pub fn joining(me: NodeId, active: &Heartbeat) -> Self {
        let mut state = Self { lineage: active.lineage, ..Self::first(me) };
        state.begin(active.generation, active.from, active.origin);
        // A grant of an earlier revision was its predecessor's.
        Self { revision: active.revision, ..state }
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The other node, if there is one.
    pub fn peer(&self) -> Option<NodeId> {
        self.peer
    }

    /// The latest generation that this node knows. The first is 1.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether this node is active in that generation.
    pub fn is_active(&self) -> bool {
        self.active == self.me
    }

    /// How the active node became active, and in which generation.
    pub fn tenure(&self) -> (Origin, u64) {
        (self.origin, self.active_since)
    }

    /// The record with which the current generation began.
    pub fn first_record(&self) -> Record {
        Record::first(self.lineage, self.generation, self.active)
    }

    /// Enters a generation. Revision 0 is the standby's, and the active node starts at 1.
    pub(super) fn begin(&mut self, generation: u64, active: NodeId, origin: Origin) {
        if active != self.me {
            self.peer = Some(active);
        }
        (self.generation, self.active, self.origin, self.active_since) = (generation, active, origin, generation);
        (self.revision, self.replica) = (u64::from(active == self.me), Replica::Behind);
        (self.recorded, self.grant, self.claim) = (0, None, None);
    }

    pub(super) fn heartbeat(&self) -> Heartbeat {
        let Self { me: from, lineage, generation, active, origin, revision, replica, recorded, claim, .. } = *self;
        Heartbeat { from, lineage, generation, active, origin, revision, replica, recorded, claim }
    }
}
