//! `GET /v1/tasks` and `/v1/tasks:counts`.

use crate::service::TaskService;
use crate::service::list::Search;
use axum::extract::State;
use node_api::access::Permission;
use node_api::page::Page;
use node_api::problem::ApiError;
use node_api::tasks::{TaskCounts, TaskQuery, TaskView};
use node_http::caller::Caller;
use node_http::extract::{Json, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Declares a query with the filters of the task list and further fields. A query string cannot be flattened.
macro_rules! filters {
    ($name:ident { $($more:tt)* }) => {
        /// The filters of the task list.
        #[derive(Debug, Deserialize, IntoParams)]
        #[into_params(parameter_in = Query)]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            /// Only tasks in one of these comma-separated states; also `open` and `ended`. Other names are refused.
            state: Option<String>,
            /// Only tasks of this principal.
            principal: Option<String>,
            /// Only tasks of this project.
            project: Option<String>,
            /// Only tasks whose name starts with this prefix.
            name: Option<String>,
            /// Only tasks placed in this region.
            region: Option<String>,
            /// Only tasks whose name contains this text, in any case. From six characters on, the id is searched too.
            q: Option<String>,
            /// Only tasks submitted at or after this time, in RFC 3339.
            submitted_after: Option<String>,
            /// Only tasks submitted before this time, in RFC 3339.
            submitted_before: Option<String>,
            /// Only the elements of this array, by its id, short id or name. Without it, elements are left out.
            array: Option<String>,
            $($more)*
        }

        impl $name {
            pub(crate) async fn filters(self, app: &AppState, caller: &Caller) -> Result<(TaskQuery, Search), ApiError> {
                let Self { state, principal, project, name, region, q, submitted_after, submitted_before, array, .. } = self;
                let array = match array {
                    Some(text) => Some(app.service::<Arc<TaskService>>()?.resolve_visible(&text, caller, project.as_deref()).await?),
                    None => None,
                };
                let viewer = (!caller.rights().everywhere(Permission::View)).then(|| caller.rights().clone());
                let search = Search {
                    text: q.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()),
                    from_ms: unix_ms("submitted_after", submitted_after)?,
                    until_ms: unix_ms("submitted_before", submitted_before)?,
                    array,
                    has_elements: false,
                };
                Ok((TaskQuery { state, principal, project, name, region, viewer, ..TaskQuery::default() }, search))
            }
        }
    };
}

filters!(CountsQuery {});
filters!(ListQuery {
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<u32>,
    /// `next_page_token` from the previous page.
    page_token: Option<String>,
});

filters!(TableQuery {
    /// Only the replicas of this service, including those that have ended.
    pub service: Option<String>,
    /// Only the starts of this workspace.
    pub workspace: Option<String>,
    /// `false` leaves out the builds of environments and the replicas of services.
    pub parts: Option<bool>,
    /// `false` leaves `sums` empty, which is faster if many tasks match.
    pub sums: Option<bool>,
    /// `name`, `state`, `chips`, `time`, `cost`, `commit`, `submitted`, `index`, `metrics.NAME`, `parameters.NAME`, or
    /// the name of a metric or parameter alone. A leading `-` puts the largest first. Default: the newest first.
    /// A metric or a parameter lists the elements of arrays in their place, and a metric puts successful runs first.
    pub order_by: Option<String>,
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub limit: Option<usize>,
    /// `next_page_token` from the previous page.
    pub page_token: Option<String>,
});

fn unix_ms(parameter: &str, time: Option<String>) -> Result<Option<i64>, ApiError> {
    let wrong = |_| ApiError::parameter(parameter, "expected a time in RFC 3339, such as 2026-01-31T08:00:00Z");
    time.map(|time| time.parse().map(jiff::Timestamp::as_millisecond).map_err(wrong)).transpose()
}

/// Lists the tasks at this node that the caller may view, newest first.
#[utoipa::path(get, path = "/v1/tasks", tag = "tasks", params(ListQuery),
    responses((status = 200, description = "A page", body = Page<TaskView>)))]
pub async fn list(
    State(state): State<AppState>,
    service: Result<Service<Arc<TaskService>>, ApiError>,
    caller: Caller,
    Query(mut query): Query<ListQuery>,
) -> Result<Json<Page<TaskView>>, ApiError> {
    let (limit, page_token) = (query.limit, query.page_token.take());
    if limit.is_some_and(|limit| !(1..=1000).contains(&limit)) {
        return Err(ApiError::parameter("limit", "expected 1 to 1000"));
    }
    let (query, search) = query.filters(&state, &caller).await?;
    let query = TaskQuery { limit, page_token, ..query };
    let page = service?.0.read_blocking(move |service| service.search(&query, &search)).await?;
    Ok(Json(Page { items: page.tasks, next_page_token: page.next_page_token, total: page.total }))
}

/// Counts the tasks at this node that the caller may view, by state.
#[utoipa::path(get, path = "/v1/tasks:counts", tag = "tasks", params(CountsQuery),
    responses((status = 200, description = "The counts", body = TaskCounts)))]
pub async fn counts(
    State(state): State<AppState>,
    Service(service): Service<Arc<TaskService>>,
    caller: Caller,
    Query(query): Query<CountsQuery>,
) -> Result<Json<TaskCounts>, ApiError> {
    let (query, search) = query.filters(&state, &caller).await?;
    service.read_blocking(move |service| service.counts(&query, &search)).await.map(Json)
}
