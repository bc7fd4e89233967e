//! `/v1/workspaces:estimate`.

use crate::Workspaces;
use crate::routes::{check, home_of, placing_fields};
use crate::task::{self, document_of};
use axum::extract::State;
use node_api::access::Permission;
use node_api::problem::ApiError;
use node_api::spending::{EstimateView, SpendKind};
use node_api::workspaces::NewWorkspace;
use node_http::caller::Creator;
use node_http::extract::{Json, Service};
use node_http::state::AppState;
use node_tasks::routes::DocumentBody;

/// Returns what a new workspace costs: one start up to its time limit, and its home each day. Its inputs need not be
/// uploaded.
#[utoipa::path(post, path = "/v1/workspaces:estimate", tag = "estimates", request_body = NewWorkspace,
    responses((status = 200, description = "The estimate", body = EstimateView)))]
pub(crate) async fn workspace(
    State(state): State<AppState>,
    workspaces: Result<Service<Workspaces>, ApiError>,
    creator: Creator,
    Json(new): Json<NewWorkspace>,
) -> Result<Json<EstimateView>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    check(&new)?;
    let document = document_of(&new);
    task::validated(&state, &new.name, &document, false)?;

    let (mut fields, is_choosy) = placing_fields(&new, &document);
    if !is_choosy && new.region.is_none() {
        fields["placement"]["regions"] = serde_json::json!([state.region().as_str()]);
    }
    let task = DocumentBody::json(&fields).parse(&state)?;
    let Service(workspaces) = workspaces?;
    let spending = workspaces.tasks.spending();

    let mut spend = workspaces.tasks.price(&owner, SpendKind::Workspace, &task, 1).await?;
    let mut estimate = spending.estimate(&spend).await;

    // Otherwise only the offers at its creation decide where the home is.
    let has_place = new.region.is_some() || !is_choosy;
    if has_place && let Ok(home) = workspaces.volumes.price(&owner, &home_of(&new)).await {
        let of_home = spending.estimate(&home).await;
        home.costs.into_iter().for_each(|cost| spend.add_cost(cost));

        estimate.costs = spend.costs;
        estimate.needs_approval |= of_home.needs_approval;
        estimate.refusal = estimate.refusal.or(of_home.refusal);
    }
    Ok(Json(estimate))
}
