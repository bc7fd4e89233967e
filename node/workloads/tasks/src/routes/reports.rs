//! `/v1/tasks/{id}/reports`: the reports of a task's ended runs.

use super::tasks::task_id;
use crate::service::TaskService;
use node_api::page::Page;
use node_api::problem::ApiError;
use node_api::tasks::report::RunReportView;
use node_http::extract::{Json, Path, Query, Service};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReportsQuery {
    /// The digest of an entry of `kept` to fetch from its region. The response is `busy` until it has arrived; then
    /// download it from `/v1/artifacts/{digest}`.
    fetch: Option<String>,
}

/// Lists the ended runs that have something to report: outputs not delivered as asked, limits hit, or files left behind.
#[utoipa::path(get, path = "/v1/tasks/{id}/reports", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), ReportsQuery),
    responses((status = 200, description = "The reports, oldest first", body = Page<RunReportView>)))]
pub async fn run_reports(
    Service(tasks): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    Query(query): Query<ReportsQuery>,
) -> Result<Json<Page<RunReportView>>, ApiError> {
    let fetch = query.fetch.as_deref().map(str::parse).transpose();
    let fetch = fetch.map_err(|_| ApiError::parameter("fetch", "expected `sha256:` and 64 hexadecimal digits"))?;
    let items = tasks.reports(task_id(&id)?, fetch).await?;
    if let Some(digest) = fetch.map(|digest| digest.to_string())
        && items.iter().flat_map(|report| &report.kept).all(|kept| kept.digest != digest)
    {
        return Err(ApiError::not_found(format!("kept archive {digest}")));
    }
    Ok(Json(Page { total: Some(items.len() as u64), items, next_page_token: None }))
}
