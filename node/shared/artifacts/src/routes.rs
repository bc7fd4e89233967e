//! `/v1/artifacts`: streaming upload and download by content digest.

mod chunks;

use crate::Artifacts;
use crate::downloads::Receipt;
use crate::intake::StreamName;
use crate::names::{DOWNLOAD_WAIT, REQUEST_WAIT, prove_sha256};
use crate::projects::{ProjectArtifacts, may_read};
use crate::reads;
use crate::verify::ReadBudget;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cpi::ids::ContentDigest;
use futures::{StreamExt as _, TryStreamExt as _};
use node_api::access::Permission;
use node_api::artifacts::{DIGESTS_MAX, DigestList, EXPLICIT_RECEIPT, MissingArtifacts, StoredView};
use node_api::problem::{ApiError, Code};
use node_http::caller::{Caller, Creator};
use node_http::extract::{Json, Path, Query};
use node_http::state::AppState;
use node_http::task_lookup::TaskLookup;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

/// A failed read ends the connection this much later, so that the bytes before it still reach the client.
const FLUSH_TIME: std::time::Duration = std::time::Duration::from_millis(200);

fn digest_of(text: &str) -> Result<ContentDigest, ApiError> {
    text.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("digest", error.to_string()))
}

async fn store(
    state: &AppState,
    project: &str,
    body: Body,
    name: StreamName,
) -> Result<(ContentDigest, u64), ApiError> {
    let length = body.size_hint().lower();
    let pieces = body.into_data_stream().map_err(std::io::Error::other).boxed();
    let service = state.service::<Arc<Artifacts>>()?;
    let put = |pieces| service.put(pieces, name);
    let Some(artifacts) = state.extension::<ProjectArtifacts>() else { return put(pieces).await };
    // This only evicts. The upload fails by itself if it does not fit.
    let _ = artifacts.store.check_limit(length);
    let (digest, size_bytes) = artifacts.store.project_bytes().upload(project, length, pieces, put).await?;
    artifacts.add(project, &digest, size_bytes).await?;
    artifacts.store.add_to_scope(artifacts.store.scope(project), &digest);
    Ok((digest, size_bytes))
}

/// The size of an artifact, if it is stored and the caller may read it.
async fn readable_size(state: &AppState, caller: &Caller, digest: &ContentDigest) -> Result<Option<u64>, ApiError> {
    let service = state.service::<Arc<Artifacts>>()?;
    Ok(if may_read(state, caller, digest).await? { service.size(digest) } else { None })
}

/// Like [`readable_size`], if the stored bytes are good enough that the caller need not send them.
async fn reusable_size(
    state: &AppState,
    caller: &Caller,
    digest: ContentDigest,
    budget: &mut ReadBudget,
) -> Result<Option<u64>, ApiError> {
    let size = readable_size(state, caller, &digest).await?;
    let Some(artifacts) = state.extension::<ProjectArtifacts>().filter(|_| size.is_some()) else { return Ok(size) };

    let store = artifacts.store.clone();
    let mut left = *budget;
    let verify = move || (store.verify_for_reuse(&digest, &mut left), left);
    let verified = node_telemetry::spawn::spawn_blocking(verify).await;
    let (is_intact, left) = verified.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;

    *budget = left;
    Ok(size.filter(|_| is_intact))
}

/// Uploads an artifact under its digest. Content that does not match the digest is refused. Idempotent; a stored
/// copy that is corrupt is replaced.
#[utoipa::path(put, path = "/v1/artifacts/{digest}", tag = "artifacts",
    request_body(content = String, content_type = "application/octet-stream"),
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits")),
    responses(
        (status = 201, description = "Stored", body = StoredView),
        (status = 200, description = "Already stored", body = StoredView)))]
pub async fn put(
    State(state): State<AppState>,
    creator: Creator,
    Path(digest): Path<String>,
    body: Body,
) -> Result<(StatusCode, Json<StoredView>), ApiError> {
    let expected = digest_of(&digest)?;
    let project = creator.owner(&state, Permission::Submit)?.project;
    // Anyone else must send the content, even if another project has stored it.
    if let Some(size_bytes) = reusable_size(&state, &creator.caller, expected, &mut ReadBudget::unlimited()).await? {
        return Ok((StatusCode::OK, Json(StoredView { digest, size_bytes })));
    }
    let (_, size_bytes) = store(&state, project, body, StreamName::Sha256(Some(expected))).await?;
    Ok((StatusCode::CREATED, Json(StoredView { digest, size_bytes })))
}

/// The server closes a connection whose request body was not read, as when [`put`] has the artifact already. Without
/// this header, a client may send its next request on that connection and lose it.
async fn announce_close(request: Request, next: Next) -> Response {
    let names_digest = request.uri().path().strip_prefix("/v1/artifacts/").is_some_and(|rest| digest_of(rest).is_ok());
    let is_upload = names_digest && request.method() == Method::PUT && request.version() == Version::HTTP_11;

    let mut response = next.run(request).await;
    if is_upload && response.status() != StatusCode::CREATED {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct UploadQuery {
    /// Store content of 8 MiB or more under its list name, and return that. Other regions then hash it once, not twice.
    #[serde(default)]
    stored_names: bool,
}

/// Uploads an artifact and returns its digest.
#[utoipa::path(post, path = "/v1/artifacts", tag = "artifacts", params(UploadQuery),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 201, description = "Stored", body = StoredView)))]
pub async fn post(
    State(state): State<AppState>,
    creator: Creator,
    Query(query): Query<UploadQuery>,
    body: Body,
) -> Result<(StatusCode, Json<StoredView>), ApiError> {
    let name = if query.stored_names { StreamName::Listed } else { StreamName::Sha256(None) };
    let (digest, size_bytes) = store(&state, creator.owner(&state, Permission::Submit)?.project, body, name).await?;
    Ok((StatusCode::CREATED, Json(StoredView { digest: digest.to_string(), size_bytes })))
}

/// Returns those of the given artifacts that the caller must upload before a task can use them.
#[utoipa::path(post, path = "/v1/artifacts:missing", tag = "artifacts", request_body = DigestList,
    responses((status = 200, description = "The artifacts to upload", body = MissingArtifacts)))]
pub async fn missing(
    State(state): State<AppState>,
    caller: Caller,
    Json(DigestList { digests }): Json<DigestList>,
) -> Result<Json<MissingArtifacts>, ApiError> {
    if digests.len() > DIGESTS_MAX {
        return Err(ApiError::parameter("digests", format!("expected at most {DIGESTS_MAX}")));
    }
    let mut missing = Vec::new();
    let mut budget = ReadBudget::default();
    for digest in digests {
        tokio::task::coop::consume_budget().await;
        if reusable_size(&state, &caller, digest_of(&digest)?, &mut budget).await?.is_none() {
            missing.push(digest);
        }
    }
    Ok(Json(MissingArtifacts { missing, takes_list_names: true }))
}

/// Reports that the caller has saved the whole of these artifacts. A task's results expire only after its owner has
/// received them. Digests that the caller may not read are ignored.
#[utoipa::path(post, path = "/v1/artifacts:received", tag = "artifacts", request_body = DigestList,
    responses((status = 204, description = "Recorded")))]
pub async fn received(
    State(state): State<AppState>,
    caller: Caller,
    Json(DigestList { digests }): Json<DigestList>,
) -> Result<StatusCode, ApiError> {
    if digests.len() > DIGESTS_MAX {
        return Err(ApiError::parameter("digests", format!("expected at most {DIGESTS_MAX}")));
    }

    let mut readable = Vec::new();
    for digest in &digests {
        let digest = digest_of(digest)?;
        if may_read(&state, &caller, &digest).await? {
            readable.push(digest);
        }
    }
    note_receipt(state.service::<ProjectArtifacts>()?.clone(), caller, readable).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn note_receipt(
    artifacts: ProjectArtifacts,
    caller: Caller,
    digests: Vec<ContentDigest>,
) -> Result<(), ApiError> {
    let ticket_task = caller.ticket().map(|ticket| ticket.task);
    let receipt = Receipt { user: caller.user(), ticket_task, at_ms: node_api::time::now_ms() };
    artifacts.store.note_received(&artifacts.records, &digests, receipt).await.map_err(crate::projects::failed)
}

fn prefers_explicit_receipt(headers: &HeaderMap) -> bool {
    let lists = headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|name| name.trim() == EXPLICIT_RECEIPT)
}

/// The response to a download of something that is not here, or that the caller may not read.
fn absent(digest: ContentDigest) -> ApiError {
    ApiError::not_found(format!("artifact {digest}")).hint(
        "It may have expired, or been deleted or lost. For a task's file, `causeway result show TASK` says which.",
    )
}

/// Checks whether an artifact is stored and returns its size.
#[utoipa::path(head, path = "/v1/artifacts/{digest}", tag = "artifacts",
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits")),
    responses((status = 200, description = "The artifact is stored; `Content-Length` is its size")))]
pub async fn head(
    State(state): State<AppState>,
    caller: Caller,
    Path(digest): Path<String>,
) -> Result<Response, ApiError> {
    let digest = digest_of(&digest)?;
    // A client that receives 404 meanwhile uploads no more than the list.
    let _ = prove_sha256(&state, &caller, digest, REQUEST_WAIT).await;
    let size = reusable_size(&state, &caller, digest, &mut ReadBudget::default()).await?;
    let size = size.ok_or_else(|| ApiError::not_found(format!("artifact {digest}")))?;
    let mut response = StatusCode::OK.into_response();
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(size));
    Ok(response)
}

/// Downloads an artifact. Use `Range: bytes=N-` to resume, and `bytes=N-M` for a part. It counts as received once one
/// response has carried all of it. Otherwise, and with `Prefer: explicit-receipt`, call `/v1/artifacts:received`.
#[utoipa::path(get, path = "/v1/artifacts/{digest}", tag = "artifacts",
    params(("digest" = String, Path, description = "`sha256:` and 64 hexadecimal digits"),
        ("Range" = Option<String>, Header, description = "`bytes=N-`: start at byte N; `bytes=N-M`: and end with byte M")),
    responses(
        (status = 200, description = "The content", body = String, content_type = "application/octet-stream"),
        (status = 206, description = "The range", body = String, content_type = "application/octet-stream")))]
pub async fn get(
    State(state): State<AppState>,
    caller: Caller,
    Path(digest): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let digest = digest_of(&digest)?;
    let service = state.service::<Arc<Artifacts>>()?;
    let absent = || absent(digest);
    prove_sha256(&state, &caller, digest, DOWNLOAD_WAIT).await?;
    if !may_read(&state, &caller, &digest).await? {
        return Err(node_http::audited::hidden_if(service.size(&digest).is_some(), absent()));
    }
    let mut content = service.open(&digest).await?.ok_or_else(absent)?;
    note_download(&state, &digest);

    let size = content.size_bytes();
    let (from, end) = range_of(&headers, size)?;
    content.skip_to(from);
    let is_receipt = from == 0 && end == size && !prefers_explicit_receipt(&headers);
    let mut receiver = state.extension::<ProjectArtifacts>().filter(|_| is_receipt).map(|it| (it.clone(), caller));
    let store = state.extension::<ProjectArtifacts>().map(|it| it.store.clone());
    let note_failure = move |error: &std::io::Error| store.iter().for_each(|store| store.note_failure(&digest, error));

    // Only a failure before the headers can be described. A client whose body breaks resumes, and then gets this one.
    let first = content.read().await.inspect_err(&note_failure);
    let first = first.map_err(|error| reads::problem(&digest.to_string(), &reads::classify(&error)))?;
    let rest = content.into_stream().inspect_err(note_failure).or_else(|error| async move {
        tokio::time::sleep(FLUSH_TIME).await;
        Err::<bytes::Bytes, _>(error)
    });

    let pieces = futures::stream::iter(first.map(Ok)).chain(rest).scan(end - from, move |left, piece| {
        let is_wanted = *left > 0;
        let piece = piece.map(|mut piece| {
            piece.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= piece.len() as u64;
            piece
        });
        // If the receipt is lost, the result is only kept longer.
        if let Some((artifacts, caller)) = receiver.take_if(|_| *left == 0) {
            node_telemetry::spawn::spawn_task(note_receipt(artifacts, caller, vec![digest]));
        }
        std::future::ready(is_wanted.then_some(piece))
    });
    let (body, is_partial) = (Body::from_stream(pieces), from > 0 || end < size);
    let status = if is_partial { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    let mut response = (status, body).into_response();
    let out = response.headers_mut();
    out.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    // Otherwise a browser would run it as a script of the portal's origin.
    out.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    out.insert(header::CONTENT_LENGTH, HeaderValue::from(end - from));
    out.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    if let Ok(tag) = HeaderValue::from_str(&format!("\"{digest}\"")) {
        out.insert(header::ETAG, tag);
    }
    if is_partial && let Ok(range) = HeaderValue::from_str(&format!("bytes {from}-{}/{size}", end.saturating_sub(1))) {
        out.insert(header::CONTENT_RANGE, range);
    }
    Ok(response)
}

/// Adds the content and a project that has it to the call's audit record.
fn note_download(state: &AppState, digest: &ContentDigest) {
    node_http::audited::note("digest", digest.to_string());
    let Some(artifacts) = state.extension::<ProjectArtifacts>() else { return };

    let mut project = artifacts.uploaders(digest).unwrap_or_default().pop();
    if project.is_none()
        && let Some(id) = artifacts.store.tasks_with(digest).pop_first()
        && let Some(tasks) = state.extension::<Arc<dyn TaskLookup>>()
    {
        project = tasks.task(id).ok().map(|task| task.project);
    }
    node_http::audited::note("project", project);
}

/// Returns the offsets at which the requested range starts and ends. Suffixes and lists of ranges get the whole artifact.
fn range_of(headers: &HeaderMap, size: u64) -> Result<(u64, u64), ApiError> {
    let parse = |text: &str| -> Option<(u64, u64)> {
        let (from, last) = text.strip_prefix("bytes=")?.split_once('-')?;
        let from: u64 = from.parse().ok()?;
        if last.is_empty() {
            return Some((from, size));
        }
        let last: u64 = last.parse().ok()?;
        (from <= last && from < size).then_some((from, last.saturating_add(1).min(size)))
    };
    match headers.get(header::RANGE).and_then(|value| value.to_str().ok()).and_then(parse) {
        None => Ok((0, size)),
        Some((from, end)) if from <= size => Ok((from, end)),
        Some(_) => Err(ApiError::parameter("Range", format!("expected a start offset of at most {size}"))),
    }
}

/// The routes of this feature. Uploads are streams of any length; the store enforces their limit.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        put => AnyProject(Submit),
        get => Region(Catalog),
        head => AnyProject(Submit),
        post => AnyProject(Submit),
        chunks::list => Region(Catalog),
        chunks::begin_upload => AnyProject(Submit),
        chunks::continue_upload => AnyProject(Submit),
    ]
    .layer(axum::middleware::from_fn(announce_close))
    .layer(axum::extract::DefaultBodyLimit::disable())
    .merge(node_http::routes![
        missing => AnyProject(Submit),
        received => Region(Catalog),
        crate::engine::routes::claim => Region(Adapters),
        crate::engine::routes::empty => Region(Adapters),
    ])
}
