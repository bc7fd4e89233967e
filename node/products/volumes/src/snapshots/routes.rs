//! The snapshots and moves of the volumes of the project that `X-Project` names.

use super::Snapshots;
use axum::extract::State;
use axum::http::StatusCode;
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::quotes::{QuoteView, QuotedAction};
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use node_api::volume_snapshots::{SnapshotEstimate, VolumeMove, VolumeSnapshotSettings, VolumeSnapshotsView};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_tasks::routes::QuoteQuery;
use node_tasks::spending::Spend;
use utoipa_axum::router::OpenApiRouter;

/// The routes of snapshots.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        get_snapshots => AnyProject(View),
        take_snapshot => AnyProject(Submit),
        configure_snapshots => AnyProject(Submit),
        estimate_snapshots => AnyProject(Submit),
        quote_snapshot_settings => AnyProject(Submit),
        relocate => AnyProject(Submit),
    ]
}

/// Returns a volume's snapshots, their schedule, and the snapshot or move in progress.
#[utoipa::path(get, path = "/v1/volumes/{volume}/snapshots", tag = "volumes",
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 200, description = "The snapshots", body = VolumeSnapshotsView)))]
async fn get_snapshots(
    State(state): State<AppState>,
    Service(snapshots): Service<Snapshots>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<Json<VolumeSnapshotsView>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    Ok(Json(snapshots.view(&(project.to_owned(), name))?))
}

/// Begins a snapshot, which stays until it is deleted as a version of a dataset.
#[utoipa::path(post, path = "/v1/volumes/{volume}/snapshots", tag = "volumes",
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 202, description = "It has begun", body = VolumeSnapshotsView)))]
async fn take_snapshot(
    State(state): State<AppState>,
    Service(snapshots): Service<Snapshots>,
    creator: Creator,
    Path(name): Path<String>,
) -> Result<(StatusCode, Json<VolumeSnapshotsView>), ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);

    snapshots.take(&key, owner.user).await?;
    Ok((StatusCode::ACCEPTED, Json(snapshots.view(&key)?)))
}

/// Changes the schedule of a volume's snapshots, and where they may be stored. The response has the schedule's price.
#[utoipa::path(patch, path = "/v1/volumes/{volume}/snapshot-settings", tag = "volumes",
    request_body = VolumeSnapshotSettings,
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`"), QuoteQuery),
    responses((status = 200, description = "The snapshots", body = VolumeSnapshotsView)))]
async fn configure_snapshots(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<QuoteQuery>,
    Json(change): Json<VolumeSnapshotSettings>,
) -> Result<Json<VolumeSnapshotsView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);
    let Service(snapshots) = snapshots?;
    if let Some(terms) = query.terms(action_of(&owner, &key.1, &change))? {
        terms.check_ceiling(&ceiling_of(&snapshots, &owner, &key.1, change.clone()).await?)?;
    }

    let is_priced = change.automatic || change.is_priced();
    snapshots.configure(&key, owner.user, change).await?;

    let mut view = snapshots.view(&key)?;
    if view.next_at.is_some() || (is_priced && view.protection.quoted) {
        view.price = Some(snapshots.price(&key, VolumeSnapshotSettings::default()).await?);
    }
    Ok(Json(view))
}

/// Returns what a volume's snapshots would cost after a change of their settings. Nothing is changed.
#[utoipa::path(post, path = "/v1/volumes/{volume}/snapshots:estimate", tag = "volumes",
    request_body = VolumeSnapshotSettings,
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 200, description = "The price", body = SnapshotEstimate)))]
async fn estimate_snapshots(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(change): Json<VolumeSnapshotSettings>,
) -> Result<Json<SnapshotEstimate>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);
    let Service(snapshots) = snapshots?;

    let price = snapshots.price(&key, change).await?;
    Ok(Json(SnapshotEstimate { day_costs: price.day_costs(), price }))
}

fn action_of(owner: &Owner<'_>, name: &str, change: &VolumeSnapshotSettings) -> QuotedAction {
    QuotedAction::new(owner, "configure-snapshots", &(name, change))
}

async fn ceiling_of(
    snapshots: &Snapshots,
    owner: &Owner<'_>,
    name: &str,
    change: VolumeSnapshotSettings,
) -> Result<EstimateView, ApiError> {
    let price = snapshots.price(&(owner.project.to_owned(), name.to_owned()), change).await?;

    // The settings commit nothing. Each snapshot is checked against the project's limits when it is taken.
    let mut estimate = snapshots.volumes.parts.negotiation.estimate(&Spend::of(owner, SpendKind::Volume, name)).await;
    estimate.costs = CostEstimate::sum(price.day_costs().into_iter().chain(price.first_egress));
    estimate.priced = price.priced;
    Ok(estimate)
}

/// Quotes a volume's snapshots after a change of their settings: the egress of the first, and the most for each day.
#[utoipa::path(post, path = "/v1/volumes/{volume}/snapshot-settings:quote", tag = "quotes",
    request_body = VolumeSnapshotSettings,
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
async fn quote_snapshot_settings(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(change): Json<VolumeSnapshotSettings>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let action = action_of(&owner, &name, &change);
    let estimate = ceiling_of(&snapshots?.0, &owner, &name, change).await?;
    Ok(Json(QuoteView::new(action, estimate, None, Vec::new())))
}

/// Begins to move a volume that no task or service uses, or to return it to a snapshot. It keeps its name.
#[utoipa::path(post, path = "/v1/volumes/{volume}/move", tag = "volumes", request_body = VolumeMove,
    params(("volume" = String, Path, description = "The volume's name, such as `pip-cache`")),
    responses((status = 202, description = "It has begun", body = VolumeSnapshotsView)))]
async fn relocate(
    State(state): State<AppState>,
    snapshots: Result<Service<Snapshots>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(request): Json<VolumeMove>,
) -> Result<(StatusCode, Json<VolumeSnapshotsView>), ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let key = (owner.project.to_owned(), name);
    let Service(snapshots) = snapshots?;

    snapshots.relocate(&key, owner.user, request).await?;
    Ok((StatusCode::ACCEPTED, Json(snapshots.view(&key)?)))
}
