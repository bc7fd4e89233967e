//! What a service costs each day at its most replicas, and the approval of a change that raises that.

use crate::Services;
use crate::service::{Key, absent, failed};
use axum::extract::State;
use cpi::task::TaskDocument;
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::services::parse_service;
use node_api::spending::{EstimateView, SpendKind};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_tasks::routes::DocumentBody;
use node_tasks::service::TaskError;
use node_tasks::spending::Reservation;
use serde::Deserialize;
use utoipa::IntoParams;

impl Services {
    /// The task of a version, by default the current one, and the most replicas that the service may have now.
    async fn stored_task(&self, key: &Key, version: Option<u32>) -> Result<Option<(TaskDocument, u32)>, ApiError> {
        let all = self.all.lock().await;
        let Some(entry) = all.get(key) else { return Ok(None) };
        let state = entry.controller.state();
        let Some(template) = entry.templates.get(&version.unwrap_or(state.current)) else { return Ok(None) };

        let replicas = if state.is_expired { 0 } else { state.max_replicas };
        Ok(Some((serde_json::from_str(&template.document).map_err(failed)?, replicas)))
    }

    /// Refuses `replicas` of `task` if they cost more than the service does now, and lack an approval that they need.
    pub(crate) async fn reserve(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        task: &TaskDocument,
        replicas: u32,
    ) -> Result<Reservation, ApiError> {
        if !self.tasks.spending().requires_approvals(owner.project) {
            return Ok(Reservation::default());
        }

        let spend = self.tasks.price(owner, SpendKind::Service, task, replicas.into()).await?;
        if let Some((old_task, old_replicas)) = self.stored_task(key, None).await? {
            let old = self.tasks.price(owner, SpendKind::Service, &old_task, old_replicas.into()).await?;
            if spend.is_within(&old.costs) || (old_task == *task && replicas <= old_replicas) {
                return Ok(Reservation::default());
            }
        }

        Ok(self.tasks.spending().reserve(&spend).await.map_err(TaskError::Refused)?)
    }

    /// Like [`Self::reserve`], for a stored version. What is `None` stays as it is.
    pub(crate) async fn reserve_change(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        version: Option<u32>,
        replicas: Option<u32>,
    ) -> Result<Reservation, ApiError> {
        match self.stored_task(key, version).await? {
            Some((task, present)) => self.reserve(owner, key, &task, replicas.unwrap_or(present)).await,
            // The change itself says what is missing.
            None => Ok(Reservation::default()),
        }
    }

    pub(crate) async fn previous_version(&self, key: &Key) -> Option<u32> {
        self.all.lock().await.get(key)?.controller.previous()
    }

    async fn estimate(&self, owner: &Owner<'_>, task: &TaskDocument, replicas: u32) -> Result<EstimateView, ApiError> {
        let spend = self.tasks.price(owner, SpendKind::Service, task, replicas.into()).await?;
        Ok(self.tasks.spending().estimate(&spend).await)
    }
}

/// Returns what a service document costs each day at its most replicas, and whether it needs approval. The inputs need
/// not be uploaded.
#[utoipa::path(post, path = "/v1/services:estimate", tag = "estimates", request_body = Object,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
pub(crate) async fn service(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    body: DocumentBody,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    let (task, spec) = body.parse_with(&state, parse_service)?;
    let Service(services) = services?;

    Ok(Json(services.estimate(&owner, &task, spec.max_replicas).await?))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EstimateQuery {
    /// The number of replicas. Default: the most that the service may have now.
    replicas: Option<u32>,
}

/// Returns what an existing service costs each day with a number of replicas.
#[utoipa::path(get, path = "/v1/services/{service}/estimate", tag = "services",
    params(("service" = String, Path, description = "The service's name"), EstimateQuery),
    responses((status = 200, description = "The estimate", body = EstimateView)))]
pub(crate) async fn estimate(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Query(query): Query<EstimateQuery>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::View)?;
    let key = (owner.project.to_owned(), name);
    let Service(services) = services?;

    let (task, present) = services.stored_task(&key, None).await?.ok_or_else(|| absent(&key))?;
    Ok(Json(services.estimate(&owner, &task, query.replicas.unwrap_or(present)).await?))
}
