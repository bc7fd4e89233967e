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
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a request waits for a file to be hashed. The hashing goes on, so a repeated request succeeds.
pub const REQUEST_WAIT: Duration = Duration::from_secs(5);
/// How long a request waits whose client would not repeat it.
pub const DOWNLOAD_WAIT: Duration = Duration::from_secs(24 * 3600);

/// The SHA-256 of a task's input or output, or of a dataset, that has another name. The rows outlast the artifacts, as the records of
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

    /// The SHA-256 that a reader of the artifact should expect. That of a folder is known once it is laid out for a run.
    pub fn expected_sha256(&self, digest: ContentDigest) -> ContentDigest {
        let of_archive = || self.catalog().get(&digest)?.archive_sha256.get().copied();
        self.stated_sha256(&digest).or_else(of_archive).unwrap_or(digest)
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

/// Makes what the caller may read under a list name or a manifest's name readable under `sha256` too, if that is its
/// SHA-256.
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

    let listed = store.catalog().matching(|summary| summary.form == Form::Listed(sha256));
    let mut names: BTreeSet<ContentDigest> = listed.into_iter().map(|(name, _)| name).collect();
    names.extend(store.catalog().first_names(&sha256));

    for name in names {
        if !may_read(state, caller, &name).await? {
            continue;
        }

        match store.archive_within(name, wait).await.map_err(|error| reads::problem(&sha256.to_string(), &error))? {
            Some(named) if named.digest == sha256 => break,
            Some(_) => tracing::warn!(digest = %name, stated = %sha256, "an upload does not have its stated SHA-256"),
            None => {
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
