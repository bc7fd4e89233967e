//! Records what a task is made from, and finds the version of a dataset that its *chain* writes.
//!
//! A task's chain is the tasks that it waits for, those that they waited for, and so on.

use super::deferred::driver::stored_document;
use super::deferred::inputs::paired_array;
use super::{TaskError, TaskService};
use crate::checkpoints::ResumeSource;
use crate::records::lineage::Lineage;
use crate::table::array_of;
use consensus_core::negotiation::TaskState;
use cpi::ids::TaskId;
use cpi::task::job::{DatasetPath, DatasetRef, TaskDocument, TaskInput};
use std::collections::BTreeSet;

/// What a task's chain does to a dataset.
pub(super) enum ChainVersion {
    NoWriter,
    /// A writer has not ended, or has not succeeded.
    Unwritten,
    Written(u32),
    /// The writer succeeded, but the output was optional or its version was deleted.
    Missing {
        writer: TaskId,
    },
}

/// The ids or names of the tasks that `spec` waits for.
pub(super) fn references(spec: &TaskDocument) -> impl Iterator<Item = &str> {
    let job = &spec.job;
    let sources = job.task_inputs.iter().map(|input| paired_array(&input.task).unwrap_or(&input.task));
    job.after.iter().chain(&job.after_any).map(String::as_str).chain(sources)
}

fn writes(spec: &TaskDocument, name: &str) -> bool {
    spec.job.dataset_outputs.iter().any(|output| output.to.parse::<DatasetRef>().is_ok_and(|to| to.name == name))
}

impl TaskService {
    /// The lineage of a document whose references are resolved.
    pub(super) fn lineage_of(&self, project: &str, spec: &TaskDocument) -> Result<Lineage, TaskError> {
        let dependencies: BTreeSet<TaskId> = references(spec).filter_map(|id| id.parse().ok()).collect();

        let mut writers = BTreeSet::from_iter(ResumeSource::of(spec).map(|source| source.task));
        let inputs = spec.job.datasets.iter().chain(&spec.job.dataset_parts).chain(&spec.job.taken_parts);
        for address in inputs.map(|input| &input.from).chain(&spec.job.each) {
            if let Ok(DatasetPath { dataset: DatasetRef { name, version: Some(version) }, .. }) = address.parse() {
                writers.extend(self.read_model().records().writer_of(project, &name, version)?);
            }
        }

        let address = |input: &TaskInput| (input.path.clone(), format!("task:{}/{}", input.task, input.output));
        Ok(Lineage {
            dependencies: Vec::from_iter(dependencies),
            task_inputs: spec.job.task_inputs.iter().map(address).collect(),
            writers: Vec::from_iter(writers),
        })
    }

    /// The stored lineage of a task. An element has that of its array.
    pub(crate) fn lineage(&self, id: TaskId) -> Result<Lineage, TaskError> {
        let submitted = array_of(self.read_model(), id).unwrap_or(id);
        if let Some(lineage) = self.read_model().records().lineage(submitted)? {
            return Ok(lineage);
        }

        // A task that an earlier release stored names its dependencies only while it waits.
        let dependencies = self.deferred().read(submitted, |task| task.row.after.clone()).unwrap_or_default();
        Ok(Lineage { dependencies, ..Lineage::default() })
    }

    /// Gives a retry the dependencies of the task that it repeats, if that task's document no longer names them.
    pub(super) fn inherit_lineage(&self, earlier: TaskId, retry: TaskId) -> Result<(), TaskError> {
        if self.deferred().contains(earlier) {
            return Ok(());
        }

        let mut lineage = self.lineage(earlier)?;
        lineage.writers.extend(self.lineage(retry)?.parents());
        lineage.writers.sort_unstable();
        lineage.writers.dedup();

        self.read_model().records().note_lineage(retry, &lineage);
        Ok(())
    }

    /// The nearest tasks that write the dataset `name`, on each path through the chain that begins with `dependencies`.
    async fn writers_in_chain(&self, name: &str, dependencies: &[TaskId]) -> Result<Vec<TaskId>, TaskError> {
        let mut writers = Vec::new();
        let mut visited = BTreeSet::new();
        let mut unvisited = dependencies.to_vec();

        while let Some(id) = unvisited.pop() {
            tokio::task::coop::consume_budget().await;
            if !visited.insert(id) {
                continue;
            }

            let document = match self.document(id) {
                Err(TaskError::NotFound { .. }) => continue,
                document => document?,
            };
            if writes(&stored_document(&document)?, name) {
                writers.push(id);
            } else {
                unvisited.extend(self.lineage(id)?.dependencies);
            }
        }
        Ok(writers)
    }

    /// The version of `dataset` that a task reads if it waits for `dependencies`. Of several writers, the last counts.
    pub(super) async fn version_in_chain(
        &self,
        project: &str,
        dataset: &DatasetRef,
        dependencies: &[TaskId],
    ) -> Result<ChainVersion, TaskError> {
        let writers = self.writers_in_chain(&dataset.name, dependencies).await?;
        for writer in &writers {
            if self.deferred().state(*writer).or(self.read_model().state(*writer)?) != Some(TaskState::Succeeded) {
                return Ok(ChainVersion::Unwritten);
            }
        }

        let records = self.read_model().records();
        let mut latest = None;
        for writer in writers {
            if records.version_by(project, &dataset.name, writer)?.is_none() {
                // This adds the outputs of the tasks that have just ended to the catalogue.
                self.catalogue()?.resolve(project, dataset).await.map_err(TaskError::Refused)?;
            }

            let version = records.version_by(project, &dataset.name, writer)?;
            if version.is_none() {
                return Ok(ChainVersion::Missing { writer });
            }
            latest = latest.max(version);
        }
        Ok(latest.map_or(ChainVersion::NoWriter, ChainVersion::Written))
    }
}
