//! `/v1/chips`, the privacy of a pool's chips, and the chips of a task's runs.

use crate::Chips;
use cpi::identifier::Cpi;
use cpi::ids::TaskId;
use node_api::chips::{ChipHistoryView, ChipPrivacy, ChipQuery, ChipView, ChipsQuery, RunChipsView};
use node_api::page::Page;
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_registry::chips::as_chip;
use node_tasks::service::TaskService;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

type ChipService = Result<Service<Arc<Chips>>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => Region(Catalog),
        history => Region(Catalog),
        privacy => Region(Inspect),
        set_privacy => Region(Pools),
        of_task => Task(View),
    ]
}

/// Lists a region's chips with their identifiers, by server. Other regions' private pools are left out.
#[utoipa::path(get, path = "/v1/chips", tag = "chips", params(ChipsQuery),
    responses((status = 200, description = "A page", body = Page<ChipView>)))]
async fn list(chips: ChipService, Query(query): Query<ChipsQuery>) -> Result<Json<Page<ChipView>>, ApiError> {
    Ok(Json(chips?.0.list(query).await?))
}

/// Returns a chip of any region with its faults.
#[utoipa::path(get, path = "/v1/chips:history", tag = "chips", params(ChipQuery),
    responses((status = 200, description = "The chip and its faults", body = ChipHistoryView)))]
async fn history(chips: ChipService, Query(query): Query<ChipQuery>) -> Result<Json<ChipHistoryView>, ApiError> {
    Cpi::parse(&query.cpi)?;
    let chip = as_chip(&query.cpi).ok_or_else(|| ApiError::parameter("cpi", "its path does not name one chip"))?;

    Ok(Json(chips?.0.history(&chip).await?))
}

/// Returns whether this region keeps a pool's chips private.
#[utoipa::path(get, path = "/v1/pools/{pool}/chip-privacy", tag = "chips",
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The setting", body = ChipPrivacy)))]
async fn privacy(chips: ChipService, Path(pool): Path<String>) -> Result<Json<ChipPrivacy>, ApiError> {
    Ok(Json(chips?.0.privacy(&pool)?))
}

/// Hides a pool's chips from other regions, or publishes them again.
#[utoipa::path(put, path = "/v1/pools/{pool}/chip-privacy", tag = "chips", request_body = ChipPrivacy,
    params(("pool" = String, Path, description = "The pool's name")),
    responses((status = 200, description = "The setting", body = ChipPrivacy)))]
async fn set_privacy(
    chips: ChipService,
    Path(pool): Path<String>,
    Json(privacy): Json<ChipPrivacy>,
) -> Result<Json<ChipPrivacy>, ApiError> {
    chips?.0.set_privacy(&pool, &privacy).await?;
    Ok(Json(privacy))
}

/// Lists the chips that each run of a task had on workers or in a `local` pool, as its provider reports them.
#[utoipa::path(get, path = "/v1/tasks/{id}/chips", tag = "chips",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The runs, oldest first", body = Page<RunChipsView>)))]
async fn of_task(
    Service(tasks): Service<Arc<TaskService>>,
    chips: ChipService,
    Path(id): Path<String>,
) -> Result<Json<Page<RunChipsView>>, ApiError> {
    let id = id.parse::<TaskId>().map_err(|error| ApiError::parameter("id", error.to_string()))?;
    let task = tasks.get(id)?;

    let items = chips?.0.of_task(id, &task).await?;
    Ok(Json(Page { total: Some(items.len() as u64), items, next_page_token: None }))
}
