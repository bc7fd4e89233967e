//! Large uploads under their *list names*, and the way from a SHA-256 to them.
//!
//! A SHA-256 can be computed only in order, and only from all bytes. A list name covers the digests of a file's chunks
//! instead, so a node that checks each new chunk, on any core, has proved it (`ChunkList::name`).
//!
//! The name also covers the SHA-256 that the uploader has stated. That is passed on to workers and runners, which check
//! it, and it is otherwise not trusted. If a caller asks for the file by that SHA-256, the node hashes the file once, and
//! gives it a second name.

use crate::layout::Form;
use crate::projects::{ProjectArtifacts, failed, may_read};
use crate::reads;
use crate::store::ArtifactStore;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;
use node_http::state::AppState;
use node_storage::{Table, tables};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for a file to be hashed. The hashing goes on, so a repeated request succeeds.
pub const REQUEST_WAIT: Duration = Duration::from_secs(5);
pub(crate) const DOWNLOAD_WAIT: Duration = Duration::from_secs(24 * 3600);

/// What a task's input or a dataset would be called without list names. The rows outlast the artifacts, as the records of
/// where those were do.
const SHA256_NAMES: Table<ContentDigest, ContentDigest> =
    Table::plain(tables::PLACE_NOTES).under(b"n").skipping_damaged();

impl ArtifactStore {
    /// The SHA-256 that was stated for an artifact, if `digest` is its list name.
    pub fn stated_sha256(&self, digest: &ContentDigest) -> Option<ContentDigest> {
        match self.catalog().get(digest)?.form {
            Form::Listed(sha256) => Some(sha256),
            Form::File | Form::Folder(..) => None,
        }
    }

    /// The SHA-256 that a reader of the artifact should expect.
    pub fn expected_sha256(&self, digest: ContentDigest) -> ContentDigest {
        self.stated_sha256(&digest).unwrap_or(digest)
    }
}

/// Checks the parameter `sha256` of an upload of `size_bytes`.
pub(crate) fn parse_stated_sha256(text: &str, size_bytes: u64) -> Result<ContentDigest, ApiError> {
    let refused = |why: String| ApiError::parameter("sha256", why);
    if size_bytes < CHUNKED_BYTES_MIN {
        return Err(refused(format!("only content of at least {CHUNKED_BYTES_MIN} bytes has a list name")));
    }
    text.parse().map_err(|error: cpi::ids::ParseIdError| refused(error.to_string()))
}

impl ProjectArtifacts {
    /// Records what `name` would be called without list names. Durable on return.
    pub async fn note_sha256_name(&self, name: ContentDigest, sha256: ContentDigest) -> Result<(), ApiError> {
        if self.sha256_name(&name)? == Some(sha256) {
            return Ok(());
        }
        SHA256_NAMES.store(&self.records, &name, &sha256).await.map_err(failed)
    }

    pub fn sha256_name(&self, name: &ContentDigest) -> Result<Option<ContentDigest>, ApiError> {
        SHA256_NAMES.get(&self.records, name).map_err(failed)
    }
}

/// Makes a file that the caller may read under its list name readable under `sha256` too, if that is its SHA-256.
pub async fn prove_sha256(
    state: &AppState,
    caller: &Caller,
    sha256: ContentDigest,
    wait: Duration,
) -> Result<(), ApiError> {
    let Some(artifacts) = state.extension::<ProjectArtifacts>() else { return Ok(()) };
    let store = &artifacts.store;
    if store.has(&sha256) && may_read(state, caller, &sha256).await? {
        return Ok(());
    }

    for (name, summary) in store.catalog().matching(|summary| summary.form == Form::Listed(sha256)) {
        if !may_read(state, caller, &name).await? {
            continue;
        }

        let hash = async {
            let turn = Arc::clone(&summary.naming).lock_owned().await;
            let store = store.clone();
            let named = spawn_blocking(move || {
                let _turn = turn;
                store.as_archive(&name)
            });
            named.await.unwrap_or_else(|error| Err(io::Error::from(error)))
        };
        match tokio::time::timeout(wait, hash).await {
            Ok(Ok(named)) if named.digest == sha256 => break,
            Ok(Ok(_)) => tracing::warn!(digest = %name, stated = %sha256, "an upload does not have its stated SHA-256"),
            Ok(Err(error)) => return Err(reads::problem(&sha256.to_string(), &reads::classify(&error))),
            Err(_) => {
                let busy =
                    ApiError::new(Code::Busy, format!("the node is checking that {name} has the SHA-256 {sha256}"));
                return Err(busy
                    .reason(ReasonCode::Busy)
                    .hint("Repeat the request, or use the first of these digests."));
            }
        }
    }
    Ok(())
}

node_storage::stored_tables!(binary: SHA256_NAMES);
