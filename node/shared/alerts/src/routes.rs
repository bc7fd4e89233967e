//! `/v1/alerts`, `/v1/project-alerts`, and the tests of webhooks.

use crate::service::missing;
use crate::table::Row;
use crate::{Alerts, Webhook};
use axum::extract::State;
use axum::http::StatusCode;
use node_api::access::Permission;
use node_api::alerts::{AlertDetails, AlertState};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => Region(Alerts),
        test_webhook => Region(Alerts),
        test_notification => AnyProject(Submit),
        get => Region(Alerts),
        remove => Region(Alerts),
        acknowledge => Region(Alerts),
        list_owned => AnyProject(View),
        get_owned => AnyProject(View),
    ]
}

fn number(id: &str) -> Result<u64, ApiError> {
    id.parse().map_err(|_| ApiError::not_found("such alert: an alert's id is a number"))
}

/// Filters and paging.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct AlertQuery {
    /// Only alerts in this state.
    state: Option<AlertState>,
    /// Only alerts of this kind.
    kind: Option<String>,
    /// Only alerts about this user.
    user: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
}

/// Lists this node's alerts, newest first.
#[utoipa::path(get, path = "/v1/alerts", tag = "alerts",
    params(AlertQuery),
    responses((status = 200, description = "A page", body = Page<AlertDetails>)))]
async fn list(
    Service(alerts): Service<Alerts>,
    Query(query): Query<AlertQuery>,
) -> Result<Json<Page<AlertDetails>>, ApiError> {
    search(&alerts, query, &|row| Some(row.details()))
}

/// A page of the alerts that match `query` and that `view` shows.
fn search(
    alerts: &Alerts,
    query: AlertQuery,
    view: &dyn Fn(&Row) -> Option<AlertDetails>,
) -> Result<Json<Page<AlertDetails>>, ApiError> {
    let AlertQuery { state, kind, user, limit, page_token } = query;
    let page = PageRequest::new(limit, page_token.as_deref(), &format!("alerts {state:?} {kind:?} {user:?}"))?;
    let wanted = |Row { alert, .. }: &&Row| {
        state.is_none_or(|state| alert.state == state)
            && kind.as_ref().is_none_or(|kind| alert.kind == *kind)
            && (user.is_none() || alert.user == user)
    };
    let found = alerts.table().all().rev().filter(wanted).filter_map(view).collect();
    Ok(Json(page.cut(found, |one: &AlertDetails| format!("{:016x}", !one.alert.id))))
}

/// An alert without the state of the operator's webhook.
fn for_owner(mut details: AlertDetails) -> AlertDetails {
    details.alert.delivery = None;
    details.delivery_error = None;
    details
}

/// Lists the alerts about the objects of the project that `X-Project` names, newest first.
#[utoipa::path(get, path = "/v1/project-alerts", tag = "alerts",
    params(AlertQuery),
    responses((status = 200, description = "A page", body = Page<AlertDetails>)))]
async fn list_owned(
    State(state): State<AppState>,
    Service(alerts): Service<Alerts>,
    creator: Creator,
    Query(query): Query<AlertQuery>,
) -> Result<Json<Page<AlertDetails>>, ApiError> {
    let project = creator.owner(&state, Permission::View)?.project;
    search(&alerts, query, &|row| (row.project.as_deref() == Some(project)).then(|| for_owner(row.details())))
}

/// Returns an alert about an object in one of the caller's projects.
#[utoipa::path(get, path = "/v1/project-alerts/{id}", tag = "alerts",
    params(("id" = u64, Path, description = "Its number")),
    responses((status = 200, description = "The alert", body = AlertDetails)))]
async fn get_owned(
    Service(alerts): Service<Alerts>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<AlertDetails>, ApiError> {
    let id = number(&id)?;
    let is_visible = |it: &AlertDetails| it.project.as_ref().is_some_and(|name| caller.may(Permission::View, name));
    alerts.table().details(id).filter(is_visible).map(for_owner).map(Json).ok_or_else(|| missing(id))
}

/// Returns an alert.
#[utoipa::path(get, path = "/v1/alerts/{id}", tag = "alerts",
    params(("id" = u64, Path, description = "Its number")),
    responses((status = 200, description = "The alert", body = AlertDetails)))]
async fn get(Service(alerts): Service<Alerts>, Path(id): Path<String>) -> Result<Json<AlertDetails>, ApiError> {
    let id = number(&id)?;
    alerts.table().details(id).map(Json).ok_or_else(|| missing(id))
}

/// Acknowledges an alert. If its cause recurs, a new alert is raised.
#[utoipa::path(post, path = "/v1/alerts/{id}/acknowledge", tag = "alerts",
    params(("id" = u64, Path, description = "Its number")),
    responses((status = 200, description = "The alert", body = AlertDetails)))]
async fn acknowledge(
    Service(alerts): Service<Alerts>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<AlertDetails>, ApiError> {
    let id = number(&id)?;
    Ok(Json(alerts.acknowledge(id, caller.user()).await?))
}

/// Removes an alert.
#[utoipa::path(delete, path = "/v1/alerts/{id}", tag = "alerts",
    params(("id" = u64, Path, description = "Its number")),
    responses((status = 204, description = "Done")))]
async fn remove(Service(alerts): Service<Alerts>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    let id = number(&id)?;
    alerts.change(|table| table.remove(id).ok_or_else(|| missing(id))).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Names a webhook.
#[derive(serde::Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct WebhookTest {
    /// The webhook's name.
    #[schema(example = "alerts")]
    webhook: String,
}

/// A webhook that has accepted a message.
#[derive(serde::Serialize, utoipa::ToSchema)]
struct WebhookTestResult {
    /// The webhook's name.
    webhook: String,
    /// `dingtalk`, `wecom`, `feishu`, `slack` or `json`.
    format: String,
}

/// Sends a test message to the webhook `alerts` or `orders`. It is not retried.
#[utoipa::path(post, path = "/v1/alerts:test", tag = "alerts", request_body = WebhookTest,
    responses((status = 200, description = "The receiver has accepted it", body = WebhookTestResult)))]
async fn test_webhook(
    alerts: Result<Service<Alerts>, ApiError>,
    caller: Caller,
    Json(WebhookTest { webhook }): Json<WebhookTest>,
) -> Result<Json<WebhookTestResult>, ApiError> {
    let target = [Webhook::Alerts, Webhook::Orders].into_iter().find(|one| one.to_string() == webhook);
    let target = target.ok_or_else(|| ApiError::field(FieldError::new("webhook", "expected `alerts` or `orders`")))?;
    let format = alerts?.0.test(&target, caller.user()).await?.to_owned();
    Ok(Json(WebhookTestResult { webhook, format }))
}

/// Sends a test message to a webhook that a task's `notify` can name. It is not retried.
#[utoipa::path(post, path = "/v1/notifications:test", tag = "alerts", request_body = WebhookTest,
    responses((status = 200, description = "The receiver has accepted it", body = WebhookTestResult)))]
async fn test_notification(
    State(state): State<AppState>,
    alerts: Result<Service<Alerts>, ApiError>,
    creator: Creator,
    Json(WebhookTest { webhook }): Json<WebhookTest>,
) -> Result<Json<WebhookTestResult>, ApiError> {
    let owner = creator.owner(&state, Permission::Submit)?;
    node_api::secrets::check_name(&webhook).map_err(|why| ApiError::field(FieldError::new("webhook", why)))?;
    let target = Webhook::Named(owner.project.to_owned(), webhook.clone());
    let format = alerts?.0.test(&target, owner.user).await?.to_owned();
    Ok(Json(WebhookTestResult { webhook, format }))
}
