//! Which projects an artifact belongs to. Knowing a digest gives no access: a caller reads an artifact only if one of its
//! projects uploaded the content or has a task with it.

use crate::ArtifactStore;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::ContentDigest;
use node_api::access::{Permission, Permissions};
use node_api::problem::{ApiError, Code};
use node_api::tasks::TaskView;
use node_http::caller::Caller;
use node_http::state::AppState;
use node_http::task_lookup::TaskLookup;
use node_storage::{Table, tables};
use std::sync::Arc;

/// The size of each upload, by digest and project.
const UPLOADS: Table<(ContentDigest, String), u64> = Table::plain(tables::ARTIFACT_OWNERS).skipping_damaged();

/// Records uploads by project.
#[derive(Clone)]
pub struct ProjectArtifacts {
    pub(crate) store: ArtifactStore,
    pub(crate) records: Records,
    pub(crate) sessions: Arc<crate::chunked::upload::Sessions>,
}

pub(crate) fn failed(error: StoreError) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the owners of artifacts: {error}"))
}

impl ProjectArtifacts {
    /// Creates the service.
    pub fn new(store: ArtifactStore, records: Records) -> Self {
        Self { store, records, sessions: Default::default() }
    }

    /// Whether `project` has uploaded this content.
    pub fn has(&self, project: &str, digest: &ContentDigest) -> Result<bool, ApiError> {
        Ok(UPLOADS.get(&self.records, &(*digest, project.to_owned())).map_err(failed)?.is_some())
    }

    /// Records that `project` has uploaded this content. Durable on return.
    pub async fn add(&self, project: &str, digest: &ContentDigest, size_bytes: u64) -> Result<(), ApiError> {
        if self.has(project, digest)? {
            return Ok(());
        }
        UPLOADS.store(&self.records, &(*digest, project.to_owned()), &size_bytes).await.map_err(failed)
    }

    /// Stops counting artifacts for `project`, and forgets that it uploaded them. Blocking.
    pub(crate) fn remove(&self, project: &str, digests: &[ContentDigest]) -> Result<(), ApiError> {
        let mut batch = RecordBatch::default();
        for digest in digests {
            UPLOADS.delete(&mut batch, &(*digest, project.to_owned()));
            self.store.project_bytes().remove(project, digest);
        }
        self.records.write_blocking(batch).map_err(failed)
    }

    /// The projects that have uploaded this content.
    pub fn uploaders(&self, digest: &ContentDigest) -> Result<Vec<String>, ApiError> {
        UPLOADS.rows(&self.records).within(digest).keys().map(|key| Ok(key.map_err(failed)?.1)).collect()
    }

    /// Removes the rows of artifacts that are no longer stored. Blocking.
    pub fn prune(&self) -> Result<(), StoreError> {
        self.sessions.drop_idle();
        crate::downloads::prune(&self.records, &self.store)?;
        self.prune_archive_names()?;
        self.prune_archive_indexes()?;
        for key in UPLOADS.rows(&self.records).keys() {
            let key = key?;
            if self.store.size(&key.0).is_none() {
                drop(UPLOADS.remove(&self.records, &key));
            }
        }
        Ok(())
    }

    /// Counts every stored upload for its project. Blocking.
    pub fn count_uploads(&self) -> Result<(), StoreError> {
        let mut uploads = UPLOADS.rows(&self.records).keys();
        uploads.try_for_each(|key| key.map(|(digest, project)| self.store.count_for(&project, digest)))
    }
}

/// Whether `caller` may download an artifact, or use it as an input.
pub async fn may_read(state: &AppState, caller: &Caller, digest: &ContentDigest) -> Result<bool, ApiError> {
    let artifacts = state.extension::<ProjectArtifacts>();
    let first_names = artifacts.map(|artifacts| artifacts.store.catalog().first_names(digest)).unwrap_or_default();
    for name in first_names {
        if may_read_named(state, caller, &name).await? {
            return Ok(true);
        }
    }
    may_read_named(state, caller, digest).await
}

/// Like [`may_read`], by one of the artifact's names.
async fn may_read_named(state: &AppState, caller: &Caller, digest: &ContentDigest) -> Result<bool, ApiError> {
    if caller.rights().everywhere(Permission::Outputs) && caller.rights().everywhere(Permission::Logs) {
        return Ok(true);
    }
    let Some(artifacts) = state.extension::<ProjectArtifacts>() else { return Ok(false) };
    if let Some(ticket) = caller.ticket() {
        // The task's record is not enough: its origin could name any digest in it, and sign a ticket for itself.
        if !artifacts.store.names(ticket.task, digest) {
            return Ok(false);
        }
        let task = state.service::<Arc<dyn TaskLookup>>()?.task(ticket.task)?;
        return Ok(reads_from(ticket.permissions, &task, &digest.to_string()));
    }
    // Whoever may submit in a project can have a task print the project's uploads.
    let reads = |project: &String| caller.may(Permission::Outputs, project) || caller.may(Permission::Submit, project);
    if artifacts.uploaders(digest)?.iter().any(reads) {
        return Ok(true);
    }
    let (text, tasks) = (digest.to_string(), artifacts.store.pins().tasks_with(digest));
    for id in tasks {
        tokio::task::coop::consume_budget().await;
        let task = state.service::<Arc<dyn TaskLookup>>()?.task(id);
        if task.is_ok_and(|task| reads_from(caller.rights().in_project(&task.project), &task, &text)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `held` allows reading a file of `task`. A file that is neither an output nor a log needs both permissions.
fn reads_from(held: Permissions, task: &TaskView, digest: &str) -> bool {
    let is_output = task.artifacts.iter().any(|file| file.digest == digest)
        || task.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.digest == digest);
    let is_log = task.ended_runs.iter().flat_map(|run| run.logs.iter().flatten()).any(|file| file.digest == digest);
    let (outputs, logs) = (held.has(Permission::Outputs), held.has(Permission::Logs));
    (is_output && outputs) || (is_log && logs) || (outputs && logs)
}

node_storage::stored_tables!(binary: UPLOADS);
