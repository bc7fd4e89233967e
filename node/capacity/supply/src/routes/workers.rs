//! `/v1/workers`: the plain machines that have joined this region's pools.

use super::hosts::HostService;
use crate::hosts::{Scope, deadline_of};
use crate::plugins::Plugins;
use axum::http::StatusCode;
use node_api::hosts::DrainRequest;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_api::workers::{InviteWorker, WorkerInvitation, WorkerNetwork, WorkerView};
use node_dependencies::{Kind, Mode, Removal};
use node_http::extract::{Json, Path, Query, Service};
use node_registry::routes::identifiers::Nothing;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

type Supply = Result<Service<Arc<Plugins>>, ApiError>;

/// Lists this region's workers with their state.
#[utoipa::path(get, path = "/v1/workers", tag = "workers", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<WorkerView>)))]
pub async fn list(plugins: Supply, Query(query): Query<PageQuery>) -> Result<Json<Page<WorkerView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "workers")?;
    let plugins = plugins?.0;
    let views = plugins.workers().views().await?;

    // A task that is submitted after this response must find the workers that it shows.
    plugins.announce_workers().await?;
    Ok(Json(page.cut(views, |it| it.name.clone())))
}

/// Returns a worker.
#[utoipa::path(get, path = "/v1/workers/{worker}", tag = "workers",
    params(("worker" = String, Path, description = "The worker's name")),
    responses((status = 200, description = "The worker", body = WorkerView)))]
pub async fn show(plugins: Supply, Path(name): Path<String>) -> Result<Json<WorkerView>, ApiError> {
    let plugins = plugins?.0;
    let view = plugins.workers().view(&name).await?;
    plugins.announce_workers().await?;
    Ok(Json(view))
}

/// Replaces a worker's network domain and its address for other ranks. Existing runs continue.
#[utoipa::path(put, path = "/v1/workers/{worker}/network", tag = "workers", request_body = WorkerNetwork,
    params(("worker" = String, Path, description = "The worker's name")),
    responses((status = 200, description = "The worker", body = WorkerView)))]
pub async fn set_network(
    plugins: Supply,
    Path(name): Path<String>,
    Json(network): Json<WorkerNetwork>,
) -> Result<Json<WorkerView>, ApiError> {
    let plugins = plugins?.0;
    plugins.workers().set_network(&name, network).await?;
    plugins.announce_workers().await?;
    plugins.workers().view(&name).await.map(Json)
}

/// Issues a short-lived token with which one machine can join a pool.
#[utoipa::path(post, path = "/v1/workers:invite", tag = "workers", request_body = InviteWorker,
    responses((status = 201, description = "The token, shown once", body = WorkerInvitation)))]
pub async fn invite(
    plugins: Supply,
    Json(request): Json<InviteWorker>,
) -> Result<(StatusCode, Json<WorkerInvitation>), ApiError> {
    Ok((StatusCode::CREATED, Json(plugins?.0.invite_worker(request)?)))
}

/// Stops a worker from accepting new work. Its runs continue, or are moved at a deadline.
#[utoipa::path(post, path = "/v1/workers/{worker}/drain", tag = "workers", request_body = DrainRequest,
    params(("worker" = String, Path, description = "The worker's name")),
    responses((status = 200, description = "The worker", body = WorkerView)))]
pub async fn drain(
    plugins: Supply,
    Path(name): Path<String>,
    hosts: HostService,
    Json(request): Json<DrainRequest>,
) -> Result<Json<WorkerView>, ApiError> {
    let deadline = deadline_of(&request)?;
    let drained = set_drained(&plugins?.0, &name, true).await?;
    if let Some(deadline) = deadline {
        hosts?.0.set_deadline(Scope::Worker(name), deadline).await?;
    }
    Ok(drained)
}

/// Lets a drained worker accept new work again.
#[utoipa::path(post, path = "/v1/workers/{worker}/uncordon", tag = "workers", request_body = Nothing,
    params(("worker" = String, Path, description = "The worker's name")),
    responses((status = 200, description = "The worker", body = WorkerView)))]
pub async fn uncordon(
    plugins: Supply,
    Path(name): Path<String>,
    hosts: HostService,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<WorkerView>, ApiError> {
    if let Ok(hosts) = hosts {
        hosts.0.clear_deadline(Scope::Worker(name.clone())).await?;
    }
    set_drained(&plugins?.0, &name, false).await
}

/// Lets a refused copy of an offline worker's folder replace it. The next copy that connects becomes the worker.
#[utoipa::path(post, path = "/v1/workers/{worker}/readmit", tag = "workers", request_body = Nothing,
    params(("worker" = String, Path, description = "The worker's name")),
    responses((status = 200, description = "The worker", body = WorkerView)))]
pub async fn readmit(
    plugins: Supply,
    Path(name): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<WorkerView>, ApiError> {
    let plugins = plugins?.0;
    plugins.workers().readmit(&name).await?;
    Ok(Json(plugins.workers().view(&name).await?))
}

async fn set_drained(plugins: &Plugins, name: &str, is_drained: bool) -> Result<Json<WorkerView>, ApiError> {
    plugins.workers().set_drained(name, is_drained).await?;
    plugins.announce_workers().await?;
    Ok(Json(plugins.workers().view(name).await?))
}

/// Options for removing a worker.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct RemoveWorkerQuery {
    /// Give up the worker's runs, so that their tasks are placed again, and its lasting volumes.
    pub force: Option<bool>,
    /// End the dependants that can neither move nor wait. Repeat the request while it fails with `busy`.
    #[serde(default)]
    cascade: bool,
}

/// Removes a worker and revokes its certificate. Refused while it has runs, lasting volumes or a booking without a spare.
#[utoipa::path(delete, path = "/v1/workers/{worker}", tag = "workers",
    params(("worker" = String, Path, description = "The worker's name"), RemoveWorkerQuery),
    responses((status = 204, description = "Removed")))]
pub async fn remove(
    removal: Removal,
    plugins: Supply,
    Path(name): Path<String>,
    Query(query): Query<RemoveWorkerQuery>,
) -> Result<StatusCode, ApiError> {
    let plugins = plugins?.0;
    let plan = removal.plan(Kind::Worker.named(&name), Mode::new(query.cascade, query.force == Some(true))).await?;
    if plan.is_cascade() {
        plugins.workers().set_drained(&name, true).await?;
        plugins.announce_workers().await?;
    }
    plan.carry_out().await?;

    crate::adapters::to_its_end(async move {
        plugins.workers().expel(&name, query.force.unwrap_or(false)).await?;
        plugins.announce_workers().await?;
        Ok(StatusCode::NO_CONTENT)
    })
    .await
}
