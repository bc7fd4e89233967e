//! `POST /v1/tasks/{id}/apps`: opens JupyterLab or TensorBoard in a browser.

use super::{enter, task_id};
use crate::apps::{App, Apps, Destination, launch};
use adapter_contract::attach::Target;
use axum::extract::State;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Uri, header};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Service};
use node_http::state::AppState;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An app to open.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OpenApp {
    /// The run must have it installed.
    app: App,
    /// The folder whose logs TensorBoard shows. Default: the run's folder.
    folder: Option<String>,
    /// The rank of a task on several servers. Default 0.
    rank: Option<u32>,
}

/// An app that is ready.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct AppLink {
    /// Signs in the first browser that opens it within five minutes.
    url: String,
}

/// Starts JupyterLab or TensorBoard in a running task unless it runs already, and returns a link to it. Needs the right to enter runs.
#[utoipa::path(post, path = "/v1/tasks/{id}/apps", tag = "tasks", request_body = OpenApp,
    params(("id" = String, Path, description = "The task's id, short id or name")),
    responses((status = 200, description = "The link", body = AppLink)))]
pub(super) async fn open(
    State(state): State<AppState>,
    apps: Result<Service<Apps>, ApiError>,
    caller: Caller,
    Path(id): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    Json(request): Json<OpenApp>,
) -> Result<Json<AppLink>, ApiError> {
    let Service(apps) = apps?;
    node_http::audited::note("app", request.app.name());
    let (portal, is_secure) = address_of_portal(&state, &uri, &headers)?;
    let site = apps.site(&portal, is_secure)?;

    let (exec, revoked) = enter(&state, &apps.streams, &caller, &id, request.rank, Target::Exec).await?;
    let launched = launch(exec, request.app, request.folder.as_deref().unwrap_or(".")).await?;

    let destination = Destination {
        task: task_id(&id)?,
        rank: request.rank.unwrap_or(0),
        port: launched.port,
        first_page: launched.first_page,
        user: caller.user().to_owned(),
    };
    Ok(Json(AppLink { url: apps.open(&site, destination, revoked) }))
}

/// The host and port at which the caller reaches this node, and whether with TLS. Behind a proxy, only `Origin` has them.
fn address_of_portal(state: &AppState, uri: &Uri, headers: &HeaderMap) -> Result<(Authority, bool), ApiError> {
    let parsed = |name| headers.get(name)?.to_str().ok()?.parse::<Uri>().ok();
    let address = parsed(header::ORIGIN).or_else(|| parsed(header::HOST)).unwrap_or_else(|| uri.clone());

    let authority = address.authority().ok_or_else(|| ApiError::parameter("Host", "expected the node's host name"))?;
    let is_secure = address.scheme_str().map_or(state.limits().tls(), |scheme| scheme == "https");
    Ok((authority.clone(), is_secure))
}
