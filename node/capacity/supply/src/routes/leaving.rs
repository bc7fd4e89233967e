//! `/v1/region/leave`: this region ends what it shares with the others, and then expels itself.

use axum::extract::State;
use node_api::members::MemberView;
use node_api::problem::{ApiError, Code, FieldError};
use node_dependencies::{Kind, Mode, Removal, RemovalQuery};
use node_http::extract::{Json, Query, Service};
use node_http::state::AppState;
use node_membership::proposals::ProposalDriver;
use node_membership::service::MemberService;
use node_tasks::negotiation::NegotiationHandle;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time in which partners learn what a cascade has ended, and sign the last receipts.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// After a longer cascade, the request has too little time left for the settling and the vote, which may take as long.
const CASCADE_TIME_MAX: Duration = Duration::from_secs(3);

/// The confirmation of a request to leave.
#[derive(serde::Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaveRequest {
    /// This region's name, so that a request to the wrong node has no effect.
    region: String,
}

/// Leaves the federation permanently. Refused while this region shares tasks, bookings, volumes or datasets with others.
#[utoipa::path(post, path = "/v1/region/leave", tag = "members", params(RemovalQuery), request_body = LeaveRequest,
    responses((status = 200, description = "This member", body = MemberView)))]
pub async fn leave(
    State(state): State<AppState>,
    negotiation: Result<Service<NegotiationHandle>, ApiError>,
    proposals: Result<Service<ProposalDriver>, ApiError>,
    removal: Removal,
    Query(query): Query<RemovalQuery>,
    Json(request): Json<LeaveRequest>,
) -> Result<Json<MemberView>, ApiError> {
    let region = state.region();
    if request.region != region.as_str() {
        return Err(ApiError::field(FieldError::new("region", format!("this node belongs to {region}"))));
    }

    let Service(negotiation) = negotiation?;
    let me = negotiation.inspect(|machine| machine.me()).await?;
    if proposals?.0.needs(me) {
        let hint = format!("Run `causeway member suspend {region}`, and wait until another member is a voter.");
        return Err(ApiError::new(Code::Conflict, "the registry would lose its quorum with this region").hint(hint));
    }

    let plan = removal.plan(Kind::Member.named(region), query.mode()).await?;
    let began = Instant::now();
    if plan.is_cascade() {
        // A volume that returns to this region is restored by a task, which a drained region would not run.
        plan.relocate().await?;
        negotiation.drain(true).await?;
    }
    plan.carry_out().await?;
    if began.elapsed() > CASCADE_TIME_MAX {
        let detail = format!("member {region} waits for its partners to sign the last receipts");
        return Err(ApiError::new(Code::Busy, detail).hint("Repeat the request to continue the removal."));
    }

    if query.mode() == Mode::Cascade {
        tokio::time::sleep(SETTLING_TIME).await;
    }

    Ok(Json(state.service::<Arc<MemberService>>()?.expel(&me.to_string(), Some("it left the federation")).await?))
}
