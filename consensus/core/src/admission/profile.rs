//! The part of a task's record that its provider may know.

use super::{Admission, Guest, TaskKind, TaskNeeds};
use crate::json::is_default;
use crate::negotiation::volumes::host_key;
use cpi::task::job::JobId;
use serde::{Deserialize, Serialize};

/// The hashed name and version of a service. A provider keeps the replicas of one group on several servers.
pub type ReplicaGroup = u64;

/// The kinds of tasks that a provider treats differently. Variants are only appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunKind {
    /// Any other task. A provider that recognised a probe could favour it.
    #[default]
    Batch,
    Replica {
        group: ReplicaGroup,
        has_own_network: bool,
    },
    Workspace,
    Snapshot,
}

impl RunKind {
    pub(crate) fn replica_group(self) -> Option<ReplicaGroup> {
        match self {
            Self::Replica { group, .. } => Some(group),
            _ => None,
        }
    }
}

impl From<&TaskKind> for RunKind {
    fn from(kind: &TaskKind) -> Self {
        match kind {
            TaskKind::Replica { service, version, has_own_network } => {
                Self::Replica { group: host_key(&format!("{service}:{version}")), has_own_network: *has_own_network }
            }
            TaskKind::Workspace { .. } => Self::Workspace,
            TaskKind::Snapshot => Self::Snapshot,
            TaskKind::Batch | TaskKind::Element { .. } | TaskKind::Build | TaskKind::Probe | TaskKind::Restore => {
                Self::Batch
            }
        }
    }
}

/// What a provider knows of a run's task. It is sent with the task's document, and kept with the lease.
///
/// A provider trusts the sent `needs` only to select servers. Those of a lease come from its own reading of the document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunProfile {
    #[serde(skip_serializing_if = "is_default")]
    pub kind: RunKind,
    #[serde(skip_serializing_if = "is_default")]
    pub needs: TaskNeeds,
    #[serde(skip_serializing_if = "is_default")]
    pub guest: Option<Guest>,
    /// The job that the task continues. A provider cannot check it, and uses it only to name variables and an empty folder.
    #[serde(skip_serializing_if = "is_default")]
    pub job: Option<JobId>,
    /// The timeout for stalls that was learned from the task's earlier runs, in ms. 0 if there is none.
    #[serde(skip_serializing_if = "is_default")]
    pub stall_timeout_ms: u64,
    /// Whether that timeout applies only once the run itself has saved, because the quote pays for no further restart.
    #[serde(skip_serializing_if = "is_default")]
    pub must_save_first: bool,
    /// Whether the document is an outline. The provider gets the whole one once it is bound, and then checks the features.
    #[serde(skip_serializing_if = "is_default")]
    pub is_outline: bool,
}

impl From<&Admission> for RunProfile {
    fn from(admission: &Admission) -> Self {
        Self {
            kind: RunKind::from(&admission.kind),
            needs: admission.needs.clone(),
            guest: admission.guest,
            job: admission.job,
            stall_timeout_ms: 0,
            must_save_first: false,
            is_outline: admission.privacy.is_outline(),
        }
    }
}
