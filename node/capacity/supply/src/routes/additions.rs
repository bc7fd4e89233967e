//! `/v1/adapters/{adapter}/addition`: tests a platform and registers its adapter.

use crate::additions::Additions;
use axum::http::StatusCode;
use node_api::additions::{AddAdapter, AdditionView};
use node_api::problem::{ApiError, Code};
use node_http::extract::{Json, Path, Service};
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;

type Supply = Result<Service<Arc<Additions>>, ApiError>;

/// Starts to add a platform: discovers its pools, runs one job, and then registers the adapter or replaces its
/// registration. `causeway adapter add` first approves the request in the node's vault; any other request is refused.
#[utoipa::path(post, path = "/v1/adapters/{adapter}/addition", tag = "adapters", request_body = AddAdapter,
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 202, description = "It has started; poll with GET for the result", body = AdditionView)))]
pub async fn begin_addition(
    additions: Supply,
    Path(name): Path<String>,
    Json(request): Json<AddAdapter>,
) -> Result<(StatusCode, Json<AdditionView>), ApiError> {
    let additions = additions?.0;
    // The vault syncs to disk.
    let begun = spawn_blocking(move || additions.begin(&name, request)).await;
    let view = begun.map_err(|_| ApiError::new(Code::Unavailable, "the node is shutting down"))??;
    Ok((StatusCode::ACCEPTED, Json(view)))
}

/// Returns the progress or result of the node's latest addition, if it is that of this adapter.
#[utoipa::path(get, path = "/v1/adapters/{adapter}/addition", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 200, description = "The addition", body = AdditionView)))]
pub async fn addition(additions: Supply, Path(name): Path<String>) -> Result<Json<AdditionView>, ApiError> {
    Ok(Json(additions?.0.view(&name)?))
}

/// Cancels an addition and removes its test job. Has no effect once the adapter is being registered.
#[utoipa::path(delete, path = "/v1/adapters/{adapter}/addition", tag = "adapters",
    params(("adapter" = String, Path, description = "The adapter's name")),
    responses((status = 204, description = "It is being cancelled; poll with GET for the result")))]
pub async fn cancel_addition(additions: Supply, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    additions?.0.cancel(&name)?;
    Ok(StatusCode::NO_CONTENT)
}
