//! The files of a running task. They are served only as downloads, so that no page of a run gets the portal's origin.

use super::enter;
use crate::Streams;
use adapter_contract::attach::Target;
use adapter_stream::Listing;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::Response;
use futures::StreamExt as _;
use node_api::problem::{ApiError, Code};
use node_api::streams::{RunFileView, RunFolderView};
use node_http::caller::Caller;
use node_http::extract::{Json, Path, Query, Service};
use node_http::state::AppState;
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;
use tokio_util::io::ReaderStream;
use utoipa::IntoParams;

const LISTING_BYTES_MAX: u64 = 8 << 20;
const PATH_BYTES_MAX: usize = 2048;

/// A path in a run.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct FileQuery {
    /// Absolute, or relative to the run's folder. Default: that folder.
    path: Option<String>,
    /// The rank of a task on several servers. Default 0.
    rank: Option<u32>,
}

impl FileQuery {
    fn path(&self) -> Result<String, ApiError> {
        match self.path.clone().unwrap_or_default() {
            path if path.len() > PATH_BYTES_MAX => Err(ApiError::parameter("path", "expected at most 2,048 bytes")),
            path => Ok(path),
        }
    }
}

fn broken(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Unavailable, format!("failed to read from the run: {error}"))
}

/// Lists a folder of a running task. Needs the right to enter runs.
#[utoipa::path(get, path = "/v1/tasks/{id}/folder", tag = "tasks",
    params(("id" = String, Path, description = "The task's id, short id or name"), FileQuery),
    responses((status = 200, description = "The entries", body = RunFolderView)))]
pub(super) async fn folder(
    State(state): State<AppState>,
    Service(streams): Service<Streams>,
    caller: Caller,
    Path(id): Path<String>,
    Query(query): Query<FileQuery>,
) -> Result<Json<RunFolderView>, ApiError> {
    let (stream, _) = enter(&state, &streams, &caller, &id, query.rank, Target::Folder { path: query.path()? }).await?;
    let mut json = Vec::new();
    stream.take(LISTING_BYTES_MAX).read_to_end(&mut json).await.map_err(broken)?;
    let listing: Listing = serde_json::from_slice(&json).map_err(broken)?;
    let mut view = RunFolderView::default();
    (view.path, view.truncated) = (listing.path, listing.truncated);
    for entry in listing.entries {
        let mut file = RunFileView {
            modified_at: jiff::Timestamp::from_second(entry.modified_s).unwrap_or_default().to_string(),
            ..Default::default()
        };
        (file.name, file.is_folder, file.size_bytes) = (entry.name, entry.is_folder, entry.size_bytes);
        view.entries.push(file);
    }
    Ok(Json(view))
}

/// Downloads a file of a running task, up to the length that it has now. Needs the right to enter runs.
#[utoipa::path(get, path = "/v1/tasks/{id}/file", tag = "tasks",
    params(("id" = String, Path, description = "The task's id, short id or name"), FileQuery),
    responses((status = 200, description = "The content", content_type = "application/octet-stream", body = String)))]
pub(super) async fn file(
    State(state): State<AppState>,
    Service(streams): Service<Streams>,
    caller: Caller,
    Path(id): Path<String>,
    Query(query): Query<FileQuery>,
) -> Result<Response, ApiError> {
    let (path, permit) = (query.path()?, node_http::stream::permit(&state)?);
    let (mut stream, revoked) =
        enter(&state, &streams, &caller, &id, query.rank, Target::File { path: path.clone() }).await?;
    let length = stream.read_u64().await.map_err(broken)?;
    let content = ReaderStream::with_capacity(stream, 64 << 10).take_until(revoked).map(move |piece| {
        let _held = &permit;
        piece
    });
    let mut response = node_http::download::download(path.rsplit('/').next().unwrap_or_default(), Vec::new());
    response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    *response.body_mut() = Body::from_stream(content);
    Ok(response)
}
