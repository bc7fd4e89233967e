//! Keeps the *recipe* of each version of a dataset: the record and the uploaded inputs of the task that wrote it, and of
//! that task's ancestors. Their outputs, logs and checkpoints expire as usual.
//!
//! A service's model is a dataset too, so this covers services. The inputs stay in the task's own pin. They therefore
//! count towards its project's quota, and `result delete --inputs` removes them.

use super::Results;
use crate::copies::RepairError;
use crate::negotiation::TaskReadModel;
use crate::table::{array_of, is_built_dataset};
use adapter_contract::sync::lock;
use consensus_core::negotiation::read_document;
use cpi::ids::{ContentDigest, TaskId};
use node_artifacts::FolderError;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// The tasks and arrays that are part of a recipe. Blocking.
pub(in crate::service) fn tasks_in_recipes(tasks: &TaskReadModel) -> Result<BTreeSet<TaskId>, RepairError> {
    // An environment and its build count only if a task in a recipe has used them.
    let mut unvisited = tasks.records().dataset_writers(|name| !is_built_dataset(name))?;

    let mut found = BTreeSet::new();
    while let Some(id) = unvisited.pop() {
        if found.insert(id) {
            unvisited.extend(array_of(tasks, id));
            unvisited.extend(tasks.records().lineage(id)?.unwrap_or_default().parents());
        }
    }
    Ok(found)
}

impl Results<'_> {
    /// Whether [`Self::reduce_to_recipe`] has been done since the node started.
    pub(super) fn is_reduced(&self, id: TaskId) -> bool {
        lock(&self.tasks.retention().reduced).contains(&id)
    }

    /// Expires all files of a task but the inputs that its user uploaded. Blocking.
    pub(super) fn reduce_to_recipe(&self, id: TaskId) -> Result<(), RepairError> {
        let uploaded = self.uploaded_inputs(id)?;
        let others: Vec<ContentDigest> = self.store.artifacts_of(id).difference(&uploaded).copied().collect();
        self.store.expire(id, &others)?;

        self.tasks.retention().invalidate(id);
        lock(&self.tasks.retention().reduced).insert(id);
        Ok(())
    }

    /// The artifacts of a task's inputs, without those that other tasks returned.
    fn uploaded_inputs(&self, id: TaskId) -> Result<BTreeSet<ContentDigest>, RepairError> {
        let document = match self.tasks.task(id)? {
            Some(task) => Some(task.record.document.clone()),
            None => self.tasks.deferred().read(id, |task| task.row.document.clone()),
        };
        let Some(document) = document else { return Ok(BTreeSet::new()) };
        let mut spec = read_document(&document).map_err(|error| io::Error::other(error.to_string()))?;
        spec.restore_dataset_paths();

        let submitted = array_of(self.tasks, id).unwrap_or(id);
        let taken = self.tasks.records().lineage(submitted)?.unwrap_or_default().task_inputs;
        let is_uploaded = |path: &str| !taken.keys().any(|place| place != "." && Path::new(path).starts_with(place));

        let files = spec.inputs.iter().filter(|file| is_uploaded(&file.path));
        let mut digests: BTreeSet<ContentDigest> = files.filter_map(|file| file.digest).collect();
        for folder in spec.job.folders.iter().filter(|folder| is_uploaded(&folder.path)) {
            digests.insert(folder.digest);
            match self.store.folder_parts(folder) {
                Ok(manifest) => digests.extend(manifest.parts().map(|(digest, _)| digest)),
                // Its owner has deleted it.
                Err(FolderError::Missing) => {}
                Err(error) => return Err(error.reason(folder).into()),
            }
        }
        Ok(digests)
    }
}
