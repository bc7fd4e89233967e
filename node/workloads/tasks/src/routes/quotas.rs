//! `/v1/quotas`: the limits and fair-share weights of projects and partner regions.

use crate::quotas::{Quotas, absent};
use crate::records::quotas::Subject;
use axum::http::StatusCode;
use node_api::access::Permission;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_api::quotas::{QuotaChange, QuotaView};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

/// A project's members see its quota. Partners' quotas are for those who inspect the region.
fn may_see(caller: &Caller, subject: &Subject) -> bool {
    let rights = caller.rights();
    rights.region.has(Permission::Quotas)
        || match subject {
            Subject::Project(name) => !rights.in_project(name).in_project().is_empty(),
            Subject::Partner(_) => rights.region.has(Permission::Inspect),
        }
}

async fn view(quotas: &Quotas, subject: Subject) -> Result<Json<QuotaView>, ApiError> {
    Ok(Json(quotas.views(vec![subject]).await?.remove(0)))
}

/// Lists the quotas that are set and that the caller may see, with their use.
#[utoipa::path(get, path = "/v1/quotas", tag = "quotas",
    params(PageQuery),
    responses((status = 200, description = "A page", body = Page<QuotaView>)))]
pub(super) async fn list(
    Service(quotas): Service<Quotas>,
    caller: Caller,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<QuotaView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "quotas")?;
    let mut subjects = quotas.subjects().await;
    subjects.retain(|subject| may_see(&caller, subject));
    let key = |view: &QuotaView| format!("{}/{}", view.kind, view.name);
    let mut views = quotas.views(subjects).await?;
    views.sort_by_cached_key(key);
    Ok(Json(page.cut(views, key)))
}

/// Returns a project's limits and use, even if it has no limits.
#[utoipa::path(get, path = "/v1/quotas/projects/{project}", tag = "quotas",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 200, description = "The quota", body = QuotaView)))]
pub(super) async fn get_project(
    Service(quotas): Service<Quotas>,
    caller: Caller,
    Path(project): Path<String>,
) -> Result<Json<QuotaView>, ApiError> {
    let subject = quotas.project(&project).await?;
    if !may_see(&caller, &subject) {
        return Err(absent("project", &project));
    }
    view(&quotas, subject).await
}

/// Changes a project's limits or weight. Waiting tasks are checked again at once; runs are never stopped.
#[utoipa::path(patch, path = "/v1/quotas/projects/{project}", tag = "quotas", request_body = QuotaChange,
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 200, description = "The new quota", body = QuotaView)))]
pub(super) async fn change_project(
    quotas: Result<Service<Quotas>, ApiError>,
    Path(project): Path<String>,
    Json(change): Json<QuotaChange>,
) -> Result<Json<QuotaView>, ApiError> {
    let Service(quotas) = quotas?;
    let subject = quotas.project(&project).await?;
    quotas.change(subject.clone(), change).await?;
    view(&quotas, subject).await
}

/// Removes a project's limits and resets its weight.
#[utoipa::path(delete, path = "/v1/quotas/projects/{project}", tag = "quotas",
    params(("project" = String, Path, description = "The project's name")),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove_project(
    Service(quotas): Service<Quotas>,
    Path(project): Path<String>,
) -> Result<StatusCode, ApiError> {
    quotas.remove(quotas.project(&project).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns a region's limits and use at this provider, even if it has no limits.
#[utoipa::path(get, path = "/v1/quotas/partners/{member}", tag = "quotas",
    params(("member" = String, Path, description = "The region's name or member id")),
    responses((status = 200, description = "The quota", body = QuotaView)))]
pub(super) async fn get_partner(
    Service(quotas): Service<Quotas>,
    Path(member): Path<String>,
) -> Result<Json<QuotaView>, ApiError> {
    view(&quotas, quotas.partner(&member).await?).await
}

/// Changes a region's limits or weight at this provider. Runs are never stopped.
#[utoipa::path(patch, path = "/v1/quotas/partners/{member}", tag = "quotas", request_body = QuotaChange,
    params(("member" = String, Path, description = "The region's name or member id")),
    responses((status = 200, description = "The new quota", body = QuotaView)))]
pub(super) async fn change_partner(
    quotas: Result<Service<Quotas>, ApiError>,
    Path(member): Path<String>,
    Json(change): Json<QuotaChange>,
) -> Result<Json<QuotaView>, ApiError> {
    let Service(quotas) = quotas?;
    let subject = quotas.partner(&member).await?;
    quotas.change(subject.clone(), change).await?;
    view(&quotas, subject).await
}

/// Removes a region's limits at this provider and resets its weight.
#[utoipa::path(delete, path = "/v1/quotas/partners/{member}", tag = "quotas",
    params(("member" = String, Path, description = "The region's name or member id")),
    responses((status = 204, description = "Done")))]
pub(super) async fn remove_partner(
    Service(quotas): Service<Quotas>,
    Path(member): Path<String>,
) -> Result<StatusCode, ApiError> {
    quotas.remove(quotas.partner(&member).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}
