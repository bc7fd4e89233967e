//! HTTP routes of receipts, costs and the ledger.

use crate::inbox::Decision;
use crate::service::{Accounts, Filter, money};
use axum::http::StatusCode;
use cpi::ids::{ParseIdError, TaskId};
use cpi::run::RunId;
use node_api::billing::agreement::AgreementView;
use node_api::billing::{
    BalanceView, Correction, LedgerEntryView, ReceiptApproval, ReceiptSide, ReceiptState, ReceiptView, TaskCostView,
    parse_receipt_id,
};
use node_api::page::{Page, PageQuery, PageRequest};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(Cost),
        get => AnyProject(Cost),
        agreement => AnyProject(Cost),
        correct => Region(Settle),
        approve => Region(Settle),
        cost => Task(Cost),
        balances => AnyProject(Cost),
        entries => Region(Cost),
    ]
    .merge(crate::approvals::routes::router())
    .merge(crate::bookings::routes::router())
    .merge(crate::credit_notes::routes::router())
    .merge(crate::settlement::routes::router())
    .merge(crate::costs::router())
    .merge(crate::tariffs::routes::router())
    .merge(crate::budgets::routes::router())
    .merge(crate::budgets::prepaid::routes::router())
}

/// Filters and paging for the list of receipts.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ReceiptQuery {
    /// Only the runs of this task, or the periods of this machine or reservation.
    task: Option<String>,
    /// Only the runs that this project pays for.
    project: Option<String>,
    /// Only the runs that this region bought, or provided.
    #[param(inline)]
    side: Option<ReceiptSide>,
    /// Only receipts in this state.
    #[param(inline)]
    state: Option<ReceiptState>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

/// Filter and paging for the balances.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BalanceQuery {
    /// Only the accounts of this project.
    project: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

/// The service for a route with a body, so that a malformed body is reported before a missing service.
type AfterBody = Result<Service<Accounts>, ApiError>;

pub(crate) fn task_id(name: &str, text: &str) -> Result<TaskId, ApiError> {
    text.parse().map_err(|error: ParseIdError| ApiError::parameter(name, error.to_string()))
}

pub(crate) fn run_id(text: &str) -> Result<RunId, ApiError> {
    let message = "expected a receipt id: a task id and a fence, as in 01KB3J8Z0000000000000000AB-1.m1.1";
    parse_receipt_id(text).ok_or_else(|| ApiError::parameter("receipt", message))
}

/// Lists the charge for each run, the newest task first. Sales need the permission for the whole region.
#[utoipa::path(get, path = "/v1/receipts", tag = "billing", params(ReceiptQuery),
    responses((status = 200, description = "A page", body = Page<ReceiptView>)))]
async fn list(
    Service(accounts): Service<Accounts>,
    caller: Caller,
    Query(query): Query<ReceiptQuery>,
) -> Result<Json<Page<ReceiptView>>, ApiError> {
    let task = query.task.as_deref().map(|task| task_id("task", task)).transpose()?;
    let filter = Filter { task, project: query.project, side: query.side, state: query.state };
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("receipts {filter:?}"))?;
    accounts.query(move |accounts| accounts.receipts(&caller, &filter, &page)).await.map(Json)
}

/// Returns the offer, acceptance and outcome that a run's provider signed. The outcome also needs `view`.
#[utoipa::path(get, path = "/v1/receipts/{receipt}/agreement", tag = "billing",
    params(("receipt" = String, Path, description = "The receipt's id")),
    responses((status = 200, description = "The signed statements", body = AgreementView)))]
async fn agreement(
    Service(accounts): Service<Accounts>,
    caller: Caller,
    Path(receipt): Path<String>,
) -> Result<Json<AgreementView>, ApiError> {
    let run = run_id(&receipt)?;
    accounts.query(move |accounts| accounts.agreement(&caller, run)).await.map(Json)
}

/// Returns a run's receipt with its signatures.
#[utoipa::path(get, path = "/v1/receipts/{receipt}", tag = "billing",
    params(("receipt" = String, Path, description = "The receipt's id")),
    responses((status = 200, description = "The receipt", body = ReceiptView)))]
async fn get(
    Service(accounts): Service<Accounts>,
    caller: Caller,
    Path(receipt): Path<String>,
) -> Result<Json<ReceiptView>, ApiError> {
    let run = run_id(&receipt)?;
    accounts.query(move |accounts| accounts.receipt(&caller, run)).await.map(Json)
}

/// As the provider, signs a new total for an ended run. It takes effect once the buyer has countersigned.
#[utoipa::path(post, path = "/v1/receipts/{receipt}/correct", tag = "billing", request_body = Correction,
    params(("receipt" = String, Path, description = "The receipt's id")),
    responses((status = 204, description = "The correction is signed and will be sent")))]
async fn correct(
    accounts: AfterBody,
    Path(receipt): Path<String>,
    Json(request): Json<Correction>,
) -> Result<StatusCode, ApiError> {
    let decision = Decision::Correct(run_id(&receipt)?, money(request.amount_micro, &request.currency)?, request.note);
    accounts?.0.decide(decision).await.map(|()| StatusCode::NO_CONTENT)
}

/// As the buyer, accepts a disputed total. It is countersigned when the provider next sends it, within 30 seconds.
#[utoipa::path(post, path = "/v1/receipts/{receipt}/approve", tag = "billing", request_body = ReceiptApproval,
    params(("receipt" = String, Path, description = "The receipt's id")),
    responses((status = 204, description = "The approval is stored")))]
async fn approve(
    accounts: AfterBody,
    Path(receipt): Path<String>,
    Json(request): Json<ReceiptApproval>,
) -> Result<StatusCode, ApiError> {
    let decision = Decision::Approve(run_id(&receipt)?, money(request.amount_micro, &request.currency)?);
    accounts?.0.decide(decision).await.map(|()| StatusCode::NO_CONTENT)
}

/// Returns what a task, or all elements of an array, have cost so far. Only its origin knows.
#[utoipa::path(get, path = "/v1/tasks/{id}/cost", tag = "billing",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The cost", body = TaskCostView)))]
async fn cost(Service(accounts): Service<Accounts>, Path(id): Path<String>) -> Result<Json<TaskCostView>, ApiError> {
    let task = task_id("id", &id)?;
    let charges = accounts.query(move |accounts| accounts.task_charges(task)).await?;
    Ok(Json(TaskCostView { totals: charges.cost }))
}

/// Lists the balances of the ledger's accounts. A project's members see only its accounts.
#[utoipa::path(get, path = "/v1/ledger/balances", tag = "billing", params(BalanceQuery),
    responses((status = 200, description = "A page", body = Page<BalanceView>)))]
async fn balances(
    Service(accounts): Service<Accounts>,
    caller: Caller,
    Query(query): Query<BalanceQuery>,
) -> Result<Json<Page<BalanceView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("balances {:?}", query.project))?;
    let all = accounts.query(move |accounts| accounts.balances(&caller, query.project.as_deref())).await?;
    Ok(Json(page.cut(all, |balance| format!("{}\0{}", balance.account, balance.currency))))
}

/// Lists the ledger's entries, oldest first.
#[utoipa::path(get, path = "/v1/ledger/entries", tag = "billing", params(PageQuery),
    responses((status = 200, description = "A page", body = Page<LedgerEntryView>)))]
async fn entries(
    Service(accounts): Service<Accounts>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<LedgerEntryView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), "ledger")?;
    accounts.query(move |accounts| accounts.entries(&page)).await.map(Json)
}
