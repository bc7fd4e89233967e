//! Makes one version of a dataset from an output of all elements of an array.
//!
//! The elements return that output to the origin like any other. Once all have succeeded, their files are put into one
//! tree, with those that `reuse` takes from the earlier version. The array succeeds only when the version exists.

use super::driver::stored_document;
use super::gather::{Part, PartKind};
use super::inputs::is_same;
use crate::deferred::DeferredTask;
use crate::service::datasets::{MergedOutputs, ResultFolder, copies_of};
use crate::service::pipelines::{Assignment, OutputsByFile, refusal};
use crate::service::{TaskError, TaskService};
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DatasetOutput, DatasetRef, TaskInput};
use cpi::task::{OutputFile, TaskDocument};
use node_api::access::Owner;
use node_api::places::Restrictions;
use node_artifacts::downloads::Receipt;
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::trees::{StoredFolder, Tree, TreeError};
use std::collections::BTreeMap;

/// What one element has returned for a dataset.
struct Returned {
    index: u32,
    /// How a message names the element.
    label: String,
    parts: Vec<Part>,
}

/// The files of the elements so far.
struct Merger {
    tree: Tree,
    /// Each element's label and paths.
    sources: Vec<(String, Vec<String>)>,
}

impl Merger {
    /// Adds the entries of `from` at `paths`. Fails if another element has something else at one of them.
    fn add(&mut self, label: String, from: &Tree, paths: Vec<String>) -> Result<(), TaskError> {
        for path in &paths {
            let lost = || Reason::new(ReasonCode::InputLost, format!("{path:?} of {label} is no longer kept"));
            let entry = from.get(path).ok_or_else(lost).map_err(TaskError::Refused)?;

            match self.tree.insert(path, entry.clone()) {
                Err(TreeError::Clash { path }) => return Err(self.clash(&path, &label)),
                inserted => inserted.map_err(refusal)?,
            }
        }
        self.sources.push((label, paths));
        Ok(())
    }

    fn clash(&self, path: &str, label: &str) -> TaskError {
        let earlier = self.sources.iter().find(|(_, paths)| paths.iter().any(|other| other == path));
        let earlier = earlier.map_or("another element", |(label, _)| label);

        let why = format!(
            "{earlier} and {label} wrote different content to {path:?}, so the dataset has no new version: give each \
             element's files names of their own"
        );
        TaskError::Refused(Reason::new(ReasonCode::InvalidTask, why))
    }
}

fn tree_of(artifacts: &ProjectArtifacts, parts: &[Part]) -> Result<Tree, TreeError> {
    let mut tree = Tree::default();
    for part in parts {
        match part.kind {
            PartKind::File { executable } => {
                tree.insert(&part.path, artifacts.whole_file(part.digest, part.size_bytes, executable))?;
            }
            PartKind::Archive => {
                let archive = artifacts.read_archive(part.digest)?;
                archive.entries().try_for_each(|(path, entry)| tree.insert(path, entry.clone()))?;
            }
        }
    }
    Ok(tree)
}

/// Stores the merged folder. `base` has the reused files. Blocking.
fn merge(
    artifacts: &ProjectArtifacts,
    returned: Vec<Returned>,
    assignment: Option<&Assignment>,
    base: &Tree,
) -> Result<(StoredFolder, BTreeMap<String, Vec<String>>), TaskError> {
    let mut merger = Merger { tree: base.emptied(), sources: Vec::new() };
    let mut paths_by_key = BTreeMap::new();

    for (file, paths) in assignment.iter().flat_map(|assignment| &assignment.reused) {
        merger.add(format!("the reused element for {}", file.path), base, paths.clone())?;
        paths_by_key.insert(file.key(), paths.clone());
    }

    for Returned { index, label, parts } in returned {
        let tree = tree_of(artifacts, &parts).map_err(refusal)?;
        let paths: Vec<String> = tree.entries().map(|(path, _)| path.to_owned()).collect();

        let file = assignment.and_then(|assignment| assignment.to_run.get(index as usize));
        paths_by_key.extend(file.map(|file| (file.key(), paths.clone())));
        merger.add(label, &tree, paths)?;
    }
    Ok((artifacts.write_tree(&merger.tree).map_err(refusal)?, paths_by_key))
}

impl TaskService {
    /// Writes the datasets of the array `id`. It can be repeated, and then writes only those that are missing.
    pub(super) async fn merge_outputs(&self, id: TaskId) -> Result<(), TaskError> {
        let read = |array: &DeferredTask| {
            let row = &array.row;
            (row.principal.clone(), row.prepared.as_ref().unwrap_or(&row.document).clone(), array.created())
        };
        let (principal, document, elements) =
            self.deferred().read(id, read).ok_or(TaskError::NotFound { id, origin: None })?;
        let owner = Owner::parse(&principal);
        let spec = stored_document(&document)?;

        // No dataset is written if the outputs for another one clash.
        let mut merged = Vec::new();
        let mut digests = Vec::new();
        for output in &spec.job.dataset_outputs {
            let dataset: DatasetRef = output.to.parse().map_err(|why: String| super::invalid("outputs", why))?;
            if self.read_model().records().version_by(owner.project, &dataset.name, id)?.is_some() {
                continue;
            }

            let returned = self.returned_by(&elements, output).await?;
            digests.extend(returned.iter().flat_map(|element| &element.parts).map(|part| part.digest));
            merged.push((dataset, self.merged_folder(id, owner, &spec, returned).await?));
        }

        for (dataset, outputs) in merged {
            self.catalogue()?.add_merged(owner.project, &dataset, outputs).await.map_err(TaskError::Refused)?;
        }
        self.note_merged(id, owner, &digests).await;
        Ok(())
    }

    async fn returned_by(
        &self,
        elements: &[(u32, TaskId)],
        output: &DatasetOutput,
    ) -> Result<Vec<Returned>, TaskError> {
        let mut all = Vec::new();
        for &(index, task) in elements {
            tokio::task::coop::consume_budget().await;

            // The output's path may differ by element.
            let element = stored_document(&self.document(task)?)?;
            let Some(declared) = element.outputs.get(output.index) else { continue };

            let parts = self.parts_of_output(task, declared).await.map_err(|error| match error {
                TaskError::Expired { .. } => {
                    let why = format!("the outputs of element {index} have expired");
                    TaskError::Refused(Reason::new(ReasonCode::InputLost, why))
                }
                other => other,
            })?;
            all.push(Returned { index, label: format!("element {index} ({})", element.name), parts });
        }
        Ok(all)
    }

    /// An output as it would be in a dataset of one task: the contents of a folder, or a file under its last name.
    async fn parts_of_output(&self, task: TaskId, declared: &OutputFile) -> Result<Vec<Part>, TaskError> {
        if declared.optional {
            let returned = self.get(task)?.artifacts;
            if !returned.iter().any(|file| is_same(file.archive_of.as_ref().unwrap_or(&file.path), &declared.path)) {
                return Ok(Vec::new());
            }
        }

        let input = TaskInput { path: ".".to_owned(), task: task.to_string(), output: declared.path.clone() };
        let mut parts = self.parts_of(task, &input, false).await?;
        for part in &mut parts {
            declared.path.rsplit('/').next().unwrap_or_default().clone_into(&mut part.path);
        }
        Ok(parts)
    }

    async fn merged_folder(
        &self,
        id: TaskId,
        owner: Owner<'_>,
        spec: &TaskDocument,
        returned: Vec<Returned>,
    ) -> Result<MergedOutputs, TaskError> {
        let assignment = self.assignment_of(owner, spec).await?;
        let mut restrictions = self.result_restrictions(id)?;

        let mut base = Tree::default();
        if let Some(version) = spec.job.reused_version() {
            base = self.tree_of(owner.project, &version, Some(owner.user)).await?;

            let found = self.catalogue()?.resolve(owner.project, &version).await.map_err(TaskError::Refused)?;
            if let Some((_, pinned)) = found {
                let both = restrictions.and(&Restrictions::new(pinned.residency, pinned.classifications));
                restrictions = both.map_err(|conflict| super::invalid("reuse", conflict.to_string()))?;
            }
        }

        let step = move |artifacts: &ProjectArtifacts| merge(artifacts, returned, assignment.as_deref(), &base);
        let (stored, paths) = self.with_artifacts(step).await?;

        let folder = ResultFolder {
            task: id,
            user: owner.user.to_owned(),
            digest: stored.digest,
            size_bytes: stored.size_bytes,
            residency: restrictions.residency,
            classifications: restrictions.classifications,
            copies: copies_of(spec),
        };
        let recipe = spec.job.each_plan.as_ref().and_then(|plan| plan.recipe);
        Ok(MergedOutputs { folder, files: stored.files, by_file: recipe.map(|recipe| OutputsByFile { recipe, paths }) })
    }

    /// Lets the elements' outputs expire as if they had been downloaded.
    async fn note_merged(&self, id: TaskId, owner: Owner<'_>, digests: &[ContentDigest]) {
        let receipt = Receipt { user: owner.user, ticket_task: None, at_ms: node_api::time::now_ms() };
        if let Err(error) = self.parts.store.note_received(self.store_of_records(), digests, receipt).await {
            tracing::warn!(task_id = %id, %error, "failed to record that outputs became a dataset");
        }
    }

    /// The declared paths of the outputs of `element` that are in a dataset, because its array has succeeded.
    pub(super) fn merged_paths(&self, array: &TaskDocument, element: TaskId) -> Result<Vec<String>, TaskError> {
        let element = stored_document(&self.document(element)?)?;
        let outputs = array.job.dataset_outputs.iter().filter_map(|output| element.outputs.get(output.index));
        Ok(outputs.map(|output| output.path.clone()).collect())
    }
}
