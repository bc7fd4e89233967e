//! `/v1/hosts`: the health of the workers and of the node's own machine.

use crate::hosts::Hosts;
use node_api::hosts::{ExcludeHost, HostView, ReturnHost};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Query, Service};
use node_registry::routes::identifiers::Nothing;
use std::sync::Arc;

pub(super) type HostService = Result<Service<Arc<Hosts>>, ApiError>;

/// Lists the workers and the node's machine, with their parts that are out of service.
#[utoipa::path(get, path = "/v1/hosts", tag = "hosts", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<HostView>)))]
pub async fn list(hosts: HostService, Query(query): Query<PageQuery>) -> Result<Json<Page<HostView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "hosts")?;
    Ok(Json(page.cut(hosts?.0.views(), |host| host.name.clone())))
}

/// Returns a host.
#[utoipa::path(get, path = "/v1/hosts/{host}", tag = "hosts",
    params(("host" = String, Path, description = "A worker's name, or `@node`")),
    responses((status = 200, description = "The host", body = HostView)))]
pub async fn show(hosts: HostService, Path(name): Path<String>) -> Result<Json<HostView>, ApiError> {
    Ok(Json(hosts?.0.view(&name)?))
}

/// Checks a host's disk and chips now.
#[utoipa::path(post, path = "/v1/hosts/{host}/check", tag = "hosts", request_body = Nothing,
    params(("host" = String, Path, description = "A worker's name, or `@node`")),
    responses((status = 200, description = "The host", body = HostView)))]
pub async fn check(
    hosts: HostService,
    Path(name): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<HostView>, ApiError> {
    Ok(Json(hosts?.0.check(&name).await?))
}

/// Takes a machine or one of its chips out of service.
#[utoipa::path(post, path = "/v1/hosts/{host}/exclude", tag = "hosts", request_body = ExcludeHost,
    params(("host" = String, Path, description = "A worker's name, or `@node`")),
    responses((status = 200, description = "The host", body = HostView)))]
pub async fn exclude(
    hosts: HostService,
    Path(name): Path<String>,
    Json(request): Json<ExcludeHost>,
) -> Result<Json<HostView>, ApiError> {
    Ok(Json(hosts?.0.exclude(&name, request).await?))
}

/// Returns a machine and its disk, or one chip, to service. Refused while it fails its check.
#[utoipa::path(post, path = "/v1/hosts/{host}/return", tag = "hosts", request_body = ReturnHost,
    params(("host" = String, Path, description = "A worker's name, or `@node`")),
    responses((status = 200, description = "The host", body = HostView)))]
pub async fn put_back(
    hosts: HostService,
    Path(name): Path<String>,
    Json(request): Json<ReturnHost>,
) -> Result<Json<HostView>, ApiError> {
    Ok(Json(hosts?.0.put_back(&name, request.chip.as_deref()).await?))
}
