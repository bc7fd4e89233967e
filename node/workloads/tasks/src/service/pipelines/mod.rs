//! Gives tasks single files and folders of datasets.
//!
//! The origin, which is the dataset's home, reads the version as a tree and makes ordinary inputs of the wanted entries. A
//! provider therefore fetches only those. `each` divides the files that match a pattern among the elements of an array, and
//! `recipe` decides when an earlier result may stand in for an element. `deferred::merge` writes the array's dataset.

mod each;
mod recipe;

pub(super) use each::{Assignment, Assignments};
pub use recipe::OutputsByFile;

use super::restrictions::invalid;
use super::{TaskError, TaskService};
use cpi::task::job::{DatasetInput, DatasetPath, DatasetRef, FolderInput};
use cpi::task::{InputFile, TaskDocument};
use node_api::access::Owner;
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::trees::{Tree, TreeEntry, TreeError, TreeFile};
use node_telemetry::spawn::spawn_blocking;

/// The parts of a larger dataset are copied after the submission has been answered.
const TAKEN_AT_ONCE_BYTES_MAX: u64 = 256 << 20;

pub(super) fn refusal(error: TreeError) -> TaskError {
    TaskError::Refused(error.reason())
}

/// What a path in a dataset names.
enum Selection {
    File(TreeFile),
    Folder(Tree),
}

impl TaskService {
    /// Runs `step` on a blocking thread.
    pub(super) async fn with_artifacts<T: Send + 'static>(
        &self,
        step: impl FnOnce(&ProjectArtifacts) -> Result<T, TaskError> + Send + 'static,
    ) -> Result<T, TaskError> {
        let artifacts = self.uploads();
        spawn_blocking(move || step(&artifacts)).await.map_err(std::io::Error::other)?
    }

    /// The entries of a version. If only other regions store it, this fails with `busy`, and orders a copy for `buyer`.
    pub(super) async fn tree_of(
        &self,
        project: &str,
        version: &DatasetRef,
        buyer: Option<&str>,
    ) -> Result<Tree, TaskError> {
        let folder = self.catalogue()?.folder_at_home(project, version, buyer).await.map_err(TaskError::Refused)?;
        self.with_artifacts(move |artifacts| artifacts.read_tree(&folder).map_err(refusal)).await
    }

    async fn select(&self, project: &str, part: &DatasetInput, buyer: Option<&str>) -> Result<Selection, TaskError> {
        let field = format!("inputs.{}", part.path);
        let DatasetPath { dataset, path } = part.from.parse().map_err(|why| invalid(&field, why))?;
        let tree = self.tree_of(project, &dataset, buyer).await?;

        let missing = || invalid(&field, format!("the dataset {dataset} has no file or folder {path:?}"));
        let target = tree.follow(&path).ok_or_else(missing)?;
        Ok(match tree.get(&target) {
            Some(TreeEntry::File(file)) => Selection::File(*file),
            _ => Selection::Folder(tree.below(&target)),
        })
    }

    /// Replaces the paths in datasets with files and folders, all or none. Their versions must be pinned. Nothing pins
    /// the new inputs yet.
    pub(super) async fn take_parts(&self, owner: Owner<'_>, spec: &mut TaskDocument) -> Result<(), TaskError> {
        let mut selections = Vec::new();
        for part in &spec.job.dataset_parts {
            selections.push(self.select(owner.project, part, Some(owner.user)).await?);
        }

        for (part, selection) in std::mem::take(&mut spec.job.dataset_parts).into_iter().zip(selections) {
            self.add_part(spec, part, selection).await?;
        }
        Ok(())
    }

    /// Like [`Self::take_parts`] if that is quick. Otherwise the parts stay, and make the task a deferred one.
    pub(super) async fn take_small_parts(&self, owner: Owner<'_>, spec: &mut TaskDocument) -> Result<(), TaskError> {
        for part in &spec.job.dataset_parts {
            let is_small = part.pinned.as_ref().is_some_and(|it| it.size_bytes <= TAKEN_AT_ONCE_BYTES_MAX);
            let Some(DatasetPath { dataset, .. }) = part.from.parse().ok().filter(|_| is_small) else { return Ok(()) };

            if self.catalogue()?.folder_at_home(owner.project, &dataset, None).await.is_err() {
                return Ok(());
            }
        }
        self.take_parts(owner, spec).await
    }

    async fn add_part(
        &self,
        spec: &mut TaskDocument,
        part: DatasetInput,
        selection: Selection,
    ) -> Result<(), TaskError> {
        let path = part.path.clone();
        match selection {
            Selection::File(file) => {
                let digest = self.with_artifacts(move |artifacts| artifacts.write_file(&file).map_err(refusal)).await?;
                spec.inputs.push(InputFile {
                    path,
                    from: Some(part.from.clone()),
                    digest: Some(digest),
                    size_bytes: Some(file.size_bytes),
                    executable: file.executable,
                });
            }
            Selection::Folder(tree) => {
                let folder = self.with_artifacts(move |artifacts| artifacts.write_tree(&tree).map_err(refusal)).await?;
                spec.job.folders.push(FolderInput { path, digest: folder.digest, size_bytes: folder.size_bytes });
            }
        }
        spec.job.taken_parts.push(part);
        Ok(())
    }
}
