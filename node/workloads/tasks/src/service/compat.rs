//! The released ways to submit and plan a task. Each wraps the function that the node itself uses.

use super::{NewTask, TaskError, TaskService};
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::Pin;
use cpi::ids::{PlanId, TaskId};
use cpi::task::{TaskDocument, TaskSpec};
use node_api::access::DEFAULT_PROJECT;
use node_api::tasks::{PlanView, Submitted};
use std::sync::Arc;

impl TaskService {
    /// Submits a task and returns once it is on disk. With a plan, the task is placed exactly as planned, or the call
    /// fails with `plan_changed` and the difference.
    pub async fn submit(
        self: &Arc<Self>,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskSpec,
        plan: Option<PlanId>,
    ) -> Result<Submitted, TaskError> {
        self.submit_document(principal, idempotency_key, spec.into(), plan).await
    }

    /// Like [`Self::submit`], for a document that may have job options.
    pub async fn submit_document(
        self: &Arc<Self>,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskDocument,
        plan: Option<PlanId>,
    ) -> Result<Submitted, TaskError> {
        self.submit_task(NewTask { idempotency_key, plan, ..NewTask::new(principal, TaskKind::Batch, spec) }).await
    }

    /// Submits a task that may run only at `pin`, and returns once it is on disk.
    pub async fn submit_pinned(&self, principal: &str, spec: TaskSpec, pin: Pin) -> Result<TaskId, TaskError> {
        self.submit_probe(principal, spec.into(), pin).await
    }

    /// Collects offers and refusals from all regions. Capacity for the best offer is held for a limited time.
    pub async fn plan(&self, spec: TaskSpec) -> Result<PlanView, TaskError> {
        Ok(self.plan_in(node_api::access::Owner { user: "", project: DEFAULT_PROJECT }, spec.into(), &[]).await?.plan)
    }
}
