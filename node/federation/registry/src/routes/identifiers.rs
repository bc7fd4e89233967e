//! `/v1/identifiers`: register, read, search, revise, retire, history.

use crate::identifiers::{IdentifierService, Search, WrittenIdentifier};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cpi::ids::StableKey;
use node_api::identifiers::requests::Consistency;
use node_api::identifiers::requests::{IdentifierText, NewIdentifier, RetireRequest};
use node_api::identifiers::{IdentifierView, RegistrationAck, RevisionView, StatisticsRow};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_http::extract::{Json, Path, Query, Service};
use node_http::fresh::{Fresh, etag, expected_revision};
use node_http::idempotency::{Answer, key_of};
use node_http::state::AppState;
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};

/// An empty object.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Nothing {}

/// Query parameters for reading one identifier.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct GetQuery {
    /// Return the revision that was current at this time (RFC 3339).
    pub at: Option<String>,
    /// If nothing is committed under the key, return a pending change, with `state` `pending`. Cannot be combined with
    /// `at`.
    #[serde(default)]
    pub pending: bool,
    /// The required read consistency.
    #[param(inline)]
    #[serde(default)]
    pub consistency: Consistency,
}

/// Query parameters for a search.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct SearchQuery {
    /// Prefix of the text.
    pub prefix: Option<String>,
    /// Filter expression over identifier fields, measures and status.
    pub filter: Option<String>,
    /// `active` (default), `retired`, `all` (both), or `pending`: uncommitted changes of all members, as far as this
    /// node knows them.
    pub state: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    pub page_token: Option<String>,
    /// The required read consistency.
    #[param(inline)]
    #[serde(default)]
    pub consistency: Consistency,
}

/// Query parameters for statistics.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct StatisticsQuery {
    /// Comma-separated dimensions, for example `city,class`. If omitted, one overall total is returned.
    pub group_by: Option<String>,
    /// Count only identifiers that match this filter.
    pub filter: Option<String>,
}

/// Parses a stable key from a path parameter.
pub fn key(text: &str) -> Result<StableKey, ApiError> {
    text.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("key", error.to_string()))
}

/// Parses the RFC 3339 parameter `name` into Unix time in milliseconds.
pub fn instant(name: &str, text: Option<&str>) -> Result<Option<u64>, ApiError> {
    let Some(text) = text else { return Ok(None) };
    let wrong = || {
        ApiError::parameter(name, format!("{text:?} is not a timestamp: expected RFC 3339, as in 2026-01-31T08:00:00Z"))
    };
    let at: jiff::Timestamp = text.parse().map_err(|_| wrong())?;
    u64::try_from(at.as_millisecond()).map(Some).map_err(|_| wrong())
}

/// Waits until this replica is as fresh as `consistency` requires. Fails if no quorum can be reached in time.
pub(super) async fn reach(consistency: Consistency, service: &IdentifierService) -> Result<(), ApiError> {
    match consistency {
        Consistency::Stale | Consistency::Default => Ok(()),
        Consistency::Linearizable => Ok(service.registry().catch_up().await?),
    }
}

/// Runs a potentially long read on a blocking thread.
pub async fn scan<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let failed = |_| ApiError::new(node_api::problem::Code::Internal, "internal error while reading the registry");
    spawn_blocking(read).await.map_err(failed)?
}

/// Performs a write at most once per `Idempotency-Key`, and adds freshness headers to the response.
async fn write<F: Future<Output = Result<WrittenIdentifier, ApiError>>>(
    state: &AppState,
    headers: &HeaderMap,
    scope: &str,
    body: Value,
    committed: StatusCode,
    write: impl FnOnce(Arc<IdentifierService>) -> F,
) -> Result<Response, ApiError> {
    let service = Arc::clone(state.service::<Arc<IdentifierService>>()?);
    let perform = || async move {
        let written = write(service).await?;
        let status = if written.committed { committed } else { StatusCode::ACCEPTED };
        let body = serde_json::to_value(&written.view).expect("a view has only plain fields");
        let etag = written.view.pending.is_none().then(|| format!("\"{}\"", written.view.revision));
        Ok(Answer { status: status.as_u16(), etag, body })
    };
    let response = state.repeats().once(key_of(headers)?, scope, &body, perform).await?;
    respond(response, state)
}

fn respond(reply: Answer, state: &AppState) -> Result<Response, ApiError> {
    let status = StatusCode::from_u16(reply.status).expect("a status of ours");
    let location = reply.body["key"].as_str().map(|key| format!("/v1/identifiers/{key}"));
    let mut response = (status, Json(reply.body)).into_response();
    let headers = response.headers_mut();
    if let Some(value) = reply.etag.and_then(|tag| HeaderValue::from_str(&tag).ok()) {
        headers.insert(header::ETAG, value);
    }
    if let Some(value) = location.filter(|_| reply.status != 200).and_then(|path| HeaderValue::from_str(&path).ok()) {
        headers.insert(header::LOCATION, value);
    }
    Ok(Fresh(state.service::<Arc<IdentifierService>>()?.registry().freshness(), response).into_response())
}

/// Builds the response without a body for `Prefer: return=minimal` (RFC 7240).
fn acknowledge(receipt: RegistrationAck) -> Response {
    let status = if receipt.committed { StatusCode::CREATED } else { StatusCode::ACCEPTED };
    let applied = HeaderValue::from_static("return=minimal");
    let mut response = (status, [("preference-applied", applied)]).into_response();
    let headers = response.headers_mut();
    if receipt.committed {
        headers.insert(header::ETAG, etag(receipt.revision));
    }
    if let Ok(place) = HeaderValue::try_from(format!("/v1/identifiers/{}", receipt.key)) {
        headers.insert(header::LOCATION, place);
    }
    response
}

/// Whether any `Prefer` header includes `return=minimal` (RFC 7240).
fn prefers_minimal(headers: &HeaderMap) -> bool {
    let preferences =
        headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok()).flat_map(|all| all.split(','));
    preferences.into_iter().any(|preference| preference.trim().eq_ignore_ascii_case("return=minimal"))
}

/// Registers an identifier under this member.
#[utoipa::path(post, path = "/v1/identifiers", tag = "identifiers", request_body = NewIdentifier,
    params(("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key returns the first response"),
        ("Prefer" = Option<String>, Header, description = "`return=minimal` omits the response body; ignored with `Idempotency-Key` or `key`")),
    responses(
        (status = 201, description = "Committed", body = IdentifierView),
        (status = 202, description = "Stored on this node, waiting for a quorum", body = IdentifierView)))]
pub async fn register(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(body): Json<NewIdentifier>,
) -> Result<Response, ApiError> {
    state.check_free_space()?;
    let brief = prefers_minimal(&headers);
    if brief && body.key.is_none() && key_of(&headers)?.is_none() {
        let service = state.service::<Arc<IdentifierService>>()?;
        service.check_registration(&body.cpi)?;
        let receipt = service.register_briefly(&body.cpi).await?;
        return Ok(Fresh(service.registry().freshness(), acknowledge(receipt)).into_response());
    }
    let (digest, key) = (json!(body), body.key.as_deref().map(key).transpose()?);
    write(&state, &headers, "register", digest, StatusCode::CREATED, |service| async move {
        service.check_registration(&body.cpi)?;
        Ok(service.register(&body.cpi, key).await?)
    })
    .await
}

/// Searches identifiers by prefix and filter, ordered by text.
#[utoipa::path(get, path = "/v1/identifiers", tag = "identifiers", params(SearchQuery),
    responses((status = 200, description = "A page", body = Page<IdentifierView>)))]
pub async fn search(
    Service(service): Service<Arc<IdentifierService>>,
    Query(query): Query<SearchQuery>,
) -> Result<Fresh<Json<Page<IdentifierView>>>, ApiError> {
    reach(query.consistency, &service).await?;
    let list = format!("identifiers\n{:?}\n{:?}\n{:?}", query.prefix, query.filter, query.state);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    if let Some(state) = query.state.as_deref()
        && !matches!(state, "active" | "retired" | "pending" | "all")
    {
        return Err(ApiError::parameter("state", "expected active, retired, pending or all"));
    }
    let search = Search { prefix: query.prefix, filter: query.filter, state: query.state };
    let freshness = service.registry().freshness();
    let found = scan(move || Ok(service.search(&search, &page)?)).await?;
    Ok(Fresh(freshness, Json(found)))
}

/// Returns one identifier.
#[utoipa::path(get, path = "/v1/identifiers/{key}", tag = "identifiers", params(("key" = String, Path, description = "The stable key"), GetQuery),
    responses((status = 200, description = "The identifier", body = IdentifierView)))]
pub async fn get(
    Service(service): Service<Arc<IdentifierService>>,
    Path(path): Path<String>,
    Query(query): Query<GetQuery>,
) -> Result<Response, ApiError> {
    let (key, at) = (key(&path)?, instant("at", query.at.as_deref())?);
    reach(query.consistency, &service).await?;
    let view = match (query.pending, at) {
        (true, Some(_)) => return Err(ApiError::parameter("pending", "cannot be combined with `at`")),
        (true, None) => service.get_or_pending(key)?,
        (false, at) => service.get(key, at)?,
    };
    // A pending or refused change is not a revision, so it has no ETag.
    let is_revision = view.pending.is_none() && view.state != "refused";
    let tag = is_revision.then(|| etag(view.revision));
    let mut response = Fresh(service.registry().freshness(), Json(view)).into_response();
    if let Some(tag) = tag {
        response.headers_mut().insert(header::ETAG, tag);
    }
    Ok(response)
}

/// Writes a new revision with the same key and changed attributes. 409 if the node maintains it for a pool.
#[utoipa::path(put, path = "/v1/identifiers/{key}", tag = "identifiers", request_body = IdentifierText,
    params(("key" = String, Path, description = "The stable key"),
        ("If-Match" = String, Header, description = "ETag of the revision that is replaced"),
        ("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key returns the first response")),
    responses(
        (status = 200, description = "Committed", body = IdentifierView),
        (status = 202, description = "Stored on this node, waiting for a quorum", body = IdentifierView)))]
pub async fn revise(
    State(state): State<AppState>,
    Path(path): Path<String>,
    headers: HeaderMap,
    Json(body): Json<IdentifierText>,
) -> Result<Response, ApiError> {
    let (stable, revision) = (key(&path)?, expected_revision(&headers)?);
    state.check_free_space()?;
    let digest = json!([path, revision, body]);
    write(&state, &headers, "revise", digest, StatusCode::OK, |service| async move {
        service.check_change(stable, Some(&body.cpi))?;
        Ok(service.revise(stable, &body.cpi, revision).await?)
    })
    .await
}

/// Retires an identifier. It still resolves, marked as retired and with its successor if one was given.
#[utoipa::path(post, path = "/v1/identifiers/{key}/retire", tag = "identifiers", request_body = RetireRequest,
    params(("key" = String, Path, description = "The stable key"),
        ("If-Match" = String, Header, description = "ETag of the revision that is retired"),
        ("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key returns the first response")),
    responses(
        (status = 200, description = "Committed", body = IdentifierView),
        (status = 202, description = "Stored on this node, waiting for a quorum", body = IdentifierView)))]
pub async fn retire(
    State(state): State<AppState>,
    Path(path): Path<String>,
    headers: HeaderMap,
    Json(request): Json<RetireRequest>,
) -> Result<Response, ApiError> {
    let (stable, revision) = (key(&path)?, expected_revision(&headers)?);
    let wrong = |error: cpi::ids::ParseIdError| ApiError::field(FieldError::new("successor", error.to_string()));
    let successor: Option<StableKey> = request.successor.as_deref().map(str::parse).transpose().map_err(wrong)?;
    let digest = json!([path, revision, request]);
    write(&state, &headers, "retire", digest, StatusCode::OK, |service| async move {
        service.check_change(stable, None)?;
        Ok(service.retire(stable, revision, successor).await?)
    })
    .await
}

/// All revisions of an identifier, oldest first.
#[utoipa::path(get, path = "/v1/identifiers/{key}/history", tag = "identifiers",
    params(("key" = String, Path, description = "The stable key"), node_api::page::PageQuery),
    responses((status = 200, description = "A page", body = Page<RevisionView>)))]
pub async fn history(
    Service(service): Service<Arc<IdentifierService>>,
    Path(path): Path<String>,
    Query(query): Query<node_api::page::PageQuery>,
) -> Result<Fresh<Json<Page<RevisionView>>>, ApiError> {
    let key = key(&path)?;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("history\n{path}"))?;
    let freshness = service.registry().freshness();
    let all = scan(move || Ok(service.history(key)?)).await?;
    let found = page.cut(all, |revision| format!("{:020}", revision.revision));
    Ok(Fresh(freshness, Json(found)))
}

/// Counts and exact capacities by dimension.
#[utoipa::path(get, path = "/v1/identifiers:statistics", tag = "identifiers", params(StatisticsQuery),
    responses((status = 200, description = "One row for each group", body = Page<StatisticsRow>)))]
pub async fn statistics(
    Service(service): Service<Arc<IdentifierService>>,
    Query(query): Query<StatisticsQuery>,
) -> Result<Fresh<Json<Page<StatisticsRow>>>, ApiError> {
    let group_by: Vec<String> = query
        .group_by
        .as_deref()
        .unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    if group_by.len() > 4 {
        return Err(ApiError::parameter("group_by", "expected at most 4 dimensions"));
    }
    let freshness = service.registry().freshness();
    let items = scan(move || Ok(service.statistics(&group_by, query.filter.as_deref())?)).await?;
    let total = Some(items.len() as u64);
    Ok(Fresh(freshness, Json(Page { items, next_page_token: None, total })))
}
