//! Turns the inputs `from: task:TASK/OUTPUT` into the files and archives that those tasks returned.

use super::driver::stored_document;
use super::gather::{Part, PartKind};
use super::invalid;
use crate::deferred::{DeferredTask, Row};
use crate::service::{TaskError, TaskService, document_of};
use bytes::Bytes;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{ARRAY_INDEX_VARIABLE, DatasetInput, FolderInput, PathVariables, TaskInput};
use cpi::task::{InputFile, TaskDocument};
use node_api::access::Owner;
use node_api::tasks::ArtifactView;
use std::collections::BTreeSet;

/// Up to this many files and archives of one input are listed in the document. More become one folder.
const LISTED_MAX: usize = 16;

fn lost(detail: String) -> TaskError {
    TaskError::Refused(Reason::new(ReasonCode::InputLost, detail))
}

/// The array in `ARRAY.${CAUSEWAY_ARRAY_INDEX}`, by which each element names the element of the same index.
pub(crate) fn paired_array(task: &str) -> Option<&str> {
    let (array, index) = task.strip_suffix(']').map_or_else(|| task.rsplit_once('.'), |rest| rest.rsplit_once('['))?;
    (index.strip_prefix('$')?.trim_matches(['{', '}']) == ARRAY_INDEX_VARIABLE).then_some(array)
}

/// The task or array that a stored input names.
pub(crate) fn source_of(input: &TaskInput) -> Result<TaskId, TaskError> {
    let id = paired_array(&input.task).unwrap_or(&input.task);
    id.parse().map_err(|_| invalid("inputs", format!("{:?} is not a task id", input.task)))
}

/// Whether two paths are the same output. A folder may be written with or without its slash.
pub(super) fn is_same(a: &str, b: &str) -> bool {
    a.trim_end_matches('/') == b.trim_end_matches('/')
}

/// A dataset of `spec` whose version is not known yet.
fn unpinned(spec: &TaskDocument) -> Option<&DatasetInput> {
    spec.job.datasets.iter().chain(&spec.job.dataset_parts).find(|input| input.pinned.is_none())
}

/// Joins relative paths, of which either may be `.`.
pub(super) fn join(folder: &str, path: &str) -> String {
    match (folder, path) {
        (".", only) | (only, ".") => only.to_owned(),
        _ => format!("{folder}/{path}"),
    }
}

impl TaskService {
    pub(crate) fn is_array(&self, id: TaskId) -> bool {
        self.deferred().read(id, |task| task.array.is_some()) == Some(true)
    }

    /// Whether the elements of an array get different files from `input`. In the output of a whole array, the index is
    /// that array's.
    fn differs_by_element(&self, input: &TaskInput) -> bool {
        paired_array(&input.task).is_some()
            || (PathVariables::has_index(&input.output) && source_of(input).is_ok_and(|id| !self.is_array(id)))
    }

    /// Checks that the other task returns the output that `input` names, for each of the reader's `indices`.
    pub(super) fn check_declared(&self, input: &TaskInput, indices: &[u32]) -> Result<(), TaskError> {
        let (id, field) = (source_of(input)?, format!("inputs.{}", input.path));
        self.check_not_deleted(id).map_err(|error| invalid(&field, error.to_string()))?;
        let mut other = stored_document(&self.document(id)?)?;
        let mut datasets = other.job.dataset_outputs.iter();
        if let Some(dataset) = datasets.find(|it| is_same(&other.outputs[it.index].path, &input.output)) {
            let why = format!("task {:?} writes it to a dataset: use `from: {}`, and `after`", other.name, dataset.to);
            return Err(invalid(&field, why));
        }
        if other.job.each_plan.as_ref().is_some_and(|plan| plan.reused > 0) {
            let why = format!("task {:?} has reused earlier results, so only its dataset has all of them", other.name);
            return Err(invalid(&field, why));
        }
        let written: Vec<String> = other.outputs.iter().map(|output| output.path.clone()).collect();
        if paired_array(&input.task).is_some() {
            let lacks = |array: &DeferredTask| indices.iter().find(|index| array.indices.position(**index).is_none());
            if let Some(index) = self.deferred().read(id, lacks).unwrap_or(indices.first()) {
                return Err(invalid(&field, format!("task {:?} has no element {index}", other.name)));
            }
        }
        let mut variables = PathVariables::of(&other).with_task(id);
        if self.is_array(id) {
            // Any index serves to compare the names.
            variables = variables.with_array(id).with_index(u32::MAX);
        }
        let variables = variables.continuing(self.continued_job(id)?);
        other.expand_paths(&variables);
        let declared: BTreeSet<&str> = other.outputs.iter().map(|output| output.path.trim_end_matches('/')).collect();
        let is_missing = |name: &String| match name.is_empty() {
            true => declared.is_empty(),
            false => !declared.contains(variables.expand_path(name).trim_end_matches('/')),
        };
        let missing = if indices.is_empty() || self.is_array(id) || !self.differs_by_element(input) {
            Some(input.output.clone()).filter(is_missing)
        } else {
            indices
                .iter()
                .map(|index| PathVariables::default().with_index(*index).expand(&input.output))
                .find(is_missing)
        };
        let Some(missing) = missing else { return Ok(()) };
        let why = match other.job.uploads.iter().find(|upload| is_same(&upload.path, &input.output)) {
            Some(upload) => format!("sends {:?} to {}: use that URL, and `after`", upload.path, upload.to),
            None if declared.is_empty() => "returns no outputs".to_owned(),
            None => format!("has no output {missing:?}; its outputs are {}", written.join(", ")),
        };
        Err(invalid(&field, format!("task {:?} {why}", other.name)))
    }

    /// Returns the document of a deferred task with the outputs of its dependencies as inputs, and pins them. Returns
    /// `None` if it takes no outputs. The inputs that differ by element stay for [`Self::take_element_inputs`].
    pub(super) async fn take_inputs(&self, row: &Row) -> Result<Option<Bytes>, TaskError> {
        self.check_inputs_at_home(row.id).map_err(TaskError::Refused)?;

        let mut spec = stored_document(&row.document)?;
        self.inherit_from_dependencies(row, &spec).await?;

        let has_environment = self.take_environment(Owner::parse(&row.principal).project, &mut spec).await?;
        if unpinned(&spec).is_some() {
            // The dependencies have ended, and some of them wrote these datasets.
            self.pin_datasets(Owner::parse(&row.principal).project, &mut spec).await?;
            if let Some(DatasetInput { from, .. }) = unpinned(&spec) {
                let dataset = from.split('/').next().unwrap_or_default();
                return Err(lost(format!(
                    "the earlier task that was to write {dataset} did not succeed; to read another version, name it, as in {dataset}@1"
                )));
            }
        } else if spec.job.task_inputs.is_empty() && spec.job.dataset_parts.is_empty() && !has_environment {
            return Ok(None);
        }
        self.take_parts(Owner::parse(&row.principal), &mut spec).await?;

        let lineage = self.lineage_of(Owner::parse(&row.principal).project, &spec)?;
        self.read_model().records().note_lineage(row.id, &lineage);

        for input in std::mem::take(&mut spec.job.task_inputs) {
            if spec.job.array.is_some() && self.differs_by_element(&input) {
                spec.job.task_inputs.push(input);
            } else {
                self.take_input(&mut spec, input, None).await?;
            }
        }
        self.keep_inputs(row.id, &spec).await?;
        self.parts.store.count_task(row.id, Owner::parse(&row.principal).project);
        document_of(&spec).map(Some)
    }

    /// Adds the outputs that only the element `index` takes to its document.
    pub(super) async fn take_element_inputs(&self, spec: &mut TaskDocument, index: u32) -> Result<(), TaskError> {
        for mut input in std::mem::take(&mut spec.job.task_inputs) {
            input.output = PathVariables::default().with_index(index).expand(&input.output);
            let paired = paired_array(&input.task).map(|_| index);
            self.take_input(spec, input, paired).await?;
        }
        Ok(())
    }

    /// Adds the files of `input` to `spec`. `paired` selects one element of the array that it names.
    async fn take_input(
        &self,
        spec: &mut TaskDocument,
        input: TaskInput,
        paired: Option<u32>,
    ) -> Result<(), TaskError> {
        let id = source_of(&input)?;
        let element =
            |index| self.deferred().read(id, |array| Some(array.element_id(array.indices.position(index)?)))?;
        let is_optional = spec.job.after_any.contains(&id.to_string());
        let parts = self.parts_of(paired.and_then(element).unwrap_or(id), &input, is_optional).await?;
        if parts.len() <= LISTED_MAX {
            parts.into_iter().for_each(|part| add(spec, &input.path, part));
        } else {
            let (digest, size_bytes) = self.gather(parts).await?;
            spec.job.folders.push(FolderInput { path: input.path, digest, size_bytes });
        }
        Ok(())
    }

    /// The results of task `id` that make up an input, with paths relative to the input's. With `is_optional`, what does
    /// not exist is left out.
    pub(super) async fn parts_of(
        &self,
        id: TaskId,
        input: &TaskInput,
        is_optional: bool,
    ) -> Result<Vec<Part>, TaskError> {
        let elements = self.deferred().read(id, |array| array.created());
        // One output of one task is placed at the input's path. Several keep their own paths below it.
        let is_single = elements.is_none() && !input.output.is_empty();
        let tasks = match elements {
            Some(elements) => elements.into_iter().map(|(index, task)| (index.to_string(), task)).collect(),
            None => vec![(".".to_owned(), id)],
        };
        let mut parts = Vec::new();
        for (folder, task) in tasks {
            tokio::task::coop::consume_budget().await;
            match self.await_results(task).await {
                Err(TaskError::NotFound { .. }) if is_optional => continue,
                arrived => arrived?,
            }
            let variables = PathVariables::of(&stored_document(&self.document(task)?)?).with_task(task);
            let wanted = variables.continuing(self.continued_job(task)?).expand_path(&input.output);
            for output in self.get(task)?.artifacts {
                let ArtifactView { path, digest, archive_of, unpack_into, executable, .. } = output;
                if !input.output.is_empty() && !is_same(archive_of.as_ref().unwrap_or(&path), &wanted) {
                    continue;
                }
                let digest = digest
                    .parse()
                    .ok()
                    .filter(|digest| self.parts.store.has(digest) && !self.parts.store.is_discarded(task, digest));
                if digest.is_none() && is_optional {
                    continue;
                }
                // The stored length, not the provider's figure: with it, an "archive" that is a manifest of other projects'
                // artifacts fails the size check of folders.
                let stored = digest.and_then(|digest| Some((digest, self.parts.store.size(&digest)?)));
                let (digest, size_bytes) =
                    stored.ok_or_else(|| lost(format!("output {path:?} of task {task} is no longer kept")))?;
                let kind = if unpack_into.is_some() { PartKind::Archive } else { PartKind::File { executable } };
                let path = if is_single { ".".to_owned() } else { join(&folder, &unpack_into.unwrap_or(path)) };
                parts.push(Part { path, digest, size_bytes, kind });
            }
        }
        if is_single && parts.is_empty() && !is_optional {
            return Err(lost(format!("task {id} did not return its optional output {:?}", input.output)));
        }
        Ok(parts)
    }
}

/// Lists `part` in the document, below `folder`.
fn add(spec: &mut TaskDocument, folder: &str, Part { path, digest, size_bytes, kind }: Part) {
    let path = join(folder, &path);
    match kind {
        PartKind::Archive => spec.job.folders.push(FolderInput { path, digest, size_bytes }),
        PartKind::File { executable } => {
            spec.inputs.push(InputFile {
                path,
                from: None,
                digest: Some(digest),
                size_bytes: Some(size_bytes),
                executable,
            });
        }
    }
}
