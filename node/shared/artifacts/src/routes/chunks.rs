//! `/v1/artifacts/{digest}/chunks`: uploads that resume, and the lists with which either side gets only what it lacks.

use super::{digest_of, readable_size, reusable_size};
use crate::chunked::upload::BodyReader;
use crate::names::parse_stated_sha256;
use crate::names::{REQUEST_WAIT, prove_sha256};
use crate::projects::ProjectArtifacts;
use crate::reads;
use crate::verify::ReadBudget;
use axum::body::Body;
use axum::extract::State;
use futures::{StreamExt as _, TryStreamExt as _};
use node_api::access::Permission;
use node_api::artifacts::UploadView;
use node_api::problem::{ApiError, Code};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use node_telemetry::spawn::spawn_blocking;
use serde::Deserialize;
use utoipa::IntoParams;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ListQuery {
    /// The length of the content.
    size_bytes: u64,
    /// The SHA-256 of the content, if `digest` is its list name. The node then hashes only the chunks.
    sha256: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RangeQuery {
    /// The `next_chunk` of the last response.
    from: u32,
    /// The index after the last chunk of this request.
    to: u32,
}

fn reader(body: Body) -> BodyReader {
    BodyReader::new(body.into_data_stream().map_err(std::io::Error::other).boxed())
}

/// Lists the chunks of an artifact in the format of an upload, so that a client can download only those that it lacks.
/// The list is empty for an artifact below 8 MiB, and may be so for a larger one that is named by its SHA-256. A folder's
/// archive may have chunks of any length up to 4 MiB.
#[utoipa::path(get, path = "/v1/artifacts/{digest}/chunks", tag = "artifacts",
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits")),
    responses((status = 200, description = "The list", body = String, content_type = "application/octet-stream")))]
pub async fn list(
    State(state): State<AppState>,
    caller: Caller,
    Service(artifacts): Service<ProjectArtifacts>,
    Path(digest): Path<String>,
) -> Result<Vec<u8>, ApiError> {
    let digest = digest_of(&digest)?;
    prove_sha256(&state, &caller, digest, REQUEST_WAIT).await?;
    readable_size(&state, &caller, &digest).await?.ok_or_else(|| super::absent(digest))?;
    let list = spawn_blocking(move || artifacts.store.list_for_client(&digest)).await;
    let list = list.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let list = list.map_err(|error| reads::problem(&digest.to_string(), &reads::classify(&error)))?;
    Ok(list.as_bytes().to_vec())
}

/// Begins or resumes an upload in chunks. The body lists them, each as its SHA-256 and its length in four big-endian
/// bytes. A chunk has at most 4 MiB and, unless it is the last, at least 256 KiB. Space and quota are checked here.
#[utoipa::path(post, path = "/v1/artifacts/{digest}/chunks", tag = "artifacts",
    request_body(content = String, content_type = "application/octet-stream"),
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits"), ListQuery),
    responses((status = 200, description = "The chunks to send", body = UploadView)))]
pub async fn begin_upload(
    State(state): State<AppState>,
    creator: Creator,
    Service(artifacts): Service<ProjectArtifacts>,
    Path(digest): Path<String>,
    query: Result<Query<ListQuery>, ApiError>,
    body: Body,
) -> Result<Json<UploadView>, ApiError> {
    let (digest, project) = (digest_of(&digest)?, creator.owner(&state, Permission::Submit)?.project.to_owned());
    let Query(query) = query?;
    if reusable_size(&state, &creator.caller, digest, &mut ReadBudget::default()).await?.is_some() {
        let view = UploadView { is_stored: true, ..Default::default() };
        return Ok(Json(view));
    }

    let sha256 = query.sha256.map(|text| parse_stated_sha256(&text, query.size_bytes)).transpose()?;
    Ok(Json(artifacts.begin_upload(project, digest, query.size_bytes, sha256, reader(body)).await?))
}

/// Continues an upload with the chunks from `from` up to `to`. The body has the missing ones among them, and may be
/// empty. The artifact is stored when `to` reaches the number of chunks. After a 409, send the list again.
#[utoipa::path(put, path = "/v1/artifacts/{digest}/chunks", tag = "artifacts",
    request_body(content = String, content_type = "application/octet-stream"),
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits"), RangeQuery),
    responses((status = 200, description = "The chunks were written", body = UploadView)))]
pub async fn continue_upload(
    State(state): State<AppState>,
    creator: Creator,
    Service(artifacts): Service<ProjectArtifacts>,
    Path(digest): Path<String>,
    query: Result<Query<RangeQuery>, ApiError>,
    body: Body,
) -> Result<Json<UploadView>, ApiError> {
    let (digest, project) = (digest_of(&digest)?, creator.owner(&state, Permission::Submit)?.project.to_owned());
    let Query(RangeQuery { from, to }) = query?;
    Ok(Json(artifacts.continue_upload(project, digest, (from as usize, to as usize), reader(body)).await?))
}
