//! `/v1/checkpoints`, the node's part of an online backup, `/v1/backups` and `/v1/restore`.

use crate::report::RestoreReport;
use crate::schedule::Schedule;
use crate::{CatchUp, CheckpointView, Checkpoints};
use axum::http::StatusCode;
use node_api::backups::BackupStatus;
use node_api::problem::{ApiError, Code};
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use node_registry::routes::identifiers::Nothing;
use utoipa_axum::router::OpenApiRouter;

/// The backup routes.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![create => Region(Backup), backup_status => Region(Inspect), restore_report => Region(Backup)]
}

/// Reports the newest backup and what it lacks, the schedule, and which members have this region's objects in escrow.
#[utoipa::path(get, path = "/v1/backups", tag = "backups",
    responses((status = 200, description = "The status", body = BackupStatus)))]
async fn backup_status(Service(schedule): Service<Schedule>) -> Result<Json<BackupStatus>, ApiError> {
    let status = node_telemetry::spawn::spawn_blocking(move || schedule.status_with_coverage()).await;
    status.map(Json).map_err(|error| ApiError::new(Code::Internal, error.to_string()))
}

/// Makes a consistent copy of the node's databases in its data folder, for `causeway backup`.
#[utoipa::path(post, path = "/v1/checkpoints", tag = "backups", request_body = Nothing,
    responses((status = 201, description = "Created", body = CheckpointView)))]
async fn create(
    checkpoints: Result<Service<Checkpoints>, ApiError>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<(StatusCode, Json<CheckpointView>), ApiError> {
    let created = checkpoints?.0.create().await.map_err(|error| {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
        ApiError::new(Code::Internal, format!("{error}{cause}"))
    })?;
    Ok((StatusCode::CREATED, Json(created)))
}

/// Reports what the node has recovered from the other members since it was last restored from a backup.
#[utoipa::path(get, path = "/v1/restore", tag = "backups",
    responses((status = 200, description = "The report", body = RestoreReport)))]
async fn restore_report(Service(catch_up): Service<CatchUp>) -> Result<Json<RestoreReport>, ApiError> {
    catch_up.report().map(Json).ok_or_else(|| ApiError::new(Code::NotFound, "this node was not restored from a backup"))
}
