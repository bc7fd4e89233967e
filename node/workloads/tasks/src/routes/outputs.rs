//! `/v1/tasks/{id}/artifacts`: the outputs of a task, under the names that its client verifies.

use super::tasks::task_id;
use crate::checkpoints::not_ready;
use crate::service::{TaskError, TaskService};
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use axum::http::HeaderMap;
use cpi::ids::{ContentDigest, TaskId};
use node_api::page::Page;
use node_api::problem::ApiError;
use node_api::tasks::ArtifactView;
use node_artifacts::names::{DOWNLOAD_WAIT, REQUEST_WAIT};
use node_http::extract::{Json, Path, Query, Service};
use serde::Deserialize;
use std::sync::Arc;
use tokio::time::Instant;
use utoipa::IntoParams;

/// Options for listing outputs.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ArtifactsQuery {
    /// Wait for outputs that are being fetched from another custodian. Returns `busy` if they have not arrived after 5
    /// s.
    #[serde(default)]
    pub wait: bool,
}

/// A header, since a node of 0.5.0 would refuse an unknown parameter.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
pub struct NamePreference {
    /// With `stored-names`, return the digests under which folders are stored. From 8 MiB on, those need not be a SHA-256:
    /// verify the archive by `/v1/artifacts/{digest}/chunks`. Otherwise the node first reads such a folder to hash it.
    #[param(rename = "Prefer")]
    prefer: Option<String>,
}

impl NamePreference {
    pub fn of(headers: &HeaderMap) -> Self {
        Self { prefer: headers.get("prefer").and_then(|value| value.to_str().ok()).map(str::to_owned) }
    }

    pub fn is_stored_names(&self) -> bool {
        self.prefer.iter().flat_map(|list| list.split(',')).any(|name| name.trim() == "stored-names")
    }
}

/// Lists a task's outputs, or those of an array's elements in a folder for each index. Download each from `/v1/artifacts/{digest}`.
#[utoipa::path(get, path = "/v1/tasks/{id}/artifacts", tag = "tasks",
    params(("id" = String, Path, description = "The task's id"), ArtifactsQuery, NamePreference),
    responses((status = 200, description = "The outputs", body = Page<ArtifactView>)))]
pub async fn artifacts(
    Service(service): Service<Arc<TaskService>>,
    Path(id): Path<String>,
    Query(query): Query<ArtifactsQuery>,
    headers: HeaderMap,
) -> Result<Json<Page<ArtifactView>>, ApiError> {
    let id = task_id(&id)?;
    let mut items = stored_outputs(&service, id, query.wait).await?;

    if !NamePreference::of(&headers).is_stored_names() && items.iter().any(is_large_folder) {
        // Only a folder that has arrived can be hashed.
        if !query.wait {
            items = stored_outputs(&service, id, true).await?;
        }

        // Only a client that sends `wait` expects `busy`.
        let deadline = Instant::now() + if query.wait { REQUEST_WAIT } else { DOWNLOAD_WAIT };
        for output in items.iter_mut().filter(|output| is_large_folder(output)) {
            name_by_sha256(&service, output, deadline).await?;
        }
    }

    let total = Some(items.len() as u64);
    Ok(Json(Page { items, next_page_token: None, total }))
}

async fn stored_outputs(service: &TaskService, id: TaskId, wait: bool) -> Result<Vec<ArtifactView>, TaskError> {
    let task = service.get(id)?;
    if task.array.is_some() {
        return service.array_artifacts(id, wait).await;
    }

    let is_old = matches!(service.check_retention(id), Err(TaskError::Expired { .. }));
    let store = &service.parts.store;
    let mut outputs = task.artifacts;
    for output in &mut outputs {
        let is_gone = |digest| store.is_discarded(id, &digest) || (is_old && store.size(&digest).is_none());
        output.expired = output.digest.parse().is_ok_and(is_gone);
    }

    if wait {
        service.await_results(id).await?;
    }
    Ok(outputs)
}

fn is_large_folder(output: &ArtifactView) -> bool {
    output.unpack_into.is_some() && output.size_bytes >= CHUNKED_BYTES_MIN && !output.expired
}

async fn name_by_sha256(service: &TaskService, output: &mut ArtifactView, deadline: Instant) -> Result<(), ApiError> {
    let name = output.digest.parse::<ContentDigest>().ok();
    let Some(name) = name.filter(|name| service.parts.store.is_named_by_manifest(name)) else { return Ok(()) };

    let sha256 = service.uploads().archive_name(name, deadline.saturating_duration_since(Instant::now())).await?;
    output.digest = sha256.ok_or_else(|| not_ready(format!("preparing the archive {}", output.path)))?.to_string();
    Ok(())
}
