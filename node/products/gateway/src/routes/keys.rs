//! The keys, usage and traffic of a service in the project that `X-Project` names.

use crate::gateway::Gateway;
use crate::{service_id, storage_failed};
use adapter_contract::sync::lock;
use axum::extract::State;
use axum::http::StatusCode;
use node_api::access::Permission;
use node_api::gateway::{CreatedServiceKey, NewServiceKey, ServiceKeyView, ServiceUsage, Traffic};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_api::time::{now, rfc3339};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

const NAME_BYTES_MAX: usize = 64;
const EXPIRY_S_MAX: u64 = 3650 * 86_400;
const DAYS: u32 = 31;
const DAYS_MAX: u32 = 366;

/// The routes that manage the gateway.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list_keys => AnyProject(View),
        create_key => AnyProject(Submit),
        revoke_key => AnyProject(Submit),
        usage => AnyProject(Cost),
        traffic => AnyProject(View),
    ]
}

fn find(gateway: &Gateway, project: &str, name: &str) -> Result<Arc<crate::service::Service>, ApiError> {
    let found = gateway.service(&service_id(project, name));
    found.ok_or_else(|| ApiError::not_found(format!("service {name:?} in project {project}")))
}

/// Lists a service's keys by name, without their secrets.
#[utoipa::path(get, path = "/v1/services/{service}/keys", tag = "services",
    params(("service" = String, Path, description = "The service's name, such as `qwen`"), PageQuery),
    responses((status = 200, description = "A page", body = Page<ServiceKeyView>)))]
async fn list_keys(
    State(state): State<AppState>,
    Service(gateway): Service<Gateway>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<ServiceKeyView>>, ApiError> {
    let service = find(&gateway, creator.owner(&state, Permission::View)?.project, &name)?;
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("service keys\n{}", service.id))?;
    Ok(Json(page.cut(gateway.0.keys.list(&service.id)?, |key| key.name.clone())))
}

fn check(new: &NewServiceKey) -> Result<(), ApiError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let begins_well = new.name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if !begins_well || new.name.len() > NAME_BYTES_MAX || !new.name.bytes().all(is_plain) {
        let message = "expected 1 to 64 letters, digits and -_., beginning with a letter or digit";
        return Err(ApiError::field(FieldError::new("name", message)));
    }
    if new.expires_in_s.is_some_and(|seconds| !(1..=EXPIRY_S_MAX).contains(&seconds)) {
        return Err(ApiError::field(FieldError::new(
            "expires_in_s",
            format!("expected 1 to {EXPIRY_S_MAX} (ten years)"),
        )));
    }

    let limits = [
        ("limits.requests_per_minute", new.limits.requests_per_minute),
        ("limits.tokens_per_minute", new.limits.tokens_per_minute),
        ("limits.tokens_per_day", new.limits.tokens_per_day),
    ];
    match limits.into_iter().find(|(_, limit)| *limit == Some(0)) {
        Some((field, _)) => Err(ApiError::field(FieldError::new(field, "expected at least 1; omit it for no limit"))),
        None => Ok(()),
    }
}

/// Creates a key that can call this service and nothing else. Only this response has its secret.
#[utoipa::path(post, path = "/v1/services/{service}/keys", tag = "services", request_body = NewServiceKey,
    params(("service" = String, Path, description = "The service's name, such as `qwen`")),
    responses((status = 201, description = "Created", body = CreatedServiceKey)))]
async fn create_key(
    State(state): State<AppState>,
    gateway: Result<Service<Gateway>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(new): Json<NewServiceKey>,
) -> Result<(StatusCode, Json<CreatedServiceKey>), ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    check(&new)?;
    let Service(gateway) = gateway?;
    let mut view = ServiceKeyView::default();
    (view.name, view.limits, view.created_by) = (new.name, new.limits, owner.user.to_owned());
    view.created_at = rfc3339(now());
    view.expires_at = new.expires_in_s.map(|seconds| {
        let mut at = now();
        at.0 += seconds * 1000;
        rfc3339(at)
    });
    let (id, exists) = (service_id(owner.project, &name), || find(&gateway, owner.project, &name).map(drop));
    let secret = gateway.0.keys.create(&id, &view, exists).await?;
    Ok((StatusCode::CREATED, Json(CreatedServiceKey::new(view, secret))))
}

/// Revokes a key, and ends its open streams. Its usage is kept.
#[utoipa::path(delete, path = "/v1/services/{service}/keys/{service_key}", tag = "services",
    params(
        ("service" = String, Path, description = "The service's name, such as `qwen`"),
        ("service_key" = String, Path, description = "The key's name, such as `web-app`"),
    ),
    responses((status = 204, description = "Done")))]
async fn revoke_key(
    State(state): State<AppState>,
    Service(gateway): Service<Gateway>,
    creator: Creator,
    Path((name, key)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    let service = find(&gateway, creator.owner(&state, Permission::Submit)?.project, &name)?;
    gateway.0.keys.revoke(&service.id, &key).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct UsageQuery {
    /// The number of UTC days up to today, 1 to 366. Default 31.
    #[param(minimum = 1, maximum = 366, default = 31)]
    days: Option<u32>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// The previous page's `next_page_token`.
    page_token: Option<String>,
}

/// Reports the requests and tokens of a service by UTC day and by key or user, also after it was taken down.
#[utoipa::path(get, path = "/v1/services/{service}/usage", tag = "services",
    params(("service" = String, Path, description = "The service's name, such as `qwen`"), UsageQuery),
    responses((status = 200, description = "A page", body = Page<ServiceUsage>)))]
async fn usage(
    State(state): State<AppState>,
    Service(gateway): Service<Gateway>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<UsageQuery>,
) -> Result<Json<Page<ServiceUsage>>, ApiError> {
    let project = creator.owner(&state, Permission::Cost)?.project;
    let (id, days) = (service_id(project, &name), query.days.unwrap_or(DAYS));
    if !(1..=DAYS_MAX).contains(&days) {
        return Err(ApiError::parameter("days", format!("expected 1 to {DAYS_MAX}")));
    }
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("service usage\n{id}\n{days}"))?;
    let rows = if name.contains('\0') { Ok(Vec::new()) } else { gateway.0.accounts.report(&id, days) };
    let rows = rows.map_err(storage_failed)?;
    if rows.is_empty() {
        find(&gateway, project, &name)?;
    }
    Ok(Json(page.cut(rows, |row| format!("{} {}", row.day, row.caller))))
}

/// Returns a service's requests, tokens and latency by minute, for the last day or since the node started.
#[utoipa::path(get, path = "/v1/services/{service}/traffic", tag = "services",
    params(("service" = String, Path, description = "The service's name, such as `qwen`")),
    responses((status = 200, description = "The history", body = Traffic)))]
async fn traffic(
    State(state): State<AppState>,
    Service(gateway): Service<Gateway>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<Traffic>, ApiError> {
    let service = find(&gateway, creator.owner(&state, Permission::View)?.project, &name)?;
    let traffic = lock(&service.history).view();
    Ok(Json(traffic))
}
