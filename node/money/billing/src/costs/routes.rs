//! HTTP routes of the table of runs, and of the list of costs.

use crate::routes::task_id;
use crate::service::Accounts;
use axum::extract::State;
use node_api::problem::ApiError;
use node_api::tasks::table::{SpendingGroup, SpendingView, TaskRow, TaskTable};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_tasks::service::TaskService;
use node_tasks::table::{Selection, TableQuery};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(crate) fn router() -> OpenApiRouter<AppState> {
    node_http::routes![task_table => AnyProject(View), task_row => Task(View), spending => AnyProject(Cost)]
}

/// Lists tasks with their chips, time, cost, Git commit, parameters and metrics.
#[utoipa::path(get, path = "/v1/tasks:table", tag = "tasks", params(TableQuery),
    responses((status = 200, description = "A page", body = TaskTable)))]
async fn task_table(
    State(state): State<AppState>,
    Service(accounts): Service<Accounts>,
    Service(tasks): Service<Arc<TaskService>>,
    caller: Caller,
    Query(query): Query<TableQuery>,
) -> Result<Json<TaskTable>, ApiError> {
    let selection = Selection::new(query, &state, &caller).await?;
    accounts.query(move |accounts| tasks.table(selection, &caller, &|id| accounts.task_charges(id))).await.map(Json)
}

/// Returns a task's row of the table of runs.
#[utoipa::path(get, path = "/v1/tasks/{id}/row", tag = "tasks",
    params(("id" = String, Path, description = "The task's id")),
    responses((status = 200, description = "The row", body = TaskRow)))]
async fn task_row(
    Service(accounts): Service<Accounts>,
    Service(tasks): Service<Arc<TaskService>>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<TaskRow>, ApiError> {
    let id = task_id("id", &id)?;
    accounts.query(move |accounts| tasks.row(tasks.get(id)?, &caller, &|id| accounts.task_charges(id))).await.map(Json)
}

/// Filters and paging for the list of costs.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct SpendingQuery {
    /// A month such as `2026-01`, in the region's time zone, or `all`, which includes free runs. Default: the current one.
    pub month: Option<String>,
    /// Only what this project pays for.
    pub project: Option<String>,
    /// Only what this user submitted or ordered.
    pub user: Option<String>,
    /// Only objects of one of these comma-separated kinds.
    pub kind: Option<String>,
    /// Only objects with this name, including removed ones.
    pub name: Option<String>,
    /// Only the objects with these comma-separated ids.
    pub id: Option<String>,
    /// `true` adds the builds of environments that the selected objects have started.
    pub builds: Option<bool>,
    /// What an item stands for. Default: `item`.
    #[param(inline)]
    pub group_by: Option<SpendingGroup>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// Lists what the caller's projects have spent in a month, the most expensive first. Open runs are included.
#[utoipa::path(get, path = "/v1/costs", tag = "billing", params(SpendingQuery),
    responses((status = 200, description = "A page", body = SpendingView)))]
async fn spending(
    Service(accounts): Service<Accounts>,
    caller: Caller,
    Query(query): Query<SpendingQuery>,
) -> Result<Json<SpendingView>, ApiError> {
    accounts.query(move |accounts| accounts.spending(&caller, &query)).await.map(Json)
}
