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
use node_storage::tables::ARTIFACT_OWNERS;

/// Rows read at once while pruning.
const PRUNE_BATCH: usize = 1000;

/// Records uploads by project. A row's key is the digest and the project's name, and its value is the artifact's size.
#[derive(Clone)]
pub struct ProjectArtifacts {
    pub(crate) store: ArtifactStore,
    records: Records,
}

fn key(digest: &ContentDigest, project: &str) -> Vec<u8> {
    [&digest.0[..], project.as_bytes()].concat()
}

fn failed(error: StoreError) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the owners of artifacts: {error}"))
}

impl ProjectArtifacts {
    /// Creates the service.
    pub fn new(store: ArtifactStore, records: Records) -> Self {
        Self { store, records }
    }

    /// Whether `project` has uploaded this content.
    pub fn has(&self, project: &str, digest: &ContentDigest) -> Result<bool, ApiError> {
        Ok(self.records.get(ARTIFACT_OWNERS, &key(digest, project)).map_err(failed)?.is_some())
    }

    /// Records that `project` has uploaded this content. Durable on return.
    pub async fn add(&self, project: &str, digest: &ContentDigest, size_bytes: u64) -> Result<(), ApiError> {
        if self.has(project, digest)? {
            return Ok(());
        }
        let mut batch = RecordBatch::default();
        batch.put(ARTIFACT_OWNERS, &key(digest, project), &size_bytes.to_be_bytes());
        self.records.write(batch).await.unwrap_or(Err(StoreError::Stopped)).map_err(failed)
    }

    /// Stops counting artifacts for `project`, and forgets that it uploaded them. Blocking.
    pub(crate) fn remove(&self, project: &str, digests: &[ContentDigest]) -> Result<(), ApiError> {
        let mut batch = RecordBatch::default();
        for digest in digests {
            batch.delete(ARTIFACT_OWNERS, &key(digest, project));
            self.store.project_bytes().remove(project, digest);
        }
        self.records.write_blocking(batch).map_err(failed)
    }

    pub(crate) fn uploaders(&self, digest: &ContentDigest) -> Result<Vec<String>, ApiError> {
        // Project names are ASCII.
        let until = [&digest.0[..], &[0xff]].concat();
        let rows = self.records.scan(ARTIFACT_OWNERS, &digest.0, Some(&until), usize::MAX).map_err(failed)?;
        Ok(rows.iter().map(|(key, _)| String::from_utf8_lossy(&key[digest.0.len()..]).into_owned()).collect())
    }

    /// Removes the rows of artifacts that are no longer stored. Blocking.
    pub fn prune(&self) -> Result<(), StoreError> {
        self.each_upload(|key, digest, _| {
            if self.store.size(&digest).is_none() {
                let mut batch = RecordBatch::default();
                batch.delete(ARTIFACT_OWNERS, key);
                self.records.write_then(batch, drop);
            }
        })
    }

    /// Counts every stored upload for its project. Blocking.
    pub fn count_uploads(&self) -> Result<(), StoreError> {
        self.each_upload(|_, digest, project| self.store.count_for(project, digest))
    }

    /// Visits each row's key, digest and project.
    fn each_upload(&self, visit: impl Fn(&[u8], ContentDigest, &str)) -> Result<(), StoreError> {
        let mut from = Vec::new();
        loop {
            let rows = self.records.scan(ARTIFACT_OWNERS, &from, None, PRUNE_BATCH)?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            from = [last.as_slice(), &[0]].concat();
            for (key, _) in &rows {
                if let Some((digest, project)) = key.split_first_chunk() {
                    visit(key, ContentDigest(*digest), &String::from_utf8_lossy(project));
                }
            }
        }
    }
}

/// Whether `caller` may download an artifact, or use it as an input.
pub async fn may_read(state: &AppState, caller: &Caller, digest: &ContentDigest) -> Result<bool, ApiError> {
    if caller.rights().everywhere(Permission::Outputs) && caller.rights().everywhere(Permission::Logs) {
        return Ok(true);
    }
    let Some(artifacts) = state.extension::<ProjectArtifacts>() else { return Ok(false) };
    if let Some(ticket) = caller.ticket() {
        // The task's record is not enough: its origin could name any digest in it, and sign a ticket for itself.
        if !artifacts.store.names(ticket.task, digest) {
            return Ok(false);
        }
        let task = state.services().tasks()?.get(ticket.task).await?;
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
        let task = state.services().tasks()?.get(id).await;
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
