//! The registry's record of a pair: a register that only moves to a later generation and revision.

use super::NodeId;
use serde::{Deserialize, Serialize};

/// Which node of a region is active. It is part of the registry's state, so its encoding must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The region's first node. A region that is restored from a backup begins another lineage.
    pub lineage: NodeId,
    /// Rises whenever another node becomes active.
    pub generation: u64,
    /// Rises within a generation whenever the standby's status changes.
    pub revision: u64,
    /// The active node.
    pub active: NodeId,
    /// Whether the standby is in sync and may take over.
    pub in_sync: bool,
}

/// A conditional change of the [`Record`]. Applying one twice or late is harmless.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The active node records a revision, which voids the grants of all earlier ones.
    Set(Record),
    /// The standby claims the generation after the one in which it got its grant.
    Claim {
        /// As [`Record::lineage`].
        lineage: NodeId,
        /// The generation of the grant.
        generation: u64,
        /// The revision of the grant.
        revision: u64,
        /// The standby.
        node: NodeId,
    },
}

impl Record {
    /// The record with which `active` begins a generation.
    pub fn first(lineage: NodeId, generation: u64, active: NodeId) -> Self {
        Self { lineage, generation, revision: 1, active, in_sync: false }
    }

    fn version(&self) -> (u64, u64) {
        (self.generation, self.revision)
    }
}

impl Request {
    /// The record that replaces `current`, or `None` if the request is outdated.
    pub fn apply(self, current: Option<Record>) -> Option<Record> {
        match self {
            Self::Set(new) => {
                let follows = |old: Record| {
                    old.version() < new.version() && (old.generation < new.generation || old.active == new.active)
                };
                current.is_none_or(follows).then_some(new)
            }
            Self::Claim { lineage, generation, revision, node } => {
                let grant = (generation, revision);
                let holds = |old: Record| old.version() < grant || (old.version() == grant && old.lineage == lineage);
                current.is_none_or(holds).then_some(Record::first(lineage, generation.checked_add(1)?, node))
            }
        }
    }
}
