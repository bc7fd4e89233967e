//! What the origin decided about a task when it admitted it.
//!
//! An [`Admission`] is made once, is stored with the task's custody record, and reaches its custodians with it. Later
//! steps read its fields, and never guess them from the document's text or from the user's variables.
//!
//! A provider must not learn who owns a task, or what it may cost. It gets only the [`RunProfile`], with an ask or an
//! award, and keeps that with the lease. The profile names the user by a [`Pseudonym`].
//!
//! Tasks of earlier releases have no record. [`compat`] derives theirs, and is the only place that guesses.

pub mod compat;
mod guest;
mod needs;
mod profile;
mod quote;
mod release;

use cpi::ids::TaskId;
pub use guest::{Guest, InvalidPseudonym, Pseudonym};
pub use needs::TaskNeeds;
pub use profile::{ReplicaGroup, RunKind, RunProfile};
pub use quote::Quote;
pub use release::Release;
use serde::{Deserialize, Serialize};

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
pub struct TaskRestrictions {
    /// The areas that it has inherited from what it reads. Empty if those do not limit it.
    pub residency: Vec<String>,
    /// The classifications that it has inherited.
    pub classifications: Vec<String>,
    /// The residency of its custodians, if that is not the one of its providers.
    pub custody_residency: Option<Vec<String>>,
}

/// The record of an admitted task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    pub kind: TaskKind,
    pub owner: TaskOwner,
    /// The name by which providers know its user. `None` if an earlier release admitted it.
    pub guest: Option<Guest>,
    pub needs: TaskNeeds,
    pub restrictions: TaskRestrictions,
    /// `None` if the task has no ceiling: it is a replica or the node's own upkeep, or an earlier release admitted it.
    pub quote: Option<Quote>,
}
