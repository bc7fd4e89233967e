//! `/v1/identifier-disputes` and `/v1/identifier-dispute-events`.

use crate::disputes::Disputes;
use node_api::disputes::{IdentifierDispute, IdentifierDisputeEvent};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::extract::{Json, Query, Service};

/// Lists the open disputes of identifiers that this region raised or was sent.
#[utoipa::path(get, path = "/v1/identifier-disputes", tag = "identifiers", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<IdentifierDispute>)))]
pub(super) async fn disputes(
    Service(service): Service<Disputes>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<IdentifierDispute>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "identifier disputes")?;
    let order = |one: &IdentifierDispute| format!("{}\n{}\n{}", one.key, one.raised_by, one.kind as u8);
    let mut all = service.all();
    all.sort_by_cached_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Lists when this region raised and cleared disputes of identifiers, newest first.
#[utoipa::path(get, path = "/v1/identifier-dispute-events", tag = "identifiers", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<IdentifierDisputeEvent>)))]
pub(super) async fn dispute_events(
    Service(service): Service<Disputes>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<IdentifierDisputeEvent>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "identifier dispute events")?;
    Ok(Json(page.cut(service.event_views(), |event| format!("{:020}", u64::MAX - event.sequence))))
}
