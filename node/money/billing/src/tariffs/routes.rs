//! `/v1/tariffs`: the prices of this region's pools.

use super::TariffService;
use axum::http::StatusCode;
use node_api::billing::tariffs::{TariffFile, TariffView};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::extract::{Json, Path, Query, Service};
use node_http::precondition::Precondition;
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![list => Region(Cost), get => Region(Cost), set => Region(Pools), delete => Region(Pools)]
}

/// Lists this region's tariffs by name.
#[utoipa::path(get, path = "/v1/tariffs", tag = "tariffs", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<TariffView>)))]
async fn list(
    Service(tariffs): Service<TariffService>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<TariffView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "tariffs")?;
    Ok(Json(page.cut(tariffs.list().await?, |view| view.name.clone())))
}

/// Returns a tariff with its file.
#[utoipa::path(get, path = "/v1/tariffs/{tariff}", tag = "tariffs",
    params(("tariff" = String, Path, description = "The tariff's name")),
    responses((status = 200, description = "The tariff", body = TariffView)))]
async fn get(Service(tariffs): Service<TariffService>, Path(name): Path<String>) -> Result<Json<TariffView>, ApiError> {
    tariffs.get(&name).await.map(Json)
}

/// Adds or replaces a tariff, and discards its pool's price signal. Existing runs and offers keep their price.
#[utoipa::path(put, path = "/v1/tariffs/{tariff}", tag = "tariffs", request_body = TariffFile,
    params(("tariff" = String, Path, description = "The tariff's name, as in its file"), Precondition),
    responses((status = 200, description = "The tariff", body = TariffView)))]
async fn set(
    tariffs: Result<Service<TariffService>, ApiError>,
    Path(name): Path<String>,
    precondition: Precondition,
    Json(file): Json<TariffFile>,
) -> Result<Json<TariffView>, ApiError> {
    let Service(tariffs) = tariffs?;
    tariffs.set(&name, file.text, precondition).await?;
    tariffs.get(&name).await.map(Json)
}

/// Deletes a tariff, and discards its pool's price signal. Existing runs and offers keep their price.
#[utoipa::path(delete, path = "/v1/tariffs/{tariff}", tag = "tariffs",
    params(("tariff" = String, Path, description = "The tariff's name")),
    responses((status = 204, description = "Done")))]
async fn delete(Service(tariffs): Service<TariffService>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    tariffs.delete(name).await.map(|()| StatusCode::NO_CONTENT)
}
