//! What admission decided for an array or a waiting task. Its elements are admitted with it when they are released.

use super::ArrayBudget;
use consensus_core::admission::{Quote, TaskKind};
use cpi::ids::TaskId;
use cpi::task::job::JobId;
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
    /// The `max_runtime` to which a waiting task was extended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_runtime_ms: Option<u64>,
}

node_storage::stored_tables!(json: ADMISSIONS);
