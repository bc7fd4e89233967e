//! `/v1/approvals` and `/v1/approval-thresholds`.

use super::absent;
use crate::budgets::Budgets;
use crate::rows::detached;
use axum::http::StatusCode;
use consensus_billing::money::{Currency, Money};
use node_api::access::Permission::{Cost, Grant, Settle};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::spending::{ApprovalState, ApprovalThreshold, ApprovalView, NewApprovalThreshold};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::precondition::Precondition;
use node_http::state::AppState;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => SignedIn,
        get => SignedIn,
        approve => SignedIn,
        reject => SignedIn,
        list_thresholds => AnyProject(Cost),
        set_threshold => Region(Settle),
        delete_threshold => Region(Settle),
    ]
}

/// Filter and paging.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ProjectQuery {
    /// Only those of this project.
    project: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

impl ProjectQuery {
    fn page(&self, list: &str) -> Result<PageRequest, ApiError> {
        PageRequest::new(self.limit, self.page_token.as_deref(), &format!("{list} {:?}", self.project))
    }

    fn selects(&self, project: &str) -> bool {
        self.project.as_ref().is_none_or(|wanted| wanted == project)
    }
}

/// Identifies a threshold.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ThresholdPath {
    /// The project's name.
    project: String,
    /// ISO 4217 currency code.
    currency: String,
}

impl ThresholdPath {
    fn currency(&self) -> Result<Currency, ApiError> {
        Currency::parse(&self.currency).map_err(|why| ApiError::parameter("currency", why))
    }
}

fn may_approve(caller: &Caller, view: &ApprovalView) -> bool {
    caller.may(Settle, &view.project) || caller.may(Grant, &view.project)
}

fn may_see(caller: &Caller, view: &ApprovalView) -> bool {
    caller.may(Cost, &view.project) || may_approve(caller, view) || view.requested_by == caller.user()
}

async fn visible(budgets: &Budgets, caller: &Caller, id: &str) -> Result<ApprovalView, ApiError> {
    budgets.approvals.get(id).await.filter(|view| may_see(caller, view)).ok_or_else(|| absent(id))
}

async fn decide(budgets: Budgets, caller: Caller, id: String, state: ApprovalState) -> Result<ApprovalView, ApiError> {
    let view = visible(&budgets, &caller, &id).await?;
    // Its requester may withdraw it, and gets an error that says why they cannot approve it.
    if !may_approve(&caller, &view) && view.requested_by != caller.user() {
        let detail =
            format!("{} lacks the permission `settle`, and `grant` in project {}", caller.user(), view.project);
        return Err(ApiError::new(Code::Denied, detail));
    }
    detached(async move { budgets.approvals.decide(&id, caller.user(), state).await }).await
}

/// Lists the requests for approval that the caller made, may decide, or whose cost they may read, newest first.
#[utoipa::path(get, path = "/v1/approvals", tag = "approvals", params(ProjectQuery),
    responses((status = 200, description = "A page", body = Page<ApprovalView>)))]
async fn list(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Query(query): Query<ProjectQuery>,
) -> Result<Json<Page<ApprovalView>>, ApiError> {
    let page = query.page("approvals")?;
    let mut views = budgets.approvals.list().await;
    views.retain(|view| query.selects(&view.project) && may_see(&caller, view));

    // A page is cut by ascending keys.
    let age = |view: &ApprovalView| {
        let at = view.requested_at.parse::<jiff::Timestamp>().unwrap_or_default();
        format!("{:020}/{}", i64::MAX - at.as_millisecond(), view.id)
    };
    views.sort_by_cached_key(age);
    Ok(Json(page.cut(views, age)))
}

/// Returns a request for approval.
#[utoipa::path(get, path = "/v1/approvals/{approval}", tag = "approvals",
    params(("approval" = String, Path, description = "The request's id")),
    responses((status = 200, description = "The request", body = ApprovalView)))]
async fn get(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<ApprovalView>, ApiError> {
    visible(&budgets, &caller, &id).await.map(Json)
}

/// Approves another user's request, which they can then repeat. Needs `settle`, or `grant` in its project.
#[utoipa::path(post, path = "/v1/approvals/{approval}/approve", tag = "approvals",
    params(("approval" = String, Path, description = "The request's id")),
    responses((status = 200, description = "The request", body = ApprovalView)))]
async fn approve(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<ApprovalView>, ApiError> {
    decide(budgets, caller, id, ApprovalState::Approved).await.map(Json)
}

/// Rejects a request, or takes back an approval that is not used up. Its requester may do so too.
#[utoipa::path(post, path = "/v1/approvals/{approval}/reject", tag = "approvals",
    params(("approval" = String, Path, description = "The request's id")),
    responses((status = 200, description = "The request", body = ApprovalView)))]
async fn reject(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<ApprovalView>, ApiError> {
    decide(budgets, caller, id, ApprovalState::Rejected).await.map(Json)
}

/// Lists the thresholds of the projects whose cost the caller may read.
#[utoipa::path(get, path = "/v1/approval-thresholds", tag = "approvals", params(ProjectQuery),
    responses((status = 200, description = "A page", body = Page<ApprovalThreshold>)))]
async fn list_thresholds(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Query(query): Query<ProjectQuery>,
) -> Result<Json<Page<ApprovalThreshold>>, ApiError> {
    let page = query.page("approval-thresholds")?;
    let mut views = budgets.approvals.all_thresholds();
    views.retain(|view| query.selects(&view.project) && caller.may(Cost, &view.project));
    Ok(Json(page.cut(views, |view| format!("{}\0{}", view.project, view.currency))))
}

/// Requires a second person's approval for a project's requests above an amount. In a currency without a threshold,
/// every amount then needs one.
#[utoipa::path(put, path = "/v1/approval-thresholds/{project}/{currency}", tag = "approvals",
    request_body = NewApprovalThreshold, params(ThresholdPath, Precondition),
    responses((status = 200, description = "The threshold", body = ApprovalThreshold)))]
async fn set_threshold(
    budgets: Result<Service<Budgets>, ApiError>,
    Path(path): Path<ThresholdPath>,
    precondition: Precondition,
    Json(NewApprovalThreshold { above_micro }): Json<NewApprovalThreshold>,
) -> Result<Json<ApprovalThreshold>, ApiError> {
    let currency = path.currency()?;
    Money::new(above_micro.into(), currency.clone())
        .map_err(|error| ApiError::field(FieldError::new("above_micro", error.to_string())))?;

    let Service(budgets) = budgets?;
    budgets.require_project(&path.project)?;

    let view = ApprovalThreshold { project: path.project, currency: currency.to_string(), above_micro };
    let set = async move {
        budgets.approvals.set_threshold(&view.project, &view.currency, Some(above_micro), precondition).await?;
        Ok(Json(view))
    };
    detached(set).await
}

/// Deletes a threshold. A project without any needs no approvals.
#[utoipa::path(delete, path = "/v1/approval-thresholds/{project}/{currency}", tag = "approvals", params(ThresholdPath),
    responses((status = 204, description = "Done")))]
async fn delete_threshold(
    Service(budgets): Service<Budgets>,
    Path(path): Path<ThresholdPath>,
) -> Result<StatusCode, ApiError> {
    let currency = path.currency()?;
    detached(async move {
        budgets.approvals.set_threshold(&path.project, currency.as_str(), None, Precondition::default()).await
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}
