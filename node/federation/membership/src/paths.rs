//! `/v1/paths`: how this node reaches the other members, how they reach it, and a test of both. The mesh does the
//! measuring.

use crate::service::MemberService;
use futures::future::join_all;
use node_api::page::Page;
use node_api::paths::{NodePathsView, PeerTestView, ReachabilityView};
use node_api::problem::{ApiError, Code};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_mesh::{MeshError, MeshHandle, PeerView};
use node_registry::routes::identifiers::Nothing;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PathsQuery {
    /// Also list the paths that the connected members report. A member is left out if it does not respond within 5 s.
    #[serde(default)]
    members: bool,
}

/// Returns this node's paths to the other members, and whether they can dial it, as last measured. The first item is
/// this node's.
#[utoipa::path(get, path = "/v1/paths", tag = "members", params(PathsQuery),
    responses((status = 200, description = "One item for each node", body = Page<NodePathsView>)))]
async fn paths(
    Query(query): Query<PathsQuery>,
    Service(members): Service<Arc<MemberService>>,
) -> Json<Page<NodePathsView>> {
    let mesh = members.mesh();
    let mut items = vec![mesh.paths()];

    if query.members {
        let connected = mesh.peers().into_iter().filter(|peer| peer.connected);
        let views = join_all(connected.map(|peer| paths_of(mesh, peer))).await;
        items.extend(views.into_iter().flatten());
    }

    let total = Some(items.len() as u64);
    Json(Page { items, next_page_token: None, total })
}

async fn paths_of(mesh: &MeshHandle, peer: PeerView) -> Option<NodePathsView> {
    match mesh.paths_of(peer.member).await {
        // The name comes from the roster, so that no member can report for another.
        Ok(view) => Some(NodePathsView { region: peer.region.to_string(), ..view }),
        Err(error) => {
            tracing::debug!(member = %peer.member, %error, "failed to fetch a member's paths");
            None
        }
    }
}

/// Asks up to three members to dial this node over UDP and TCP. Takes up to about 8 s.
#[utoipa::path(post, path = "/v1/paths/check", tag = "members", request_body = Nothing,
    responses((status = 200, description = "What the members found", body = ReachabilityView)))]
async fn check_reachability(
    members: Result<Service<Arc<MemberService>>, ApiError>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<ReachabilityView>, ApiError> {
    let Service(members) = members?;
    Ok(Json(members.mesh().check_reachability().await))
}

/// Tests every path to a member, also to one that is away. Sends up to 32 MiB each way on each, and takes about 15 s. Tests that
/// run concurrently lower each other's rates.
#[utoipa::path(post, path = "/v1/members/{member}/test", tag = "members", request_body = Nothing,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The result, even if no path works", body = PeerTestView)))]
async fn test_paths(
    members: Result<Service<Arc<MemberService>>, ApiError>,
    Path(named): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<PeerTestView>, ApiError> {
    let Service(members) = members?;
    let not_found =
        || ApiError::not_found(format!("member {named:?}")).hint("`causeway member list` shows the members.");
    let record = members.named(&named).ok_or_else(not_found)?;

    if record.member == members.me() {
        let detail = format!("{} is this node's own region", record.place.region);
        return Err(ApiError::new(Code::Conflict, detail).hint("Name another member."));
    }

    match members.mesh().test_paths(record.member).await {
        Ok(view) => Ok(Json(view)),
        Err(MeshError::Unknown { .. }) => Err(not_found()),
        Err(error) => Err(ApiError::new(Code::Unavailable, error.to_string())),
    }
}

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        paths => Region(Inspect),
        check_reachability => Region(Pools),
        test_paths => Region(Pools),
    ]
}
