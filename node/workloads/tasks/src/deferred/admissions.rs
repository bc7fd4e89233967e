//! What admission decided for an array or a waiting task. Its elements are admitted with it when they are released.

use super::ArrayBudget;
use consensus_core::admission::{Quote, TaskKind};
use cpi::ids::TaskId;
use cpi::task::TaskSpec;
use cpi::task::job::JobId;
use cpi::units::ByteSize;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

pub(crate) const ADMISSIONS: Table<TaskId, DeferredAdmission> = Table::versioned::<1>(tables::DEFERRED_ADMISSIONS);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeferredAdmission {
    pub kind: TaskKind,
    /// The quote of each element that is yet to be released.
    pub quote: Option<Quote>,
    /// The job that a waiting task continues, or that all elements continue if they start from one checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// The budget of all elements together. An array of 0.5.0 has none: its document's applies to each element.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<ArrayBudget>,
    /// The `max_runtime` to which a waiting task was extended, or with which an array was retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_runtime_ms: Option<u64>,
    /// The memory with which an array was retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The storage with which an array was retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_bytes: Option<u64>,
}

impl DeferredAdmission {
    /// What has changed since the document was stored.
    pub fn amounts(&self) -> Amounts {
        let Self { max_runtime_ms, memory_bytes, storage_bytes, .. } = *self;
        Amounts { max_runtime_ms, memory_bytes, storage_bytes }
    }
}

/// Amounts that take the place of a document's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub max_runtime_ms: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub storage_bytes: Option<u64>,
}

impl Amounts {
    pub fn apply_to(self, task: &mut TaskSpec) {
        task.max_runtime.ms = self.max_runtime_ms.unwrap_or(task.max_runtime.ms);

        let of_variants = task.variants.iter_mut().map(|variant| &mut variant.resources);
        for resources in of_variants.chain([&mut task.resources]) {
            resources.memory = self.memory_bytes.map_or(resources.memory, ByteSize);
            resources.storage = self.storage_bytes.map_or(resources.storage, ByteSize);
        }
    }
}

node_storage::stored_tables!(json: ADMISSIONS);
