//! The origin's record of each copy, and the wait of a restored task for its inputs.

use crate::service::TaskService;
use consensus_core::negotiation::Negotiator;
use consensus_store::{Records, StoreError};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::{SealKey, SealedPart};
use node_storage::{Table, restore, tables};
use serde::{Deserialize, Serialize};

/// By task or array. This table is in escrow, so it returns with them.
pub(super) const SEALED: Table<TaskId, SealedCopy> = Table::versioned::<1>(tables::SEALED_INPUTS).skipping_damaged();

const RETURNING: &str = "its inputs are being fetched from the region that keeps their second copy";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SealedCopy {
    pub keeper: MemberId,
    /// Names the copy at both regions. The keeper may have a pin for the task too, which ends earlier.
    pub pin: TaskId,
    pub key: SealKey,
    /// The digest of the list of its artifacts.
    pub inputs: ContentDigest,
    /// Empty until the keeper has confirmed all of them.
    pub parts: Vec<SealedPart>,
    /// When the origin last knew that it had all of the inputs itself, in Unix ms.
    pub at_home_ms: u64,
}

impl SealedCopy {
    pub fn is_complete(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Whether a restore since then may have lost the inputs, which this copy can replace.
    pub fn is_awaited(&self, records: &Records) -> Result<bool, StoreError> {
        Ok(self.is_complete() && restore::last(records)?.is_some_and(|last| last.restored_at_ms > self.at_home_ms))
    }
}

/// Pauses the tasks whose inputs have yet to return. Call it before the negotiator restores them. Blocking.
pub(crate) fn pause_tasks(records: &Records, machine: &mut Negotiator) -> Result<(), StoreError> {
    for row in SEALED.rows(records) {
        let (id, copy) = row?;
        if copy.is_awaited(records)? {
            machine.pause_task(id, RETURNING.to_owned());
        }
    }
    Ok(())
}

impl TaskService {
    /// Whether another region has confirmed an encrypted copy of all inputs of a task or an array.
    pub(crate) fn has_sealed_inputs(&self, id: TaskId) -> bool {
        matches!(SEALED.get(self.store_of_records(), &id), Ok(Some(copy)) if copy.is_complete())
    }

    /// Fails while the inputs of an array or a waiting task have yet to return.
    pub(crate) fn check_inputs_at_home(&self, id: TaskId) -> Result<(), Reason> {
        let records = self.store_of_records();
        let is_awaited = SEALED.get(records, &id).and_then(|copy| copy.map_or(Ok(false), |it| it.is_awaited(records)));

        match is_awaited {
            Ok(false) => Ok(()),
            Ok(true) => Err(Reason::new(ReasonCode::WaitingForInputs, RETURNING)),
            Err(error) => Err(Reason::new(ReasonCode::Busy, error.to_string())),
        }
    }
}

node_storage::stored_tables!(json: SEALED);
