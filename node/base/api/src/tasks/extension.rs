//! Gives a task that waits or runs a longer time limit.

use super::quote::TaskQuoteView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request for more time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtendTask {
    /// The task's whole new `max_runtime`, in seconds. Repeating a request therefore adds no time.
    pub max_runtime_s: u64,
}

/// How a task gets the added time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExtensionEffect {
    /// Its run goes on without a restart.
    SameRun,
    /// It has no run now, and its next one has the new limit.
    NextRun,
    /// Its run cannot be lengthened. That stops at its old limit, and a further run continues from the checkpoint.
    FurtherRun,
}

/// A task's time limit after an extension.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskExtensionView {
    pub max_runtime_s: u64,
    pub effect: ExtensionEffect,
    /// For `further_run`: why the run cannot be lengthened.
    pub cause: Option<String>,
    /// The most that the task is now charged.
    pub quote: TaskQuoteView,
}
