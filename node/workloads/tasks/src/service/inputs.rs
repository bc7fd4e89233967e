//! Checks and pins the artifacts that a task's inputs consist of: its files, and the manifests and parts of its folders.

use super::TaskService;
use super::error::TaskError;
use adapter_files::folder::PARTS_MAX;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskSpec;
use cpi::task::job::{FolderInput, TaskDocument};
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::{FolderError, PinOwner};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;

/// One artifact of an input.
pub(crate) struct InputArtifact<'a> {
    /// The input's path.
    pub path: &'a str,
    pub digest: ContentDigest,
    /// The length that the document or the manifest states.
    pub size_bytes: Option<u64>,
}

impl InputArtifact<'_> {
    pub fn missing(&self) -> TaskError {
        TaskError::InputMissing { path: self.path.to_owned(), digest: self.digest.to_string() }
    }
}

fn files(spec: &TaskSpec) -> impl Iterator<Item = InputArtifact<'_>> {
    let inputs = spec.inputs.iter();
    inputs
        .filter_map(|file| Some(InputArtifact { path: &file.path, digest: file.digest?, size_bytes: file.size_bytes }))
}

fn manifest(folder: &FolderInput) -> InputArtifact<'_> {
    InputArtifact { path: &folder.path, digest: folder.digest, size_bytes: None }
}

pub(super) fn unreadable_uploads(error: node_api::problem::ApiError) -> TaskError {
    TaskError::Refused(Reason::new(ReasonCode::Internal, error.detail))
}

/// The artifacts that the document itself names.
pub(crate) fn named_inputs(spec: &TaskDocument) -> Vec<InputArtifact<'_>> {
    files(spec).chain(spec.job.folders.iter().map(manifest)).collect()
}

impl TaskService {
    /// Why a task's run waits for a store, if it does.
    pub(super) async fn store_wait(&self, id: TaskId) -> Option<Reason> {
        // Such a run has reported progress, so most tasks cost no call.
        self.latest_progress(id)?;

        let provider = self.find(id).ok()?.custody.binding.as_ref()?.provider;
        let cause = self.parts.store.outage_at(&self.parts.mesh, provider, id).await?;
        Some(Reason::new(ReasonCode::WaitingForInputs, cause))
    }

    /// The artifacts that the manifests of the document's folders name. Its errors reveal what the manifests contain, so
    /// check first that the caller may read them.
    pub(crate) fn folder_parts<'a>(&self, spec: &'a TaskDocument) -> Result<Vec<InputArtifact<'a>>, TaskError> {
        let mut all = Vec::new();
        for folder in &spec.job.folders {
            let parts = self.parts.store.folder_parts(folder).map_err(|error| match error {
                FolderError::Missing => manifest(folder).missing(),
                error => TaskError::Refused(error.reason(folder)),
            })?;
            let part = |(digest, size)| InputArtifact { path: &folder.path, digest, size_bytes: Some(size) };
            all.extend(parts.parts().map(part));
            if all.len() > PARTS_MAX {
                let why = format!("the folders of one task may have at most {PARTS_MAX} parts together");
                return Err(TaskError::Refused(Reason::new(ReasonCode::InvalidTask, why)));
            }
        }
        Ok(all)
    }

    /// Checks that all artifacts of the inputs are in the store and have their stated sizes, and returns them.
    pub(super) fn find_inputs(&self, spec: &TaskDocument) -> Result<Vec<ContentDigest>, TaskError> {
        if let Some(input) = spec.inputs.iter().find(|input| input.digest.is_none()) {
            return Err(TaskError::InputMissing { path: input.path.clone(), digest: "its content".to_owned() });
        }
        let check = |input: InputArtifact<'_>| match self.parts.store.size(&input.digest) {
            Some(size) if input.size_bytes.is_none_or(|stated| stated == size) => Ok(input.digest),
            _ => Err(input.missing()),
        };
        named_inputs(spec).into_iter().chain(self.folder_parts(spec)?).map(check).collect()
    }

    /// Keeps a workspace's uploaded inputs until [`Self::retain_workspace_pins`] leaves out the returned pin. `pin` is the
    /// earlier one for the same inputs, if there is one.
    pub async fn pin_workspace(&self, pin: Option<TaskId>, spec: &TaskDocument) -> Result<TaskId, TaskError> {
        self.pin_template(Some(pin.unwrap_or_else(node_artifacts::ArtifactStore::new_workspace_pin)), spec).await
    }

    /// Removes the pins of all other workspaces.
    pub async fn retain_workspace_pins(&self, pins: &std::collections::BTreeSet<TaskId>) -> Result<(), TaskError> {
        let store = self.parts.store.clone();
        let mut unused = store.workspace_pins();
        unused.retain(|pin| !pins.contains(pin));

        let unpinned = spawn_blocking(move || unused.into_iter().try_for_each(|pin| store.unpin_lasting(pin)));
        Ok(unpinned.await.map_err(std::io::Error::other)??)
    }

    /// Pins the artifacts of the inputs for `task`, and returns them.
    pub(super) async fn keep_inputs(&self, task: TaskId, spec: &TaskDocument) -> Result<Vec<ContentDigest>, TaskError> {
        let digests = self.find_inputs(spec)?;
        if !digests.is_empty() {
            let (store, pinned) = (self.parts.store.clone(), digests.clone());
            let pinned = spawn_blocking(move || store.pin(PinOwner::Task(task), pinned, []));
            pinned.await.map_err(std::io::Error::other)??;
        }
        self.note_sha256_names(spec).await?;
        self.keep_checkpoint(task, spec).await?;
        self.expect_dataset_outputs(task, spec).await?;
        Ok(digests)
    }

    pub(crate) fn uploads(&self) -> ProjectArtifacts {
        ProjectArtifacts::new(self.parts.store.clone(), self.store_of_records().clone())
    }

    /// Lets an audit find the task by the SHA-256 of a file that has a list name, also after that file is deleted.
    async fn note_sha256_names(&self, spec: &TaskDocument) -> Result<(), TaskError> {
        for name in spec.inputs.iter().filter_map(|input| input.digest) {
            if let Some(sha256) = self.parts.store.stated_sha256(&name) {
                self.uploads().note_sha256_name(name, sha256).await.map_err(unreadable_uploads)?;
            }
        }
        Ok(())
    }

    /// The SHA-256 of those of `digests` that are other names, where it is known.
    pub(crate) fn sha256_names(
        &self,
        digests: impl Iterator<Item = ContentDigest>,
    ) -> Result<BTreeMap<String, String>, TaskError> {
        let uploads = self.uploads();
        let mut names = BTreeMap::new();
        for digest in digests {
            let sha256 = uploads.sha256_name(&digest).map_err(unreadable_uploads)?;
            names.extend(sha256.map(|sha256| (digest.to_string(), sha256.to_string())));
        }
        Ok(names)
    }

    pub(super) async fn forget_inputs(&self, task: TaskId, spec: &TaskDocument) {
        if crate::checkpoints::ResumeSource::of(spec).is_some() {
            self.read_model().records().forget_checkpoints(task);
        } else if spec.inputs.is_empty() && spec.job.folders.is_empty() {
            return;
        }
        let store = self.parts.store.clone();
        let unpinned = spawn_blocking(move || store.unpin(PinOwner::Task(task))).await;
        if !matches!(unpinned, Ok(Ok(()))) {
            tracing::warn!(task_id = %task, "failed to unpin the inputs of a refused task");
        }
    }
}
