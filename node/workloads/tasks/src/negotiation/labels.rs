//! The attributes by which task lists are filtered. They are kept in memory, so that a search reads no rows.
//! Those of closed tasks are also stored, so that a start loads them with one scan.

use crate::service::volume_moves::AUTOMATIC_SNAPSHOT_USER;
use consensus_base::time::Timestamp;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::TaskRecord;
use cpi::ids::MemberId;
use node_api::access::Owner;
use serde::{Deserialize, Serialize};

/// The searchable attributes of one of this origin's tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Labels {
    pub name: Box<str>,
    /// The stored form of its `Owner`.
    pub principal: Box<str>,
    pub submitted: Timestamp,
    /// The member of its current or last placement.
    pub provider: Option<MemberId>,
}

impl Labels {
    /// Whether no user has asked for the task.
    pub(crate) fn is_upkeep(&self) -> bool {
        Owner::parse(&self.principal).user == AUTOMATIC_SNAPSHOT_USER
    }

    pub(crate) fn of(record: &TaskRecord, custody: &CustodyRecord) -> Self {
        #[derive(Default, Deserialize)]
        struct Named {
            name: Box<str>,
        }
        let Named { name } = serde_json::from_slice(&record.document).unwrap_or_default();
        Self {
            name,
            principal: record.principal.as_str().into(),
            submitted: record.submitted,
            provider: provider_of(custody),
        }
    }
}

pub(super) fn provider_of(custody: &CustodyRecord) -> Option<MemberId> {
    custody.binding.as_ref().map(|binding| binding.provider)
}
