//! `/v1/proposals` and `/v1/governance`.

use super::Governance;
use super::list::Listed;
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::proposals::{GovernanceView, ProposalView, RulesChange, RulesOutcome, VoteRequest};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

/// Lists the open proposals of every kind, the oldest first.
#[utoipa::path(get, path = "/v1/proposals", tag = "members", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<ProposalView>)))]
async fn proposals(
    Query(query): Query<PageQuery>,
    Service(governance): Service<Arc<Governance>>,
) -> Result<Json<Page<ProposalView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "proposals")?;
    let order = |proposal: &ProposalView| format!("{}\n{}", proposal.opened_at, proposal.id);

    let mut all: Vec<ProposalView> = governance.list().into_iter().map(Listed::into_view).collect();
    all.sort_by_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Returns an open proposal.
#[utoipa::path(get, path = "/v1/proposals/{id}", tag = "members",
    params(("id" = String, Path, description = "The proposal's id, or its first 8 or more digits")),
    responses((status = 200, description = "The proposal", body = ProposalView)))]
async fn proposal(
    Path(id): Path<String>,
    Service(governance): Service<Arc<Governance>>,
) -> Result<Json<ProposalView>, ApiError> {
    Ok(Json(governance.find(&id)?.into_view()))
}

/// Votes for or against a proposal, replacing this region's earlier vote. A vote against needs the
/// registry's quorum.
#[utoipa::path(post, path = "/v1/proposals/{id}/vote", tag = "members", request_body = VoteRequest,
    params(("id" = String, Path, description = "The proposal's id, or its first 8 or more digits")),
    responses((status = 200, description = "The proposal after the vote", body = ProposalView)))]
async fn vote(
    governance: Result<Service<Arc<Governance>>, ApiError>,
    Path(id): Path<String>,
    Json(request): Json<VoteRequest>,
) -> Result<Json<ProposalView>, ApiError> {
    Ok(Json(governance?.0.vote(&id, request.vote).await?))
}

/// Returns the rules of admission and dormancy, whose votes count, and whether a vote can pass.
#[utoipa::path(get, path = "/v1/governance", tag = "members",
    responses((status = 200, description = "The electorate and its rules", body = GovernanceView)))]
async fn governance(Service(governance): Service<Arc<Governance>>) -> Result<Json<GovernanceView>, ApiError> {
    let missing = || ApiError::new(Code::Unavailable, "this node has no copy of the registry yet");
    governance.overview().map(Json).ok_or_else(missing)
}

/// Votes to change the rules of admission, dormancy and Raft's voters. Omitted fields keep their values. Needs ring
/// version 8.
#[utoipa::path(patch, path = "/v1/governance/rules", tag = "members", request_body = RulesChange,
    responses((status = 200, description = "The rules, and the proposal if it needs more votes", body = RulesOutcome)))]
async fn change_rules(
    governance: Result<Service<Arc<Governance>>, ApiError>,
    Json(request): Json<RulesChange>,
) -> Result<Json<RulesOutcome>, ApiError> {
    Ok(Json(governance?.0.change_rules(request).await?))
}

/// The routes of this module.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        proposals => Region(Catalog),
        proposal => Region(Catalog),
        vote => Region(Members),
        governance => Region(Catalog),
        change_rules => Region(Members),
    ]
}
