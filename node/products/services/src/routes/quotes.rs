//! The quotes for changes of an existing service. Replicas come and go, so a quote has a ceiling and no offer.

use super::{RestartService, check_range};
use crate::Services;
use crate::service::absent;
use axum::extract::State;
use node_api::access::{Owner, Permission};
use node_api::problem::ApiError;
use node_api::quotes::{QuoteView, QuotedAction, RecurringCharge, RecurringKind};
use node_api::services::{RollbackService, ScaleService};
use node_http::caller::Creator;
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;
use node_tasks::routes::QuoteQuery;
use serde::Serialize;

/// A request, as it was sent.
#[derive(Clone, Copy, Serialize)]
pub(super) enum Change<'a> {
    Scale(&'a ScaleService),
    Rollback(&'a RollbackService),
    /// With the version that the request names.
    Restart(Option<u32>),
}

impl Change<'_> {
    fn action(self, owner: &Owner<'_>, name: &str) -> QuotedAction {
        QuotedAction::new(owner, "change-service", &(name, self))
    }

    async fn quote(self, services: &Services, owner: &Owner<'_>, name: &str) -> Result<QuoteView, ApiError> {
        let key = (owner.project.to_owned(), name.to_owned());
        let (version, replicas) = match self {
            Self::Scale(range) => (None, Some(range.max_replicas)),
            Self::Rollback(to) => (to.version.or(services.previous_version(&key).await), None),
            // It also starts a service that has reached its `max_duration`.
            Self::Restart(_) => {
                let all = services.all.lock().await;
                (None, Some(all.get(&key).ok_or_else(|| absent(&key))?.controller.state().max_replicas))
            }
        };

        let estimate = services.estimate_change(owner, &key, version, replicas).await?;
        let recurring = RecurringCharge::of(RecurringKind::Replicas, &estimate.costs).into_iter().collect();
        Ok(QuoteView::new(self.action(owner, name), estimate, None, recurring))
    }

    /// Refuses the change if it costs more than the quote that `query` names.
    pub async fn check(
        self,
        query: &QuoteQuery,
        services: &Services,
        owner: &Owner<'_>,
        name: &str,
    ) -> Result<(), ApiError> {
        let Some(terms) = query.terms(self.action(owner, name))? else { return Ok(()) };
        Ok(terms.check(&self.quote(services, owner, name).await?)?)
    }
}

/// Quotes a service with another range of replicas: the most that it then costs each day.
#[utoipa::path(post, path = "/v1/services/{service}/scale:quote", tag = "quotes", request_body = ScaleService,
    params(("service" = String, Path, description = "The service's name")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(super) async fn quote_service_scale(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(request): Json<ScaleService>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    check_range(&request)?;
    Change::Scale(&request).quote(&services?.0, &owner, &name).await.map(Json)
}

/// Quotes a service at an earlier version: the most that it then costs each day.
#[utoipa::path(post, path = "/v1/services/{service}/rollback:quote", tag = "quotes", request_body = RollbackService,
    params(("service" = String, Path, description = "The service's name")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(super) async fn quote_service_rollback(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(request): Json<RollbackService>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    Change::Rollback(&request).quote(&services?.0, &owner, &name).await.map(Json)
}

/// Quotes a service after a restart: the most that it then costs each day.
#[utoipa::path(post, path = "/v1/services/{service}/restart:quote", tag = "quotes", request_body = RestartService,
    params(("service" = String, Path, description = "The service's name")),
    responses((status = 200, description = "The quote", body = QuoteView)))]
pub(super) async fn quote_service_restart(
    State(state): State<AppState>,
    services: Result<Service<Services>, ApiError>,
    creator: Creator,
    Path(name): Path<String>,
    Json(request): Json<RestartService>,
) -> Result<Json<QuoteView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    Change::Restart(request.version).quote(&services?.0, &owner, &name).await.map(Json)
}
