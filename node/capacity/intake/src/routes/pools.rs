//! `/v1/pool-definitions`.

use super::Late;
use crate::Intake;
use crate::pools::{Defined, ImportQuery, ImportReport};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use node_api::collection::SubmissionView;
use node_api::page::{Page, PageRequest};
use node_api::pool_definitions::{
    DefinePoolWithAttributes, ImportResult, PoolAttributesChange, PoolAttributesView, PoolDefinitionView,
    PoolLifeCycle, PoolTransition,
};
use node_api::prices::{PoolSettings, PoolSoftwareChange};
use node_api::problem::ApiError;
use node_dependencies::{Removal, RemovalQuery};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};

type Answer = Result<Json<PoolDefinitionView>, ApiError>;

/// Filters and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DefinitionQuery {
    /// Only the pools of this partner.
    partner: Option<String>,
    /// Include retired pools.
    #[serde(default)]
    retired: bool,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Lists this region's pools as they are defined, each with its source. A partner's staff see only its pools.
#[utoipa::path(get, path = "/v1/pool-definitions", tag = "pools", params(DefinitionQuery),
    responses((status = 200, description = "A page", body = Page<PoolDefinitionView>)))]
pub(super) async fn definitions(
    Service(intake): Service<Intake>,
    caller: Caller,
    Query(query): Query<DefinitionQuery>,
) -> Result<Json<Page<PoolDefinitionView>>, ApiError> {
    let DefinitionQuery { partner, retired, limit, page_token } = query;
    let page = PageRequest::new(limit, page_token.as_deref(), &format!("pool definitions {partner:?} {retired}"))?;
    let mut all = intake.pools(&caller);
    all.retain(|pool| retired || pool.state != PoolLifeCycle::Retired);
    all.retain(|pool| partner.is_none() || pool.definition.partner == partner);
    // The configuration file may have taken the name of a stored pool.
    let order = |pool: &PoolDefinitionView| format!("{}\n{}", pool.name, pool.revision.min(1));
    all.sort_by_cached_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Returns the definition of one of this region's pools, and the sources of its values.
#[utoipa::path(get, path = "/v1/pool-definitions/{pool}", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn definition(Service(intake): Service<Intake>, caller: Caller, Path(pool): Path<String>) -> Answer {
    intake.pool(&caller, &pool).map(|pool| Json(intake.with_values(pool)))
}

/// Adds a pool or replaces its definition. Needs `pools` too, except for a partner's staff; `local` needs `adapters`.
#[utoipa::path(put, path = "/v1/pool-definitions/{pool}", tag = "pools", request_body = DefinePoolWithAttributes,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView),
        (status = 202, description = "The submission, if the caller's definitions need a review", body = SubmissionView)))]
pub(super) async fn define(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(request): Json<DefinePoolWithAttributes>,
) -> Result<Response, ApiError> {
    Ok(match intake?.0.define(&caller, &pool, request).await? {
        Defined::Applied(pool) => Json(pool).into_response(),
        Defined::Held(submission) => (StatusCode::ACCEPTED, Json(submission)).into_response(),
    })
}

/// Replaces the settings of a pool that the configuration file does not define. Existing runs continue.
#[utoipa::path(put, path = "/v1/pool-definitions/{pool}/settings", tag = "pools", request_body = PoolSettings,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn set_settings(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(settings): Json<PoolSettings>,
) -> Answer {
    intake?.0.set_settings(&caller, &pool, settings).await.map(Json)
}

/// Changes the default image of a pool that the configuration file does not define, and how it takes part in builds of
/// environments. Existing runs continue.
#[utoipa::path(post, path = "/v1/pool-definitions/{pool}/software", tag = "pools", request_body = PoolSoftwareChange,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn change_software(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(change): Json<PoolSoftwareChange>,
) -> Answer {
    intake?.0.change_software(&caller, &pool, change).await.map(Json)
}

/// Returns a pool's service types, bandwidth, address and network.
#[utoipa::path(get, path = "/v1/pool-definitions/{pool}/attributes", tag = "pools",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The attributes", body = PoolAttributesView)))]
pub(super) async fn attributes(
    Service(intake): Service<Intake>,
    caller: Caller,
    Path(pool): Path<String>,
) -> Result<Json<PoolAttributesView>, ApiError> {
    intake.attributes(&caller, &pool).map(Json)
}

/// Changes a pool's service types, bandwidth, address or network. Its identifiers follow, and existing runs continue.
#[utoipa::path(post, path = "/v1/pool-definitions/{pool}/attributes", tag = "pools", request_body = PoolAttributesChange,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn change_attributes(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(change): Json<PoolAttributesChange>,
) -> Answer {
    intake?.0.change_attributes(&caller, &pool, change).await.map(Json)
}

/// Lets a pool or one of its server classes accept new work again.
#[utoipa::path(post, path = "/v1/pool-definitions/{pool}/activate", tag = "pools", request_body = PoolTransition,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn activate(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(what): Json<PoolTransition>,
) -> Answer {
    intake?.0.transition(&caller, &pool, PoolLifeCycle::Active, what).await.map(Json)
}

/// Stops new work in a pool or one of its server classes. Runs continue, and identifiers stay registered.
#[utoipa::path(post, path = "/v1/pool-definitions/{pool}/deactivate", tag = "pools", request_body = PoolTransition,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn deactivate(
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(what): Json<PoolTransition>,
) -> Answer {
    intake?.0.transition(&caller, &pool, PoolLifeCycle::Inactive, what).await.map(Json)
}

/// Removes a pool or one of its server classes, and retires its identifiers. Refused while something needs it.
#[utoipa::path(post, path = "/v1/pool-definitions/{pool}/retire", tag = "pools", request_body = PoolTransition,
    params(("pool" = String, Path, description = "The pool's name"), RemovalQuery),
    responses((status = 200, description = "The pool", body = PoolDefinitionView)))]
pub(super) async fn retire(
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    intake: Late,
    caller: Caller,
    Path(pool): Path<String>,
    Json(what): Json<PoolTransition>,
) -> Answer {
    intake?.0.retire(&caller, &pool, what, removal, query.mode()).await.map(Json)
}

/// Imports pools from a CSV or xlsx file: all rows or none. `field_errors` names the row and column of each problem.
#[utoipa::path(post, path = "/v1/pool-definitions:import", tag = "pools", params(ImportQuery),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, description = "The changes", body = ImportReport),
        (status = 202, description = "The changes, which wait for a review", body = ImportReport)))]
pub(super) async fn import(
    intake: Late,
    caller: Caller,
    Query(query): Query<ImportQuery>,
    file: Bytes,
) -> Result<(StatusCode, Json<ImportReport>), ApiError> {
    node_http::audited::note("digest", cpi::ids::ContentDigest::of(&file).to_string());
    let report = intake?.0.import(&caller, query, file).await?;
    Ok((status(&report.result), Json(report)))
}

fn status(result: &ImportResult) -> StatusCode {
    if result.submission.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK }
}

pub(super) fn accepted_if_held(result: ImportResult) -> (StatusCode, Json<ImportResult>) {
    (status(&result), Json(result))
}
