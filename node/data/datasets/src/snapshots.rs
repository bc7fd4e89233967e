//! What the snapshots of volumes, which are versions of datasets, need of the catalogue.

use crate::{Datasets, failed};
use cpi::ids::TaskId;
use cpi::task::job::DatasetRef;
use node_api::datasets::DatasetView;
use node_api::problem::ApiError;

#[doc(hidden)]
impl Datasets {
    /// The versions of a dataset, oldest first.
    pub fn version_views(&self, project: &str, name: &str) -> Result<Vec<DatasetView>, ApiError> {
        let versions = self.versions(project, &name.parse::<DatasetRef>().map_err(failed)?)?;
        Ok(versions.iter().map(|entry| self.view(entry)).collect::<Result<Vec<_>, _>>()?)
    }

    /// Whether the catalogue has all the versions that a task has written.
    pub async fn has_outputs_of(&self, task: TaskId) -> Result<bool, ApiError> {
        self.settle().await?;
        Ok(!self.awaits(task)?)
    }

    /// Deletes `NAME@VERSION` if it exists, unless a task reads it.
    pub async fn delete_unread(&self, project: &str, reference: &str) -> Result<(), ApiError> {
        let dataset: DatasetRef = reference.parse().map_err(failed)?;
        self.delete(project, &dataset, false).await.map(drop)
    }
}
