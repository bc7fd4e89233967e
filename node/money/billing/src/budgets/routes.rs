//! `/v1/budgets`: limits on what projects spend.

use super::{Budgets, absent, key_of};
use crate::rows::detached;
use axum::http::StatusCode;
use consensus_billing::budget::Budget;
use consensus_billing::money::{Currency, Money};
use node_api::access::Permission::Cost;
use node_api::billing::budgets::{BudgetLimit, BudgetView};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, FieldError};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::precondition::Precondition;
use node_http::state::AppState;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        list => AnyProject(Cost),
        get => AnyProject(Cost),
        set => Region(Settle),
        delete => Region(Settle),
    ]
}

/// Filter and paging for the list of budgets.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BudgetQuery {
    /// Only the budgets of this project.
    project: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

/// Identifies a budget.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct BudgetPath {
    /// The project's name.
    project: String,
    /// ISO 4217 currency code.
    currency: String,
    /// `month` or `total`.
    span: String,
}

impl BudgetPath {
    /// The budget, with a soft limit of 0.
    fn budget(self) -> Result<Budget, ApiError> {
        let currency = Currency::parse(&self.currency).map_err(|why| ApiError::parameter("currency", why))?;
        if !["month", "total"].contains(&self.span.as_str()) {
            return Err(ApiError::parameter("span", "expected `month` or `total`"));
        }
        let (limit, is_monthly) = (Money::zero(currency), self.span == "month");
        Ok(Budget { project: self.project, limit, is_monthly, is_hard: false, alerted: (None, 0) })
    }
}

/// Lists the budgets of the projects whose cost the caller may read, with what is spent and committed.
#[utoipa::path(get, path = "/v1/budgets", tag = "budgets", params(BudgetQuery),
    responses((status = 200, description = "A page", body = Page<BudgetView>)))]
async fn list(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Query(query): Query<BudgetQuery>,
) -> Result<Json<Page<BudgetView>>, ApiError> {
    let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("budgets {:?}", query.project))?;
    if let Some(project) = &query.project {
        caller.require(Cost, Some(project))?;
    }
    let is_wanted = |Budget { project, .. }: &Budget| {
        caller.may(Cost, project) && query.project.as_ref().is_none_or(|wanted| wanted == project)
    };
    let views = budgets.list(is_wanted).await?;
    Ok(Json(page.cut(views, |view| format!("{}/{}/{}", view.project, view.currency, view.span))))
}

/// Returns a budget with what is spent and committed.
#[utoipa::path(get, path = "/v1/budgets/{project}/{currency}/{span}", tag = "budgets", params(BudgetPath),
    responses((status = 200, description = "The budget", body = BudgetView)))]
async fn get(
    Service(budgets): Service<Budgets>,
    caller: Caller,
    Path(path): Path<BudgetPath>,
) -> Result<Json<BudgetView>, ApiError> {
    let wanted = path.budget()?;
    let mut found =
        budgets.list(|budget| key_of(budget) == key_of(&wanted) && caller.may(Cost, &budget.project)).await?;
    found.pop().map(Json).ok_or_else(|| absent(&wanted))
}

/// Adds or replaces a budget. If it is hard and already used up, the project's runs are stopped.
#[utoipa::path(put, path = "/v1/budgets/{project}/{currency}/{span}", tag = "budgets", request_body = BudgetLimit,
    params(BudgetPath, Precondition),
    responses((status = 200, description = "The budget", body = BudgetView)))]
async fn set(
    budgets: Result<Service<Budgets>, ApiError>,
    Path(path): Path<BudgetPath>,
    precondition: Precondition,
    Json(request): Json<BudgetLimit>,
) -> Result<Json<BudgetView>, ApiError> {
    let budget = path.budget()?;
    let limit = Money::new(request.limit_micro.into(), budget.limit.currency().clone())
        .map_err(|error| ApiError::field(FieldError::new("limit_micro", error.to_string())))?;
    detached(budgets?.0.set(Budget { limit, is_hard: request.hard, ..budget }, precondition)).await.map(Json)
}

/// Deletes a budget. Tasks that it held back start.
#[utoipa::path(delete, path = "/v1/budgets/{project}/{currency}/{span}", tag = "budgets", params(BudgetPath),
    responses((status = 204, description = "Done")))]
async fn delete(Service(budgets): Service<Budgets>, Path(path): Path<BudgetPath>) -> Result<StatusCode, ApiError> {
    detached(budgets.delete(path.budget()?)).await.map(|()| StatusCode::NO_CONTENT)
}
