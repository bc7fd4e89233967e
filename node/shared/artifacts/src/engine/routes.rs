//! `/v1/storage/claim` and `/v1/storage/empty`: the two decisions about an engine that only an operator may take.

use super::Engine;
use axum::http::StatusCode;
use node_api::problem::{ApiError, Code};
use node_api::storage::EmptyingPlan;
use node_http::extract::{Json, Query, Service};
use node_telemetry::spawn::spawn_blocking;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

type OptionalEngine = Result<Service<Arc<Engine>>, ApiError>;

/// Makes this node the owner of the region's storage engine, as after a restore. That takes up to 30 seconds, and does
/// not happen if the present owner is alive.
#[utoipa::path(post, path = "/v1/storage/claim", tag = "artifacts",
    responses((status = 204, description = "Requested; the store's `engine.other_owner` is absent once it has happened")))]
pub async fn claim(engine: OptionalEngine) -> StatusCode {
    if let Ok(engine) = engine {
        engine.0.claim();
    }
    StatusCode::NO_CONTENT
}

/// Options for emptying earlier stores.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct EmptyQuery {
    /// Only count the chunks.
    #[serde(default)]
    dry_run: bool,
}

/// Deletes the region's chunks, in the background, from where they were before `[storage]` changed. Refused until they
/// have been copied.
#[utoipa::path(post, path = "/v1/storage/empty", tag = "artifacts", params(EmptyQuery),
    responses((status = 200, description = "What is deleted", body = EmptyingPlan)))]
pub async fn empty(engine: OptionalEngine, Query(query): Query<EmptyQuery>) -> Result<Json<EmptyingPlan>, ApiError> {
    let Ok(Service(engine)) = engine else { return Ok(Json(EmptyingPlan { stores: Vec::new() })) };

    let work = move || {
        let stores = engine.plan_emptying()?;
        if !query.dry_run && !stores.is_empty() {
            engine.empty_earlier()?;
        }
        Ok(Json(EmptyingPlan { stores }))
    };
    spawn_blocking(work).await.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?
}
