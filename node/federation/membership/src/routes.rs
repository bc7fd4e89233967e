//! `/v1/members`, `/v1/ring`, `/v1/policy` and `/v1/keys`: list members, invite and approve joiners, vote on proposals,
//! and rotate keys.

use crate::join::Invitations;
use crate::rotation::KeyRotation;
use crate::service::MemberService;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use node_api::members::{
    ApproveRequest, EnterprisesRequest, InvitationView, InviteRequest, IssuedInvitation, KeysView, LocationRequest,
    MemberView, PolicyChange, PolicyView, RecoveryView, RevokeRequest, RotateKeysRequest,
};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_http::extract::{Json, Path, Query, Service};
use node_http::idempotency::answer_once;
use node_http::state::AppState;
use node_registry::routes::identifiers::Nothing;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The reason for a vote, shown to other voters and written to the audit log.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Because {
    /// At most 400 characters.
    #[serde(default)]
    pub reason: Option<String>,
}

/// Finds a member by id or region name. A name can be used again after an expulsion, so it means the current member, or
/// else a pending join, or else the last member that had it.
fn find(all: Vec<MemberView>, named: &str) -> Result<MemberView, ApiError> {
    let found = all.into_iter().filter(|member| member.id == named || member.region == named);
    let precedence = |member: &MemberView| (member.id == named, member.state != "expelled", member.state != "waiting");
    found.max_by_key(precedence).ok_or_else(|| ApiError::not_found(format!("member {named:?}")))
}

/// Resolves a member id or region name to a member id.
fn member_id(state: &AppState, named: &str) -> Result<String, ApiError> {
    Ok(find(state.service::<Arc<MemberService>>()?.list(), named)?.id)
}

/// Filter and paging for the member list.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct MembersQuery {
    /// Only members in this state: `waiting`, `active`, `suspended` or `expelled`.
    pub state: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` from the previous page.
    pub page_token: Option<String>,
}

/// Lists members and pending joins, with round-trip times measured from this node.
#[utoipa::path(get, path = "/v1/members", tag = "members", params(MembersQuery),
    responses((status = 200, description = "A page", body = Page<MemberView>)))]
pub async fn list(
    State(state): State<AppState>,
    Query(query): Query<MembersQuery>,
) -> Result<Json<Page<MemberView>>, ApiError> {
    let wanted = query.state.as_deref();
    if wanted.is_some_and(|state| !matches!(state, "waiting" | "active" | "suspended" | "expelled")) {
        return Err(ApiError::parameter("state", "expected waiting, active, suspended or expelled"));
    }
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("members\n{wanted:?}"))?;
    let mut all = state.service::<Arc<MemberService>>()?.list();
    all.retain(|member| wanted.is_none_or(|state| member.state == state));
    // Pending joins have no id yet, so the key includes the region.
    let order = |member: &MemberView| format!("{:>20}\n{}", member.id.trim_start_matches('m'), member.region);
    all.sort_by_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Returns a member, by id or region.
#[utoipa::path(get, path = "/v1/members/{member}", tag = "members",
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn get(
    Service(members): Service<Arc<MemberService>>,
    Path(named): Path<String>,
) -> Result<Json<MemberView>, ApiError> {
    find(members.list(), &named).map(Json)
}

/// Lists the active members, ordered by the hash of their ids.
#[utoipa::path(get, path = "/v1/ring", tag = "members",
    responses((status = 200, description = "The ring", body = Page<MemberView>)))]
pub async fn ring(Service(members): Service<Arc<MemberService>>) -> Result<Json<Page<MemberView>>, ApiError> {
    let mut items = members.list();
    items.retain(|member| member.ring_position.is_some());
    items.sort_by_key(|member| member.ring_position);
    let total = Some(items.len() as u64);
    Ok(Json(Page { items, next_page_token: None, total }))
}

/// Creates an invitation for a region to join.
#[utoipa::path(post, path = "/v1/members/invitations", tag = "members", request_body = InviteRequest,
    params(("Idempotency-Key" = Option<String>, Header, description = "Repeating a request with the same key returns the first result")),
    responses((status = 201, description = "The token, shown once", body = InvitationView)))]
pub async fn invite(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(request): Json<InviteRequest>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    if let Some(region) = &request.region {
        let wrong = |error: cpi::ids::ParseIdError| ApiError::field(FieldError::new("region", error.to_string()));
        region.parse::<cpi::ids::RegionName>().map_err(wrong)?;
    }
    if request.ttl_s.is_some_and(|ttl| !(60..=2_592_000).contains(&ttl)) {
        return Err(ApiError::field(FieldError::new("ttl_s", "expected 60 to 2592000")));
    }
    if request.enterprises.len() > 64 {
        return Err(ApiError::field(FieldError::new("enterprises", "expected at most 64 codes")));
    }
    let members = state.service::<Arc<MemberService>>()?;
    let invite = || members.invite(&request);
    answer_once(state.repeats(), &headers, "invite", &json!(request), StatusCode::CREATED, invite).await
}

/// Lists this member's open invitations, those that expire first at the top.
#[utoipa::path(get, path = "/v1/members/invitations", tag = "members", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<IssuedInvitation>)))]
pub async fn invitations(
    Query(query): Query<PageQuery>,
    Service(invitations): Service<Arc<Invitations>>,
) -> Result<Json<Page<IssuedInvitation>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "invitations")?;
    let order = |invitation: &IssuedInvitation| format!("{}\n{}", invitation.expires_at, invitation.id);
    let mut all = invitations.list();
    all.sort_by_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Revokes one of this member's invitations, and drops the joins that are waiting with it.
#[utoipa::path(delete, path = "/v1/members/invitations/{id}", tag = "members",
    params(("id" = String, Path, description = "The invitation's id")),
    responses((status = 200, description = "The revoked invitation", body = IssuedInvitation)))]
pub async fn revoke(
    Path(id): Path<String>,
    Service(invitations): Service<Arc<Invitations>>,
) -> Result<Json<IssuedInvitation>, ApiError> {
    Ok(Json(invitations.revoke(&id).await?))
}

/// Revokes one of this member's invitations by its token.
#[utoipa::path(post, path = "/v1/members/invitations:revoke", tag = "members", request_body = RevokeRequest,
    responses(
        (status = 200, description = "The revoked invitation", body = IssuedInvitation),
        (status = 404, description = "The text is not a token of this federation", body = node_api::problem::Problem,
            content_type = "application/problem+json")))]
pub async fn revoke_token(
    invitations: Result<Service<Arc<Invitations>>, ApiError>,
    Json(RevokeRequest { token }): Json<RevokeRequest>,
) -> Result<Json<IssuedInvitation>, ApiError> {
    Ok(Json(invitations?.0.revoke_token(&token).await?))
}

/// Returns this node's public keys and the progress of a rotation.
#[utoipa::path(get, path = "/v1/keys", tag = "members",
    responses((status = 200, description = "The keys", body = KeysView)))]
pub async fn keys(Service(rotation): Service<Arc<KeyRotation>>) -> Json<KeysView> {
    Json(rotation.view())
}

/// Replaces this node's transport key and signing key. The node restarts itself once, and its runs continue. The
/// rotation is complete when `GET /v1/keys` shows the state `current`.
#[utoipa::path(post, path = "/v1/keys:rotate", tag = "members", request_body = RotateKeysRequest,
    responses((status = 202, description = "The rotation has started", body = KeysView)))]
pub async fn rotate_keys(
    rotation: Result<Service<Arc<KeyRotation>>, ApiError>,
    Json(request): Json<RotateKeysRequest>,
) -> Result<(StatusCode, Json<KeysView>), ApiError> {
    Ok((StatusCode::ACCEPTED, Json(rotation?.0.start(&request).await?)))
}

/// Returns the federation's policy.
#[utoipa::path(get, path = "/v1/policy", tag = "members",
    responses((status = 200, description = "The policy", body = PolicyView)))]
pub async fn policy(Service(members): Service<Arc<MemberService>>) -> Result<Json<PolicyView>, ApiError> {
    Ok(Json(members.policy()))
}

/// Votes to change the federation's policy. The change takes effect once it has enough votes. Omitted fields keep their
/// values.
#[utoipa::path(patch, path = "/v1/policy", tag = "members", request_body = PolicyChange,
    responses((status = 200, description = "The policy; `proposed` lists changes that need more votes", body = PolicyView)))]
pub async fn set_policy(
    members: Result<Service<Arc<MemberService>>, ApiError>,
    Json(request): Json<PolicyChange>,
) -> Result<Json<PolicyView>, ApiError> {
    Ok(Json(members?.0.set_policy(&request.into()).await?))
}

/// Approves a region's join request, whichever member it is pending at. The region is admitted once it has enough
/// approvals.
#[utoipa::path(post, path = "/v1/members/{member}/approve", tag = "members", request_body = ApproveRequest,
    params(("member" = String, Path, description = "Region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn approve(
    members: Result<Service<Arc<MemberService>>, ApiError>,
    Path(named): Path<String>,
    Json(ApproveRequest { request }): Json<ApproveRequest>,
) -> Result<Json<MemberView>, ApiError> {
    // A pending region has no member id yet, so it is identified by name.
    Ok(Json(members?.0.approve(&named, &request).await?))
}

/// Votes to suspend a member. Takes effect once there are enough votes.
#[utoipa::path(post, path = "/v1/members/{member}/suspend", tag = "members", request_body = Because,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn suspend(
    State(state): State<AppState>,
    Path(named): Path<String>,
    Json(because): Json<Because>,
) -> Result<Json<MemberView>, ApiError> {
    let id = member_id(&state, &named)?;
    Ok(Json(state.service::<Arc<MemberService>>()?.suspend(&id, because.reason.as_deref()).await?))
}

/// Votes to lift a member's suspension. Takes effect once there are enough votes.
#[utoipa::path(post, path = "/v1/members/{member}/resume", tag = "members", request_body = Nothing,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn resume(
    State(state): State<AppState>,
    Path(named): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<MemberView>, ApiError> {
    let id = member_id(&state, &named)?;
    Ok(Json(state.service::<Arc<MemberService>>()?.resume(&id).await?))
}

/// Votes to expel a member permanently. Takes effect once there are enough votes.
#[utoipa::path(post, path = "/v1/members/{member}/expel", tag = "members", request_body = Because,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn expel(
    State(state): State<AppState>,
    Path(named): Path<String>,
    Json(because): Json<Because>,
) -> Result<Json<MemberView>, ApiError> {
    let id = member_id(&state, &named)?;
    Ok(Json(state.service::<Arc<MemberService>>()?.expel(&id, because.reason.as_deref()).await?))
}

/// Votes to set the enterprise codes that a member may register under. Takes effect once there are enough votes. A
/// member cannot vote on its own codes unless it is the only member. A code that is in use needs the vote of a holder.
#[utoipa::path(post, path = "/v1/members/{member}/enterprises", tag = "members", request_body = EnterprisesRequest,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn set_enterprises(
    State(state): State<AppState>,
    Path(named): Path<String>,
    Json(EnterprisesRequest { enterprises }): Json<EnterprisesRequest>,
) -> Result<Json<MemberView>, ApiError> {
    let id = member_id(&state, &named)?;
    Ok(Json(state.service::<Arc<MemberService>>()?.set_enterprises(&id, &enterprises).await?))
}

/// Votes to correct a member's location, which residency checks use. Takes effect once there are enough votes. A member
/// cannot vote on its own location unless it is the only member.
#[utoipa::path(post, path = "/v1/members/{member}/location", tag = "members", request_body = LocationRequest,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The member", body = MemberView)))]
pub async fn set_location(
    members: Result<Service<Arc<MemberService>>, ApiError>,
    Path(named): Path<String>,
    Json(request): Json<LocationRequest>,
) -> Result<Json<MemberView>, ApiError> {
    Ok(Json(members?.0.set_location(&named, request).await?))
}

/// Votes to recover the registry from the given member's copy after a permanent loss of quorum. Once there are enough
/// votes, stop that member's node and run `causeway registry recover` there.
#[utoipa::path(post, path = "/v1/members/{member}/recover", tag = "members", request_body = Nothing,
    params(("member" = String, Path, description = "Member id or region")),
    responses((status = 200, description = "The vote tally", body = RecoveryView)))]
pub async fn recover(
    State(state): State<AppState>,
    Path(named): Path<String>,
    Json(Nothing {}): Json<Nothing>,
) -> Result<Json<RecoveryView>, ApiError> {
    let id = member_id(&state, &named)?;
    Ok(Json(state.service::<Arc<MemberService>>()?.recover(&id).await?))
}

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => Region(Catalog),
        get => Region(Catalog),
        ring => Region(Catalog),
        invite => Region(Members),
        invitations => Region(Members),
        revoke => Region(Members),
        revoke_token => Region(Members),
        keys => Region(Inspect),
        rotate_keys => Region(Members),
        approve => Region(Members),
        policy => Region(Catalog),
        set_policy => Region(Members),
        suspend => Region(Members),
        resume => Region(Members),
        expel => Region(Members),
        set_enterprises => Region(Members),
        set_location => Region(Members),
        recover => Region(Members),
    ]
    .merge(crate::paths::router())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member((id, state): &(&str, &str)) -> MemberView {
        let view = serde_json::json!({
            "id": id, "region": "east", "state": state, "city": "", "country": "", "role": "", "connection": "",
            "enterprise_codes": [], "addresses": [],
        });
        serde_json::from_value(view).unwrap()
    }

    #[test]
    fn a_reused_region_name_means_its_current_member() {
        let found =
            |all: &[(&str, &str)], named| find(all.iter().map(member).collect(), named).map(|view| view.id).ok();
        let (first, second) = (("m1", "expelled"), ("m2", "expelled"));
        assert_eq!(found(&[first, ("m2", "active"), ("", "waiting")], "east").as_deref(), Some("m2"));
        assert_eq!(found(&[first, ("m2", "suspended")], "east").as_deref(), Some("m2"));
        assert_eq!(found(&[first, ("", "waiting")], "east").as_deref(), Some(""));
        assert_eq!(found(&[first, second], "east").as_deref(), Some("m2"));
        assert_eq!(found(&[first, ("m2", "active")], "m1").as_deref(), Some("m1"));
        assert_eq!(found(&[first], "west"), None);
    }
}
