//! `/v1/operations`: durable operations that provision, modify, power and release machines or reserve capacity through
//! a backend. `/v1/callbacks`: change notifications from platforms.

use crate::operations::TOKEN_BYTES_MIN;
use crate::operations::service::{MachineGate, OperationService};
use crate::pools::PoolService;
use axum::body::Bytes;
use axum::extract::{FromRequest as _, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use cpi::ids::TaskId;
use node_api::access::Permission::Machines;
use node_api::auth::bearer;
use node_api::operations::{BeginOperation, OperationView};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_http::audited::{hidden, hidden_if};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::key_of;
use node_http::state::AppState;
use node_registry::routes::identifiers::Nothing;
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::routes::QuoteQuery;
use node_tasks::service::TaskError;
use node_telemetry::spawn::spawn_blocking;
use serde::Deserialize;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Limits concurrent reads of callback bodies, so slow senders cannot occupy all request slots.
static CALLBACK_BODIES: Semaphore = Semaphore::const_new(32);

fn operation_id(text: &str) -> Result<TaskId, ApiError> {
    text.parse().map_err(|_| ApiError::not_found(format!("operation {text:?}")))
}

/// Starts an operation. It is on disk before the response is sent and before the platform is called. Get the result
/// from `/v1/operations/{id}`, `/v1/watch?topics=operations` or the webhook. Operations on one machine run
/// sequentially.
#[utoipa::path(post, path = "/v1/operations", tag = "operations", request_body = BeginOperation,
    params(("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the same operation"), QuoteQuery),
    responses((status = 202, description = "Accepted", body = OperationView)))]
pub async fn begin(
    State(state): State<AppState>,
    creator: Creator,
    headers: HeaderMap,
    Query(query): Query<QuoteQuery>,
    Json(request): Json<BeginOperation>,
) -> Result<(StatusCode, Json<OperationView>), ApiError> {
    state.check_free_space()?;
    let key = key_of(&headers)?;
    if request.webhook.is_some() {
        // A webhook makes the node send requests that are signed with a secret from its vault.
        creator.caller.require(Machines, None)?;
    }
    let owner = match project_of(&state, &creator.caller, request.resource.as_deref())? {
        Some(project) => node_api::access::Owner { user: creator.caller.user(), project: &project }.to_string(),
        None => creator.owner(&state, Machines)?.to_string(),
    };
    if ["provision", "reserve", "start", "modify"].contains(&request.verb.as_str())
        && let Some(negotiation) = state.extension::<NegotiationHandle>()
    {
        negotiation.check_open().map_err(TaskError::Refused)?;
    }
    if ["provision", "reserve", "start"].contains(&request.verb.as_str())
        && let Some(pools) = state.extension::<Arc<PoolService>>()
        && let Some(refusal) = pools
            .budget_refusal(node_api::access::Owner::parse(&owner).project.to_owned(), request.pool.clone())
            .await?
    {
        return Err(refusal.into());
    }

    let terms = query.terms(super::spending::action_of(&node_api::access::Owner::parse(&owner), &request))?;
    let mut reservation = super::spending::reserve(&state, &owner, key.as_deref(), &request, terms).await?;
    let service = state.service::<Arc<OperationService>>()?;
    let operation = match state.extension::<Arc<dyn MachineGate>>() {
        Some(gate) => {
            let record = service.record(&owner, key.as_deref(), request)?;
            let is_repetition = service.handle.get(record.id)?.is_some();
            let begun = if is_repetition { service.handle.begin(record).await? } else { gate.begin(record).await? };
            service.view(&begun)
        }
        None => service.begin(&owner, key, request).await?,
    };
    reservation.confirm();
    Ok((StatusCode::ACCEPTED, Json(operation)))
}

/// The project of an existing machine or reservation. One that has none is reported as missing, except to callers who
/// may act on all machines.
fn project_of(state: &AppState, caller: &Caller, resource: Option<&str>) -> Result<Option<String>, ApiError> {
    let Some(resource) = resource.and_then(|text| text.parse::<TaskId>().ok()) else { return Ok(None) };
    let service = state.extension::<Arc<OperationService>>();
    let project = service.map(|service| service.handle.project_of(resource)).transpose()?.flatten();
    let allowed = caller.require(Machines, project.as_deref());
    allowed
        .map_err(|_| hidden_if(project.is_some(), ApiError::not_found(format!("machine or reservation {resource}"))))?;
    Ok(project)
}

fn visible(service: &OperationService, caller: &Caller, id: TaskId) -> Result<OperationView, ApiError> {
    let operation = Some(service.get(id)?);
    let operation = operation.filter(|operation| caller.may(Machines, &operation.project));
    operation.ok_or_else(|| hidden(ApiError::not_found(format!("operation {id}"))))
}

/// Lists the operations in the caller's projects, newest first.
#[utoipa::path(get, path = "/v1/operations", tag = "operations", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<OperationView>)))]
pub async fn list(
    Service(service): Service<Arc<OperationService>>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<OperationView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "operations")?;
    if caller.rights().region.has(Machines) {
        return Ok(Json(service.list(&page)?));
    }
    let page = spawn_blocking(move || service.page(&page, |project| caller.may(Machines, project))).await;
    Ok(Json(page.map_err(|_| ApiError::new(Code::Internal, "failed to search the operations"))??))
}

/// Returns an operation.
#[utoipa::path(get, path = "/v1/operations/{id}", tag = "operations",
    params(("id" = String, Path, description = "The operation's id")),
    responses((status = 200, description = "The operation", body = OperationView)))]
pub async fn get(
    Service(service): Service<Arc<OperationService>>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<OperationView>, ApiError> {
    Ok(Json(visible(&service, &caller, operation_id(&id)?)?))
}

/// Polls the platform immediately. If a released machine has reappeared, it is released again.
#[utoipa::path(post, path = "/v1/operations/{id}/look", tag = "operations", request_body = Nothing,
    params(("id" = String, Path, description = "The operation's id")),
    responses((status = 200, description = "The operation's current state", body = OperationView)))]
pub async fn look(
    service: Result<Service<Arc<OperationService>>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<OperationView>, ApiError> {
    let id = operation_id(&id)?;
    let Service(service) = service?;
    visible(&service, &caller, id)?;
    Ok(Json(service.look(id).await?))
}

/// The query parameters of a callback. Unknown parameters are ignored.
#[derive(Deserialize)]
pub struct CallbackQuery {
    token: Option<String>,
}

/// Notifies the node that something changed on a platform. The body is ignored; the node polls the adapter's open
/// operations, at most once a second. Authenticate with the adapter's callback token, not the API key.
#[utoipa::path(post, path = "/v1/callbacks/{adapter}", tag = "operations", security(("callback_token" = [])),
    request_body(content = String, content_type = "*/*"),
    params(("adapter" = String, Path, description = "The adapter that drives the platform"),
        ("token" = Option<String>, Query, description = "The token, for a platform that cannot send it as a header")),
    responses((status = 202, description = "A poll is scheduled")))]
pub async fn call_back(
    State(state): State<AppState>,
    Path(adapter): Path<String>,
    Query(query): Query<CallbackQuery>,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let in_header = request.headers().get(header::AUTHORIZATION).and_then(|header| bearer(header.as_bytes()));
    let token = query.token.as_deref().map(str::as_bytes).or(in_header).unwrap_or_default();
    if !state.extension::<Arc<OperationService>>().is_some_and(|operations| operations.call_back(&adapter, token)) {
        state.metrics().authz_denied.inc();
        let detail = format!(
            "token: expected the callback token, not the API key: the secret stored with `causeway vault put callback/ADAPTER --trim`, at least \
             {TOKEN_BYTES_MIN} bytes long, sent as `Authorization: Bearer TOKEN` or `?token=TOKEN`"
        );
        return Err(ApiError::new(Code::Unauthenticated, detail));
    }
    let busy = |_| ApiError::new(Code::RateLimited, "too many concurrent callbacks");
    let _turn = CALLBACK_BODIES.try_acquire().map_err(busy)?;
    // Read the body only so that the sender does not see the connection close early.
    Ok(Bytes::from_request(request, &state).await.map_or_else(|refusal| refusal.status(), |_| StatusCode::ACCEPTED))
}
