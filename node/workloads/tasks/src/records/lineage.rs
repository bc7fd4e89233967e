//! What a task was made from, and which versions of datasets it wrote.
//!
//! A task's document loses its dependencies when they have ended, and a version of a dataset may be deleted. So the
//! references are stored with the task as they were resolved, and last as long as it does.

use super::{TaskRecords, TaskRecordsError};
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// By task or array. One that was made from no other has no row.
pub(super) const LINEAGES: Table<TaskId, Lineage> = Table::versioned::<1>(tables::TASK_NOTES).under(b"l");

/// The catalogue of `node-datasets`, which is built on this crate. By project, name and version.
const VERSIONS: Table<(String, (String, u32)), VersionWriter> =
    Table::versioned::<1>(tables::DATASETS).skipping_damaged();

/// The one field that is needed of a version.
#[derive(Serialize, Deserialize)]
struct VersionWriter {
    task: Option<TaskId>,
}

/// The tasks that a task or an array refers to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// Those that it waited for.
    pub dependencies: Vec<TaskId>,
    /// The address of each input that they returned, by its path.
    pub task_inputs: BTreeMap<String, String>,
    /// Those that wrote its datasets or its first checkpoint.
    pub writers: Vec<TaskId>,
}

impl Lineage {
    pub fn parents(&self) -> BTreeSet<TaskId> {
        self.dependencies.iter().chain(&self.writers).copied().collect()
    }
}

impl TaskRecords {
    pub(crate) fn lineage(&self, task: TaskId) -> Result<Option<Lineage>, TaskRecordsError> {
        Ok(LINEAGES.get(&self.records, &task)?)
    }

    pub(crate) fn put_lineage(batch: &mut RecordBatch, task: TaskId, lineage: &Lineage) {
        if *lineage != Lineage::default() {
            LINEAGES.put(batch, &task, lineage);
        }
    }

    /// Stores a lineage without waiting. It is durable before any later write.
    pub(crate) fn note_lineage(&self, task: TaskId, lineage: &Lineage) {
        let mut batch = RecordBatch::default();
        Self::put_lineage(&mut batch, task, lineage);
        if !batch.is_empty() {
            self.records.write_then(batch, drop);
        }
    }

    /// The task whose outputs are this version of a dataset, if there is one.
    pub(crate) fn writer_of(
        &self,
        project: &str,
        name: &str,
        version: u32,
    ) -> Result<Option<TaskId>, TaskRecordsError> {
        Ok(VERSIONS.get(&self.records, &version_key(project, name, version))?.and_then(|version| version.task))
    }

    /// The latest version of a dataset that `task` wrote.
    pub(crate) fn version_by(&self, project: &str, name: &str, task: TaskId) -> Result<Option<u32>, TaskRecordsError> {
        let rows = VERSIONS.rows(&self.records).from(&version_key(project, name, 0));
        for row in rows.through(&version_key(project, name, u32::MAX)).descending() {
            let ((_, (_, number)), version) = row?;
            if version.task == Some(task) {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    pub(crate) fn projects_with_dataset(&self, wanted: &str) -> Result<BTreeSet<String>, TaskRecordsError> {
        let mut projects = BTreeSet::new();
        for key in VERSIONS.rows(&self.records).keys() {
            let (project, (name, _)) = key?;
            projects.extend((name == wanted).then_some(project));
        }
        Ok(projects)
    }

    /// The tasks that wrote a version of the datasets that `is_wanted` selects by name. Blocking.
    pub(crate) fn dataset_writers(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<TaskId>, TaskRecordsError> {
        let mut writers = Vec::new();
        for row in VERSIONS.rows(&self.records) {
            let ((_, (name, _)), version) = row?;
            writers.extend(version.task.filter(|_| is_wanted(&name)));
        }
        Ok(writers)
    }

    /// Adds a version that `task` wrote to the catalogue, or deletes it.
    #[cfg(test)]
    pub(crate) fn set_version(&self, name: &str, task: Option<TaskId>) {
        let mut batch = RecordBatch::default();
        VERSIONS.set(&mut batch, &version_key("default", name, 1), task.map(|_| VersionWriter { task }).as_ref());
        self.records.commit_blocking(batch).unwrap();
    }
}

fn version_key(project: &str, name: &str, version: u32) -> (String, (String, u32)) {
    (project.to_owned(), (name.to_owned(), version))
}

node_storage::stored_tables!(json: LINEAGES);
