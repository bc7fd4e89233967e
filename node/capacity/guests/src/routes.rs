//! `/v1/pseudonyms` and `/v1/guest-runs`.

use crate::queries::RunFilter;
use crate::{Guests, names};
use consensus_base::time::Timestamp;
use cpi::ids::TaskId;
use node_api::guests::{GuestRunView, NewBan, PseudonymView, ResolvedPseudonym};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_telemetry::spawn::spawn_blocking;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

type GuestService = Result<Service<Arc<Guests>>, ApiError>;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => Region(Inspect),
        runs => Region(Inspect),
        ban => Region(Pools),
        lift => Region(Pools),
        resolve => Region(Audit),
    ]
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// Only the guests from this region.
    origin: Option<String>,
    /// Only the guests that are banned, or only the others.
    banned: Option<bool>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RunsQuery {
    /// Only this guest's, as PSEUDONYM@REGION.
    guest: Option<String>,
    /// Only those of this task or machine.
    task: Option<String>,
    /// Only those on this worker, or with this address.
    host: Option<String>,
    /// Only those that had not ended before this time, RFC 3339.
    since: Option<String>,
    /// Only those that had started by this time, RFC 3339.
    until: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

fn instant(name: &str, text: &str) -> Result<Timestamp, ApiError> {
    let invalid = |_| ApiError::parameter(name, "expected an RFC 3339 time, such as 2026-01-01T12:00:00Z");
    let time = text.parse::<jiff::Timestamp>().map_err(invalid)?;

    Ok(Timestamp(u64::try_from(time.as_millisecond()).unwrap_or(0)))
}

fn interrupted(error: tokio::task::JoinError) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to read the records of guests: {error}"))
}

/// Lists the users of other regions that have run work here, or are banned.
#[utoipa::path(get, path = "/v1/pseudonyms", tag = "guests", params(ListQuery),
    responses((status = 200, description = "A page", body = Page<PseudonymView>)))]
async fn list(guests: GuestService, Query(query): Query<ListQuery>) -> Result<Json<Page<PseudonymView>>, ApiError> {
    let list = format!("pseudonyms\n{:?}\n{:?}", query.origin, query.banned);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let guests = guests?.0;

    let origin = query.origin.map(|region| names::member_of(&region, &guests.members)).transpose()?;
    let origin = origin.map(|member| guests.members.region(member));

    let mut all = spawn_blocking(move || guests.list()).await.map_err(interrupted)??;
    all.retain(|guest| origin.as_ref().is_none_or(|origin| guest.origin == *origin));
    all.retain(|guest| query.banned.is_none_or(|banned| guest.ban.is_some() == banned));

    let order = |guest: &PseudonymView| format!("{}\n{}", guest.origin, guest.guest);
    all.sort_by_cached_key(order);
    Ok(Json(page.cut(all, order)))
}

/// Lists the runs and machines that guests have had here within `guests.retention_days`, by guest and newest first.
#[utoipa::path(get, path = "/v1/guest-runs", tag = "guests", params(RunsQuery),
    responses((status = 200, description = "A page", body = Page<GuestRunView>)))]
async fn runs(guests: GuestService, Query(query): Query<RunsQuery>) -> Result<Json<Page<GuestRunView>>, ApiError> {
    let list = format!("guest-runs\n{:?}", [&query.guest, &query.task, &query.host, &query.since, &query.until]);
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
    let guests = guests?.0;

    let task = query.task.map(|id| id.parse::<TaskId>()).transpose();
    let filter = RunFilter {
        guest: query.guest.map(|text| names::parse(&text, &guests.members)).transpose()?,
        task: task.map_err(|error| ApiError::parameter("task", error.to_string()))?,
        host: query.host,
        since: query.since.map(|text| instant("since", &text)).transpose()?,
        until: query.until.map(|text| instant("until", &text)).transpose()?,
    };

    Ok(Json(spawn_blocking(move || guests.runs(&filter, &page)).await.map_err(interrupted)??))
}

/// Bans a guest: refuses its tasks, replicas, workspaces, machines, bookings and streams, and stops its work if asked to.
#[utoipa::path(post, path = "/v1/pseudonyms/{guest}/ban", tag = "guests", request_body = NewBan,
    params(("guest" = String, Path, description = "PSEUDONYM@REGION")),
    responses((status = 200, description = "The guest", body = PseudonymView)))]
async fn ban(
    caller: Caller,
    guests: GuestService,
    Path(guest): Path<String>,
    Json(new): Json<NewBan>,
) -> Result<Json<PseudonymView>, ApiError> {
    let guests = guests?.0;
    let guest = names::parse(&guest, &guests.members)?;

    guests.ban(guest, new, caller.user()).await?;
    Ok(Json(guests.view(guest)?))
}

/// Lifts a ban. Stopped machines stay stopped until their users start them.
#[utoipa::path(post, path = "/v1/pseudonyms/{guest}/unban", tag = "guests",
    params(("guest" = String, Path, description = "PSEUDONYM@REGION")),
    responses((status = 200, description = "The guest", body = PseudonymView)))]
async fn lift(guests: GuestService, Path(guest): Path<String>) -> Result<Json<PseudonymView>, ApiError> {
    let guests = guests?.0;
    let guest = names::parse(&guest, &guests.members)?;

    guests.lift(guest).await?;
    Ok(Json(guests.view(guest)?))
}

/// Names the user of this region behind a pseudonym. The request is recorded in the audit log.
#[utoipa::path(post, path = "/v1/pseudonyms/{guest}/resolve", tag = "guests",
    params(("guest" = String, Path, description = "PSEUDONYM@REGION, as the provider reported it")),
    responses((status = 200, description = "The user", body = ResolvedPseudonym)))]
async fn resolve(guests: GuestService, Path(guest): Path<String>) -> Result<Json<ResolvedPseudonym>, ApiError> {
    let guests = guests?.0;
    Ok(Json(guests.resolve(names::parse(&guest, &guests.members)?)?))
}
