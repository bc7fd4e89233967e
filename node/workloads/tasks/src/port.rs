//! Implements `TaskPort` over the task service and maps its errors to API problems.

use crate::negotiation::HandleError;
use crate::service::{TaskError, TaskService};
use adapter_contract::contract::LogStream;
use async_trait::async_trait;
use cpi::ids::{ContentDigest, PlanId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::TaskSpec;
use cpi::task::job::TaskDocument;
use node_api::access::{Owner, Permission, Rights};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::tasks::places::{DatumPlacesView, PlacesView};
use node_api::tasks::table::Intent;
use node_api::tasks::{EventView, ExplainView, LogPiece, PlanView, Submitted, TaskPage, TaskQuery, TaskView};
use node_http::caller::Caller;
use node_http::ports::TaskPort;
use node_runs::logs::ReadLogError;
use node_telemetry::background;
use std::sync::Arc;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

/// How many events a slow subscriber may fall behind.
const EVENTS_LAG_MAX: usize = 8_192;

impl From<HandleError> for ApiError {
    fn from(error: HandleError) -> Self {
        match error {
            HandleError::Busy => Self::new(Code::Busy, error.to_string()).reason(ReasonCode::Busy),
            HandleError::Stopped => Self::new(Code::Unavailable, error.to_string()),
        }
    }
}

impl From<TaskError> for ApiError {
    fn from(error: TaskError) -> Self {
        let detail = error.to_string();
        match error {
            TaskError::NotFound { .. } => Self::new(Code::NotFound, detail),
            TaskError::NoLog { .. } => Self::new(Code::NotFound, detail)
                .hint("`causeway task status` lists the task's runs, and how each ended."),
            TaskError::Unnamed(_) => Self::new(Code::NotFound, detail),
            TaskError::Ambiguous(_) => Self::parameter("id", detail),
            TaskError::NoRetry(_) => Self::new(Code::Conflict, detail),
            TaskError::Run { .. } => Self::parameter("run", detail),
            TaskError::Invalid(errors) => {
                Self::from(errors).hint("Change what the error names, and submit the task again.")
            }
            TaskError::TooLong { .. } => Self::new(Code::TooLarge, detail).reason(ReasonCode::InvalidTask),
            TaskError::Filter(error) => error.into(),
            TaskError::InputMissing { path, .. } => {
                Self::field(FieldError::new(format!("inputs.{path}"), detail)).reason(ReasonCode::InputLost)
            }
            TaskError::KeyReused { .. } | TaskError::KeyOutlives { .. } => Self::new(Code::IdempotencyMismatch, detail),
            TaskError::Expired { .. } => Self::new(Code::NotFound, detail)
                .hint("Run the task again. The region's operator can raise `artifacts.result_ttl_s`."),
            TaskError::Key => Self::parameter("Idempotency-Key", detail),
            TaskError::Refused(reason) if reason.code == ReasonCode::QuotaExceeded => node_api::quotas::refusal(reason),
            // The general sentences of these two codes name causes that need not apply to a submission.
            TaskError::Refused(reason) if reason.code == ReasonCode::OfferExpired && !reason.detail.is_empty() => {
                Self::new(Code::Conflict, reason.detail)
                    .reason(reason.code)
                    .hint("A plan creates at most one task, and expires. Create a new one with `causeway task plan`.")
            }
            TaskError::Refused(reason) if reason.code == ReasonCode::OriginUnreachable => {
                Self::new(Code::Unavailable, reason.detail)
                    .reason(reason.code)
                    .hint("Send the request to the region that the key names. A new key would create another task.")
            }
            TaskError::Refused(reason) if reason.code == ReasonCode::RegionDraining => {
                Self::new(Code::Unavailable, reason.detail).hint("Use another region, and notify this one's operator.")
            }
            TaskError::Refused(reason) => reason.into(),
            TaskError::PageToken => Self::new(Code::InvalidPageToken, detail),
            TaskError::Gone => Self::new(Code::Gone, detail),
            TaskError::Driver(error) => error.into(),
            TaskError::Records(error) => {
                tracing::error!(%error, "failed to read task records");
                Self::new(Code::Internal, detail)
            }
            TaskError::Log(ReadLogError::Peer { .. } | ReadLogError::Answer { .. }) => {
                Self::new(Code::Unavailable, detail).reason(ReasonCode::PeerUnreachable)
            }
            TaskError::Log(ReadLogError::Refused(_)) => Self::new(Code::Unavailable, detail),
            TaskError::State { .. } => Self::parameter("state", detail),
            TaskError::Space(error) => error.into(),
            TaskError::Disk(error) => match adapter_files::store::ReadError::find(&error) {
                Some(cause) => node_artifacts::reads::problem("a file of the task", cause),
                None => Self::new(Code::DiskFull, detail).reason(ReasonCode::DiskFull),
            },
        }
    }
}

/// Accepts the projects whose tasks `viewer` may view, or `only` one of them.
fn visible_to(viewer: &Rights, only: Option<&str>) -> impl Fn(&str) -> bool + Send + use<> {
    let viewer = viewer.clone();
    let only = only.map(str::to_owned);
    move |project| only.as_ref().is_none_or(|only| only == project) && viewer.in_project(project).has(Permission::View)
}

/// The `TaskPort` implementation.
pub struct Tasks {
    service: Arc<TaskService>,
    events: broadcast::Sender<EventView>,
}

impl Tasks {
    /// Wraps `service` and spawns a task that renders events for subscribers until `stop` is cancelled.
    pub fn start(service: Arc<TaskService>, stop: CancellationToken) -> Self {
        let events = broadcast::channel(EVENTS_LAG_MAX).0;
        let sender = events.clone();
        let mut watch = service.watch();
        background::spawn("deferred_tasks", crate::service::deferred::driver::run(Arc::clone(&service), stop.clone()));
        let interval = crate::service::environments::builds::SWEEP_INTERVAL;
        background::every("environments", interval, &stop, Arc::clone(&service), TaskService::sweep_environments);
        let builds = crate::service::environments::spending::watch_builds(Arc::clone(&service), stop.clone());
        background::spawn("environment_builds", builds);
        let shown = Arc::clone(&service);
        background::spawn("task_events", async move {
            while let Some(next) = stop.run_until_cancelled(watch.recv()).await {
                match next {
                    // Render only if there are subscribers.
                    Ok((index, event)) if sender.receiver_count() > 0 => {
                        let _ = sender.send(shown.show_event(index, &event));
                    }
                    // Subscribers detect a gap from the indexes and read the missing events.
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        });
        Self { service, events }
    }

    /// The service behind the port.
    pub fn service(&self) -> Arc<TaskService> {
        Arc::clone(&self.service)
    }
}

#[async_trait]
impl TaskPort for Tasks {
    async fn submit(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskSpec,
        plan: Option<PlanId>,
    ) -> Result<Submitted, ApiError> {
        Ok(self.service.submit(principal, idempotency_key, spec, plan).await?)
    }

    async fn plan(&self, principal: &str, spec: TaskSpec) -> Result<PlanView, ApiError> {
        self.plan_document(principal, spec.into()).await
    }

    async fn submit_document(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        document: TaskDocument,
        plan: Option<PlanId>,
    ) -> Result<Submitted, ApiError> {
        Ok(self.service.submit_document(principal, idempotency_key, document, plan).await?)
    }

    async fn plan_document(&self, principal: &str, document: TaskDocument) -> Result<PlanView, ApiError> {
        Ok(self.service.plan_in(Owner::parse(principal), document, &[]).await?.plan)
    }

    async fn resolve(&self, text: &str, viewer: &Rights, project: Option<&str>) -> Result<TaskId, ApiError> {
        Ok(self.service.resolve(text, visible_to(viewer, project)).await?)
    }

    async fn resolve_target(
        &self,
        text: &str,
        caller: &Caller,
        project: Option<&str>,
        intent: Intent,
    ) -> Result<TaskId, ApiError> {
        let actor = Some((caller.user().to_owned(), intent));
        Ok(self.service.resolve_for(text, visible_to(caller.rights(), project), actor).await?)
    }

    async fn get(&self, id: TaskId) -> Result<TaskView, ApiError> {
        Ok(self.service.with_current_reason(id, self.service.get(id)?).await)
    }

    async fn await_results(&self, id: TaskId) -> Result<(), ApiError> {
        Ok(self.service.await_results(id).await?)
    }

    async fn list(&self, query: TaskQuery) -> Result<TaskPage, ApiError> {
        self.service.read_blocking(move |service| service.list(&query)).await
    }

    async fn events(&self, id: TaskId, after_seq: u32, limit: usize) -> Result<Vec<EventView>, ApiError> {
        Ok(self.service.events(id, after_seq, limit)?)
    }

    async fn events_from(&self, index: u64, limit: usize) -> Result<Vec<EventView>, ApiError> {
        Ok(self.service.events_from(index, limit)?)
    }

    fn last_index(&self) -> u64 {
        self.service.last_index()
    }

    fn subscribe(&self) -> broadcast::Receiver<EventView> {
        self.events.subscribe()
    }

    async fn explain(&self, id: TaskId) -> Result<ExplainView, ApiError> {
        Ok(self.service.explain(id).await?)
    }

    async fn places(&self, id: TaskId) -> Result<PlacesView, ApiError> {
        Ok(self.service.places(id)?)
    }

    async fn datum_places(
        &self,
        digest: ContentDigest,
        before: Option<TaskId>,
        limit: usize,
    ) -> Result<DatumPlacesView, ApiError> {
        self.service().visible_places(digest, before, limit, Rights::all()).await
    }

    async fn cancel(&self, principal: &str, id: TaskId) -> Result<TaskView, ApiError> {
        Ok(self.service.cancel(principal, id).await?)
    }

    async fn logs(
        &self,
        id: TaskId,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, ApiError> {
        Ok(self.service.logs(id, run, stream, offset, bytes_max).await?)
    }

    async fn logs_as_written(
        &self,
        id: TaskId,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, ApiError> {
        Ok(self.service.logs_as_written(id, run, stream, offset, bytes_max).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::reason::Reason;

    #[test]
    fn a_used_plan_or_a_foreign_key_is_reported_with_its_own_cause() {
        for code in [ReasonCode::OfferExpired, ReasonCode::OriginUnreachable] {
            let reason = Reason::new(code, "the cause");
            let (general, error) = (ApiError::from(reason.clone()), ApiError::from(TaskError::Refused(reason)));
            assert_eq!((error.code, error.reason), (general.code, general.reason));
            assert_eq!(error.detail, "the cause");
            assert!(error.hint.is_some());
        }
    }
}
