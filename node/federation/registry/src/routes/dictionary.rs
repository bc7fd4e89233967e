//! `/v1/dictionary`: the active release, its changes, and the list of releases.

use crate::dictionary::{
    DictionaryEditor, DictionaryService, ReleaseHistory, ReleaseOutcome, load_release, off_thread,
};
use crate::interface::Registry;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use cpi::dictionary::Dictionary;
use node_api::dictionary_changes::{
    DictionaryChangeOutcome, DictionaryChangeRequest, ProposedRelease, PublishedRelease, ReleaseDetail,
};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_api::proposals::ChangeView;
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::{Answer, key_of};
use node_http::state::AppState;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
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
pub async fn get(
    Service(dictionary): Service<DictionaryService>,
    Query(query): Query<DictionaryQuery>,
) -> Result<Json<Value>, ApiError> {
    node_api::dictionary::select(&dictionary.current(), query.table, query.code).map(Json)
}

/// All releases, newest first, with their publishers and changes.
#[utoipa::path(get, path = "/v1/dictionary/releases", tag = "dictionary", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<ReleaseDetail>)))]
pub async fn releases(
    Service(dictionary): Service<DictionaryService>,
    Service(registry): Service<Arc<dyn Registry>>,
    Service(history): Service<ReleaseHistory>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ReleaseDetail>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "releases")?;
    let all = dictionary.releases(&registry.reader());
    // Invert the number so that the newest release sorts first.
    let Page { items, next_page_token, total } = page.cut(all, |release| format!("{:010}", u32::MAX - release.release));

    let items = off_thread(move || Ok(items.into_iter().map(|view| history.describe(view)).collect())).await?;
    Ok(Json(Page { items, next_page_token, total }))
}

/// Lists the values that a release changed, compared with the release before it.
#[utoipa::path(get, path = "/v1/dictionary/releases/{release}/changes", tag = "dictionary",
    params(("release" = u32, Path, description = "The release's number"), PageQuery),
    responses((status = 200, description = "A page", body = Page<ChangeView>)))]
pub async fn release_changes(
    Service(history): Service<ReleaseHistory>,
    Path(release): Path<u32>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ChangeView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("changes of release {release}"))?;
    let all = off_thread(move || Ok(history.changes(release))).await?;
    let all = all.ok_or_else(|| ApiError::not_found(format!("dictionary release {release} here")))?;

    // A release never changes, so a position is a stable key.
    let numbered: Vec<(usize, ChangeView)> = all.into_iter().enumerate().collect();
    let Page { items, next_page_token, total } = page.cut(numbered, |(position, _)| format!("{position:010}"));
    Ok(Json(Page { items: items.into_iter().map(|(_, view)| view).collect(), next_page_token, total }))
}

/// Adds entries to the dictionary, or changes some.
///
/// An addition takes effect at once. A change of an existing entry, or an addition that uses the name or device id of
/// one, becomes a proposal. Repeating a request changes nothing more.
#[utoipa::path(post, path = "/v1/dictionary/changes", tag = "dictionary", request_body = DictionaryChangeRequest,
    responses((status = 200, description = "What was applied, and what was proposed", body = DictionaryChangeOutcome)))]
pub async fn change(
    editor: Result<Service<DictionaryEditor>, ApiError>,
    Json(request): Json<DictionaryChangeRequest>,
) -> Result<Json<DictionaryChangeOutcome>, ApiError> {
    editor?.0.change(request).await.map(Json)
}

/// Returns a release document exactly as published, in the format that `cpi::dictionary` loads.
#[utoipa::path(get, path = "/v1/dictionary/releases/{release}", tag = "dictionary",
    params(("release" = u32, Path, description = "The release's number")),
    responses((status = 200, description = "The document", body = Object, content_type = "application/json")))]
pub async fn document(
    Service(registry): Service<Arc<dyn Registry>>,
    Path(release): Path<u32>,
) -> Result<Response, ApiError> {
    let published = registry.reader().release(release);
    let first = || (release == Dictionary::first().release()).then(|| Dictionary::FIRST_RELEASE.as_bytes().to_vec());
    let document = published.or_else(first);
    let document = document.ok_or_else(|| ApiError::not_found(format!("dictionary release {release} here")))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], document).into_response())
}

/// Publishes a release document.
///
/// If it has changes that need the votes of other members, its plain additions take effect at once, and the rest
/// becomes a proposal.
#[utoipa::path(post, path = "/v1/dictionary/releases", tag = "dictionary", request_body = Object,
    params(("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key returns the first response")),
    responses((status = 201, description = "Committed", body = PublishedRelease),
        (status = 202, description = "A part waits for votes", body = ProposedRelease)))]
pub async fn publish(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(document): Json<Value>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let bytes = document.to_string();
    let release = load_release(bytes.as_bytes()).map_err(ApiError::field)?;
    let editor = state.service::<DictionaryEditor>()?;

    let publish = || async move {
        let (status, body) = match editor.publish(release, bytes.as_bytes()).await? {
            ReleaseOutcome::Published(published) => (StatusCode::CREATED, json!(published)),
            ReleaseOutcome::Proposed(proposed) => (StatusCode::ACCEPTED, json!(proposed)),
        };
        Ok(Answer { status: status.as_u16(), etag: None, body })
    };

    let response = state.repeats().once(key_of(&headers)?, "publish", &document, publish).await?;
    Ok((StatusCode::from_u16(response.status).expect("a status of ours"), Json(response.body)))
}
