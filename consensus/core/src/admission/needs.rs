//! The facts of a task's document that placement, providers and billing act on.

use crate::json::is_default;
use crate::negotiation::volumes::{has_fixed_site, host_of, pin_of};
use crate::negotiation::{Confinement, Need, Pin, RunTime, declared_result_bytes};
use cpi::task::TaskDocument;
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};

/// What a task needs beyond its resources. Reading these saves parsing its document.
///
/// Derive them from the document exactly as it is submitted, after its names are resolved. They hold for all runs. The
/// origin changes only the time limit and the kind of capacity between runs, and tracks those with the task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskNeeds {
    #[serde(skip_serializing_if = "is_default")]
    pub features: JobFeatures,
    /// From the decision to stop a run until its end, in ms.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_ms: u64,
    /// The most results that one run is declared to send to its origin.
    #[serde(skip_serializing_if = "is_default")]
    pub result_bytes: u64,
    /// Whether it has `capacity`, `start` or `price_per_tonne`.
    #[serde(skip_serializing_if = "is_default")]
    pub is_flexible: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub has_scratch_volumes: bool,
    /// The name of the booking that it runs on.
    #[serde(skip_serializing_if = "is_default")]
    pub booking: Option<String>,
    /// The pools that have its lasting volumes, its chips, or its folders of a site.
    #[serde(skip_serializing_if = "is_default")]
    pub pin: Option<Pin>,
    /// Whether volumes or a confinement decide `pin`, which then replaces any other.
    #[serde(skip_serializing_if = "is_default")]
    pub has_fixed_site: bool,
    /// The hashed name of the worker that has its volumes, or to which it is confined.
    #[serde(skip_serializing_if = "is_default")]
    pub host: Option<u64>,
    /// The unique ids of the only chips that it may get, if it is confined. Empty for any chips of `host`.
    #[serde(skip_serializing_if = "is_default")]
    pub confined_chips: Option<Vec<String>>,
    /// Whether `placement.accept_unisolated` names any region. A provider looks for its own name before the start.
    #[serde(skip_serializing_if = "is_default")]
    pub accepts_unisolated: bool,
}

impl TaskNeeds {
    pub fn of(task: &TaskDocument) -> Self {
        let job = &task.job;

        Self {
            features: task.features(),
            stop_ms: RunTime::of(task).stop_ms,
            result_bytes: declared_result_bytes(task),
            is_flexible: job.capacity.is_some() || job.start.is_some() || job.price_per_tonne.is_some(),
            has_scratch_volumes: !task.volumes.is_empty(),
            booking: job.booking.clone(),
            pin: pin_of(task).and_then(|scores| scores.pin().cloned()),
            has_fixed_site: has_fixed_site(task),
            host: host_of(task),
            confined_chips: Confinement::of(task).map(|confinement| confinement.chips),
            accepts_unisolated: !task.placement.accept_unisolated.is_empty(),
        }
    }

    /// How long a run with `need` can be charged.
    pub fn run_time(&self, need: &Need) -> RunTime {
        RunTime { limit_ms: need.max_runtime_ms, stop_ms: self.stop_ms }
    }
}
