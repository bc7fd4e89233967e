//! `/v1/dictionary`: the active release and the list of releases.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use cpi::dictionary::Dictionary;
use node_api::identifiers::ReleaseView;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_http::extract::{Json, Path, Query};
use node_http::idempotency::answer_once;
use node_http::state::AppState;
use serde::Deserialize;
use serde_json::Value;
use utoipa::IntoParams;

/// Selects a part of the dictionary.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct DictionaryQuery {
    /// A table of the release, for example `chips`. If omitted, the names and sizes of all tables are returned.
    pub table: Option<String>,
    /// With `table`: return only the entry with this code.
    pub code: Option<String>,
}

/// Returns the dictionary release that is active on this node.
#[utoipa::path(get, path = "/v1/dictionary", tag = "dictionary", params(DictionaryQuery),
    responses((status = 200, description = "The tables' sizes, one table, or one entry", body = Object)))]
pub async fn get(State(state): State<AppState>, Query(query): Query<DictionaryQuery>) -> Result<Json<Value>, ApiError> {
    node_api::dictionary::select(&state.services().current_dictionary(), query.table, query.code).map(Json)
}

/// All releases, newest first.
#[utoipa::path(get, path = "/v1/dictionary/releases", tag = "dictionary", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<ReleaseView>)))]
pub async fn releases(
    State(state): State<AppState>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ReleaseView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "releases")?;
    let port = state.services().dictionary.as_ref();
    let all = port.map_or_else(Vec::new, |port| port.releases());
    // Invert the number so that the newest release sorts first.
    Ok(Json(page.cut(all, |release| format!("{:010}", u32::MAX - release.release))))
}

/// Returns a release document exactly as published, in the format that `cpi::dictionary` loads.
#[utoipa::path(get, path = "/v1/dictionary/releases/{release}", tag = "dictionary",
    params(("release" = u32, Path, description = "The release's number")),
    responses((status = 200, description = "The document", body = Object, content_type = "application/json")))]
pub async fn document(State(state): State<AppState>, Path(release): Path<u32>) -> Result<Response, ApiError> {
    let published = state.services().dictionary.as_ref().and_then(|port| port.document(release));
    let first = || (release == Dictionary::first().release()).then(|| Dictionary::FIRST_RELEASE.as_bytes().to_vec());
    let document = published.or_else(first);
    let document = document.ok_or_else(|| ApiError::not_found(format!("dictionary release {release} here")))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], document).into_response())
}

/// Publishes a release document.
#[utoipa::path(post, path = "/v1/dictionary/releases", tag = "dictionary", request_body = Object,
    params(("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key returns the first response")),
    responses((status = 201, description = "Committed", body = ReleaseView)))]
pub async fn publish(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(document): Json<Value>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let bytes = document.to_string();
    Dictionary::load(bytes.as_bytes())
        .map_err(|error| ApiError::field(node_api::problem::FieldError::new("release", error.to_string())))?;
    let port = state.services().dictionary.as_ref();
    let port =
        port.ok_or_else(|| ApiError::new(Code::NotJoined, "releases cannot be published until the node has joined"))?;
    let publish = || port.publish(bytes.as_bytes());
    answer_once(state.repeats(), &headers, "publish", &document, StatusCode::CREATED, publish).await
}
