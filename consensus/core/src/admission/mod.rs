//! What the origin decided about a task when it admitted it.
//!
//! An [`Admission`] is made once, is stored with the task as it was submitted, and reaches its custodians with it. Later
//! steps read its fields, and never guess them from the document's text or from the user's variables.
//!
//! A provider must not learn who owns a task, or what it may cost. It gets only the [`RunProfile`], with an ask or an
//! award, and keeps that with the lease. The profile names the user by a [`Pseudonym`].
//!
//! A task that was recovered from its lease has lost its record. [`Evidence`] infers one, and is the only code that
//! guesses.

mod guest;
mod inferred;
mod needs;
mod profile;
mod quote;

use crate::json::is_default;
use crate::privacy::Privacy;
pub use consensus_base::release::Release;
use cpi::ids::TaskId;
use cpi::task::job::JobId;
pub use guest::{Guest, InvalidPseudonym, Pseudonym};
pub use inferred::Evidence;
pub use needs::TaskNeeds;
pub use profile::{ReplicaGroup, RunKind, RunProfile};
pub use quote::Quote;
use serde::{Deserialize, Serialize};

const DEFAULT_PROJECT: &str = "default";

/// The `principal` of a task or operation: `USER/PROJECT`, or `USER` in the default project.
pub fn join_owner(user: &str, project: &str) -> String {
    if project == DEFAULT_PROJECT { user.to_owned() } else { format!("{user}/{project}") }
}

/// The user and the project in a `principal`.
pub fn split_owner(principal: &str) -> (&str, &str) {
    principal.split_once('/').unwrap_or((principal, DEFAULT_PROJECT))
}

/// What a task is for. Variants are only appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskKind {
    /// A user's own task.
    #[default]
    Batch,
    /// One element of an array.
    Element { array: TaskId, index: u32 },
    /// A replica of a service.
    Replica {
        service: String,
        version: u64,
        /// Whether it gets a network of its own, where the backend can give it one.
        has_own_network: bool,
    },
    /// One start of a workspace.
    Workspace { name: String },
    /// The build of an environment.
    Build,
    /// A test of a provider, for its credit score.
    Probe,
    /// It copies a lasting volume into a snapshot.
    Snapshot,
    /// It fills a lasting volume from a snapshot.
    Restore,
}

/// Who pays for a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOwner {
    pub project: String,
    pub user: String,
}

/// The restrictions that a task has beyond those in its document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskRestrictions {
    /// The areas that it has inherited from what it reads. Empty if those do not limit it.
    #[serde(skip_serializing_if = "is_default")]
    pub residency: Vec<String>,
    /// The classifications that it has inherited.
    #[serde(skip_serializing_if = "is_default")]
    pub classifications: Vec<String>,
    /// The residency of its custodians, if that is not the one of its providers.
    #[serde(skip_serializing_if = "is_default")]
    pub custody_residency: Option<Vec<String>>,
}

/// The record of an admitted task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Admission {
    #[serde(skip_serializing_if = "is_default")]
    pub kind: TaskKind,
    /// The job that it continues. `None` if it is its job's first task.
    #[serde(skip_serializing_if = "is_default")]
    pub job: Option<JobId>,
    #[serde(skip_serializing_if = "is_default")]
    pub owner: TaskOwner,
    /// The name by which providers know its user. `None` if an earlier release admitted it.
    #[serde(skip_serializing_if = "is_default")]
    pub guest: Option<Guest>,
    #[serde(skip_serializing_if = "is_default")]
    pub needs: TaskNeeds,
    #[serde(skip_serializing_if = "is_default")]
    pub restrictions: TaskRestrictions,
    /// `None` if the task has no ceiling: it is a replica or the node's own upkeep, or an earlier release admitted it.
    #[serde(skip_serializing_if = "is_default")]
    pub quote: Option<Quote>,
    /// The oldest release that may run it or be its custodian.
    pub min_release: Release,
    #[serde(skip_serializing_if = "is_default")]
    pub privacy: Privacy,
}
