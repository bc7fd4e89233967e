//! `/v1/tasks`, `/v1/plans`: submit, plan, read, explain, cancel, results.

use super::documents::{DocumentBody, warnings_of};
use super::quotes::{self, QuoteQuery};
use crate::admission::Slot;
use crate::service::inputs::{InputArtifact, named_inputs};
use crate::service::{NewTask, ShownTotals, TaskNotifier, TaskService};
use crate::tickets::Tickets;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cpi::ids::{ContentDigest, PlanId, TaskId};
use cpi::task::TaskDocument;
use cpi::task::job::JobId;
use node_api::access::{Owner, Permission, Rights};
use node_api::page::{PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::tasks::places::{DatumPlacesView, PlacesView};
use node_api::tasks::table::{DIRTY_SUFFIX, GIT_COMMIT_HEADER};
use node_api::tasks::ticket::{TICKET_HEADER, TicketView};
use node_api::tasks::{ExplainView, PlanView, Submitted, TaskView};
use node_artifacts::names::{REQUEST_WAIT, prove_sha256};
use node_artifacts::projects::may_read;
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::key_of;
use node_http::state::AppState;
use node_registry::routes::identifiers::Nothing;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Parses the `id` path parameter.
pub fn task_id(text: &str) -> Result<TaskId, ApiError> {
    text.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("id", error.to_string()))
}

/// Options for submitting a task.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct SubmitQuery {
    /// The `id` of this request's quote, in place of `plan` and `up_to`. Its ceiling becomes the task's total, and a task that
    /// would start now at a higher price than the quote's offer is refused with `plan_changed`.
    pub quote: Option<String>,
    /// Id of a plan; the task is placed exactly as planned.
    pub plan: Option<String>,
    /// A task of the same project, from whose checkpoint the new one starts.
    pub resume: Option<String>,
    /// With `resume`, the number or digest of the checkpoint. Default: the latest.
    pub checkpoint: Option<String>,
    /// The totals that the user was shown, in millionths, as in `CNY:6400000,EUR:900000`: the estimate's `task_costs`. They
    /// become the task's quote. Empty means free. Default: the estimate at the time of submission.
    pub up_to: Option<String>,
    /// Validate only; nothing is submitted.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response to a submission that creates no task.
#[derive(Debug, serde::Serialize, utoipa::ToSchema)]
#[serde(untagged)]
enum RepeatedOrValid {
    /// The task that an earlier request with the same idempotency key created.
    Repeated(Box<TaskView>),
    /// The result of a dry run.
    Valid {
        /// Always true; an invalid document gets an error response.
        valid: bool,
    },
}

/// A task that was just accepted.
#[derive(serde::Serialize, utoipa::ToSchema)]
struct TaskWithWarnings {
    #[serde(flatten)]
    task: TaskView,
    /// What is valid but probably unintended in its document, such as an unknown variable in `outputs[0].path`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The task that builds its environment, if it has to wait for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    environment_build: Option<String>,
}

/// Submits a task. The response is sent once the task is on disk.
#[utoipa::path(post, path = "/v1/tasks", tag = "tasks", request_body(content = ref("#/components/schemas/TaskSpec")),
    params(SubmitQuery, ("Idempotency-Key" = Option<String>, Header, description = "Repeating a submission with the same key at the same node returns the same task. A key of the form `origin:MEMBER:TEXT` is refused by all other members"),
        ("X-Git-Commit" = Option<String>, Header, description = "The commit of the task's code, for the table of runs: 7 to 64 hexadecimal digits, and `-dirty` if files differ from it"),
        ("X-Ticket" = Option<bool>, Header, description = "With `true`, the response includes a ticket for the task's custodians")),
    responses(
        (status = 201, description = "Accepted", body = TaskWithWarnings),
        (status = 200, description = "The task created earlier with this key, or the result of a dry run", body = RepeatedOrValid)))]
pub async fn submit(
    State(state): State<AppState>,
    service: Result<Service<Arc<TaskService>>, ApiError>,
    creator: Creator,
    headers: HeaderMap,
    Query(query): Query<SubmitQuery>,
    body: DocumentBody,
) -> Result<Response, ApiError> {
    let owner = creator.owner(&state, Permission::Submit);
    let refused = |_: &ApiError| state.refusals().note(&headers, std::time::Instant::now());
    let slot = if query.dry_run { None } else { admit(&service, &owner).await.inspect_err(refused)? };
    let mut spec = body.parse(&state)?;
    let key = key_of(&headers)?;
    let git_commit = git_commit_of(&headers)?;
    let plan: Option<PlanId> = query
        .plan
        .map(|text| {
            text.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("plan", error.to_string()))
        })
        .transpose()?;
    let shown = query.up_to.as_deref().map(str::parse::<ShownTotals>).transpose();
    let shown = shown.map_err(|error| ApiError::parameter("up_to", error.to_string()))?;
    let owner = owner?;
    if query.quote.is_some() && (plan.is_some() || shown.is_some()) {
        return Err(ApiError::parameter("quote", "cannot be combined with `plan` or `up_to`"));
    }

    let earlier = query.resume.as_deref();
    let checkpoint = query.checkpoint.as_deref();
    let quote = match query.quote {
        Some(id) => QuoteQuery { quote: Some(id) }.terms(quotes::submission(&owner, &spec, earlier, checkpoint))?,
        None => None,
    };

    let Service(service) = service?;
    if !spec.job.task_inputs.is_empty() {
        creator.caller.require(Permission::Outputs, Some(owner.project))?;
    }
    if earlier.is_some() && plan.is_some() {
        return Err(ApiError::parameter("resume", "cannot be combined with a plan"));
    }
    let job = resume(&service, &creator.caller, owner, earlier, checkpoint, &mut spec).await?;
    service.resolve_names(owner.project, &mut spec).await?;
    let has_environment = spec.job.environment.is_some();
    let mut warnings = warnings_of(&spec);
    if let (Some(notify), Some(notifier)) = (&spec.job.notify, state.extension::<TaskNotifier>()) {
        warnings.extend(notifier.check(owner.project, notify)?);
    }
    let owner = owner.to_string();
    if query.dry_run {
        return Ok((StatusCode::OK, Json(RepeatedOrValid::Valid { valid: true })).into_response());
    }
    check_inputs(&state, &creator.caller, &spec).await?;
    let began = std::time::Instant::now();
    let new = NewTask { job, idempotency_key: key, plan, shown, quote, ..NewTask::of_user(&owner, spec, slot) };
    let Submitted { mut task, created } = service.submit_task(new).await?;
    if created && let Some(observer) = state.extension::<Arc<dyn crate::observer::SubmitObserver>>() {
        let traceparent = headers.get("traceparent").and_then(|value| value.to_str().ok());
        observer.submitted(task_id(&task.id)?, began.elapsed(), traceparent);
    }
    if created && let Some(commit) = git_commit {
        service.read_model().records().put_git_commit(task_id(&task.id)?, &commit);
    }
    if headers.get(TICKET_HEADER).is_some_and(|value| value == "true")
        && let Some(tickets) = state.extension::<Arc<Tickets>>()
    {
        // The task is accepted, so the request must succeed even without a ticket.
        task.ticket = tickets.issue(&creator.caller, task_id(&task.id)?).await.ok().map(Box::new);
    }
    let location = HeaderValue::from_str(&format!("/v1/tasks/{}", task.id));
    let mut response = if created {
        let id = task_id(&task.id)?;
        let build = service.running_build(id);
        if has_environment {
            warnings.extend(service.environment_warnings(&owner, id));
        }
        let environment_build = build.map(|build| build.to_string());
        (StatusCode::CREATED, Json(TaskWithWarnings { task, warnings, environment_build })).into_response()
    } else {
        Json(RepeatedOrValid::Repeated(Box::new(task))).into_response()
    };
    if let Ok(location) = location {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Makes `spec` start from a checkpoint of the task `earlier`, if there is one. Returns the job that it continues.
pub(super) async fn resume(
    service: &Arc<TaskService>,
    caller: &Caller,
    owner: Owner<'_>,
    earlier: Option<&str>,
    checkpoint: Option<&str>,
    spec: &mut TaskDocument,
) -> Result<Option<JobId>, ApiError> {
    match (earlier, checkpoint) {
        (Some(task), selector) => {
            caller.require(Permission::Outputs, Some(owner.project))?;
            service.resume(owner, task, selector, spec).await
        }
        (None, Some(_)) => Err(ApiError::parameter("checkpoint", "needs `resume`")),
        (None, None) => Ok(None),
    }
}

/// The inputs that the caller may not read.
pub(super) async fn hidden_inputs(
    state: &AppState,
    caller: &Caller,
    spec: &TaskDocument,
) -> Result<Vec<ContentDigest>, ApiError> {
    let mut hidden = Vec::new();
    for InputArtifact { digest, .. } in named_inputs(spec) {
        if !may_read(state, caller, &digest).await? {
            hidden.push(digest);
        }
    }
    Ok(hidden)
}

/// Waits for admission. This precedes parsing, so that a refusal is cheap. A request without a valid owner takes no slot:
/// it fails later.
pub(super) async fn admit(
    service: &Result<Service<Arc<TaskService>>, ApiError>,
    owner: &Result<Owner<'_>, ApiError>,
) -> Result<Option<Slot>, ApiError> {
    let (Ok(Service(service)), Ok(owner)) = (service, owner) else { return Ok(None) };
    Ok(Some(service.parts.negotiation.admission().admit(owner.project).await?))
}

/// Refuses inputs that the caller knows only by their digests, as if they were not stored.
pub async fn check_inputs(state: &AppState, caller: &Caller, spec: &TaskDocument) -> Result<(), ApiError> {
    check_readable(state, caller, named_inputs(spec)).await?;
    if !spec.job.folders.is_empty() {
        let service = state.extension::<Arc<TaskService>>();
        let service = service.ok_or_else(|| ApiError::new(Code::Unavailable, "the task service has not started"))?;
        check_readable(state, caller, service.folder_parts(spec)?).await?;
    }
    Ok(())
}

async fn check_readable(state: &AppState, caller: &Caller, inputs: Vec<InputArtifact<'_>>) -> Result<(), ApiError> {
    for input in inputs {
        prove_sha256(state, caller, input.digest, REQUEST_WAIT).await?;
        if !may_read(state, caller, &input.digest).await? {
            return Err(input.missing().into());
        }
    }
    Ok(())
}

/// Collects offers and refusals for a task without submitting it. Capacity for the best offer is held for a minute,
/// or until the same user's next plan, quote or submission.
#[utoipa::path(post, path = "/v1/plans", tag = "tasks", request_body(content = ref("#/components/schemas/TaskSpec")),
    responses((status = 200, description = "Every offer and every refusal", body = PlanView)))]
pub async fn plan(
    State(state): State<AppState>,
    service: Result<Service<Arc<TaskService>>, ApiError>,
    creator: Creator,
    body: DocumentBody,
) -> Result<Json<PlanView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit);
    let _slot = admit(&service, &owner).await?;
    let mut spec = body.parse(&state)?;
    let owner = owner?;
    let Service(service) = service?;
    service.resolve_names(owner.project, &mut spec).await?;
    let spec = service.with_known_tasks(owner, spec).await;
    let spec = service.with_elements(owner.project, spec).await?;

    let hidden = hidden_inputs(&state, &creator.caller, &spec).await?;
    Ok(Json(service.plan_in(owner, spec, &hidden).await?))
}

/// Returns a task.
#[utoipa::path(get, path = "/v1/tasks/{id}", tag = "tasks", params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The task", body = TaskView)))]
pub async fn get(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<TaskView>, ApiError> {
    let id = task_id(&id)?;
    Ok(Json(service.with_current_reason(id, service.get(id)?).await))
}

/// Explains a task's placement, listing each region that was asked and its response.
#[utoipa::path(get, path = "/v1/tasks/{id}/explain", tag = "tasks", params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The explanation", body = ExplainView)))]
pub async fn explain(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<ExplainView>, ApiError> {
    let id = task_id(&id)?;
    Ok(Json(service.explain(id).await?))
}

/// Returns a residency record signed by this region: which regions had the task, in which countries, and when.
#[utoipa::path(get, path = "/v1/tasks/{id}/places", tag = "tasks", params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The signed residency record", body = PlacesView)))]
pub async fn places(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
) -> Result<Json<PlacesView>, ApiError> {
    let id = task_id(&id)?;
    Ok(Json(service.places(id)?))
}

/// Lists the signed residency records of the visible tasks at this node that had the artifact as an input, output or log.
#[utoipa::path(get, path = "/v1/artifacts/{digest}/places", tag = "tasks",
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits"), PageQuery),
    responses((status = 200, description = "A page", body = DatumPlacesView)))]
pub async fn datum_places(
    Service(service): Service<Arc<TaskService>>,
    caller: Caller,
    Path(digest): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<DatumPlacesView>, ApiError> {
    let digest = digest.parse::<ContentDigest>().map_err(|error| ApiError::parameter("digest", error.to_string()))?;
    let request = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("places {digest}"))?;
    let before = request.after_text()?.map(|id| id.parse::<TaskId>()).transpose();
    let before =
        before.map_err(|_| ApiError::new(Code::InvalidPageToken, "`page_token` was not issued by this list"))?;
    let viewer = if caller.rights().everywhere(Permission::View) { Rights::all() } else { caller.rights().clone() };
    let mut page = service.visible_places(digest, before, request.limit, viewer).await?;
    page.next_page_token = page.next_page_token.map(|id| request.token(id.as_bytes()));
    Ok(Json(page))
}

/// Cancels a task and stops its run, if any.
#[utoipa::path(post, path = "/v1/tasks/{id}/cancel", tag = "tasks", request_body = Nothing,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The task", body = TaskView)))]
pub async fn cancel(
    State(state): State<AppState>,
    caller: Caller,
    Path(id): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<TaskView>, ApiError> {
    let id = task_id(&id)?;
    if let (Some(ticket), Some(tickets)) = (caller.ticket(), state.extension::<Arc<Tickets>>()) {
        return Ok(Json(tickets.cancel(caller.user(), ticket).await?));
    }
    Ok(Json(state.service::<Arc<TaskService>>()?.cancel(caller.user(), id).await?))
}

/// Issues a ticket with which the caller reaches this task at its custodians. Only the task's origin does so.
#[utoipa::path(post, path = "/v1/tasks/{id}/ticket", tag = "tasks", request_body = Nothing,
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The ticket", body = TicketView)))]
pub async fn ticket(
    tickets: Result<Service<Arc<Tickets>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<TicketView>, ApiError> {
    let id = task_id(&id)?;
    Ok(Json(tickets?.0.issue(&caller, id).await?))
}

/// The commit that a submission names.
fn git_commit_of(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get(GIT_COMMIT_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let digits = text.strip_suffix(DIRTY_SUFFIX).unwrap_or(text);

    if !(7..=64).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(ApiError::parameter(
            "X-Git-Commit",
            "expected 7 to 64 hexadecimal digits, and optionally `-dirty`",
        ));
    }
    Ok(Some(text.to_ascii_lowercase()))
}
