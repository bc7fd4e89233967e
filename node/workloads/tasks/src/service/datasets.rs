//! The task service's part in datasets: pins their versions at submission, and binds a task by their restrictions.
//! `node-datasets`, which depends on this crate, has the datasets themselves.

use super::classification::residency_of;
use super::deferred::driver::stored_document;
use super::lineage::{ChainVersion, references};
use super::names::Scope;
use super::pipelines::OutputsByFile;
use super::{TaskError, TaskService};
use crate::negotiation::TaskEntry;
use async_trait::async_trait;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use cpi::residency::{admits, common_areas, narrowed};
use cpi::task::job::{DatasetPath, DatasetRef, FolderInput, JobFeatures, PinnedDataset, TaskDocument};
use cpi::task::{Durability, FieldError, Placement};
use node_api::access::Owner;
use node_api::places::Restrictions;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The datasets of this region's projects.
#[async_trait]
pub trait DatasetCatalogue: Send + Sync {
    /// Returns a version's number and facts, or `None` if the project has no such version.
    async fn resolve(&self, project: &str, dataset: &DatasetRef) -> Result<Option<(u32, PinnedDataset)>, Reason>;

    /// For a version that another region shares: has that region confirm and record a task's read. The share must last
    /// until the given Unix time.
    async fn confirm_reader(&self, _owner: Owner<'_>, _dataset: &DatasetRef, _until_ms: u64) -> Result<(), Reason> {
        Ok(())
    }

    /// Records that `task` has outputs that become datasets. Durable on return.
    async fn expect_outputs(&self, task: TaskId) -> Result<(), Reason>;

    /// Adds the outputs of tasks that have just succeeded as versions.
    async fn settle_outputs(&self) -> Result<(), Reason> {
        Ok(())
    }

    /// Whether no region stores the latest version any more.
    fn is_lost(&self, _project: &str, _dataset: &DatasetRef) -> Result<bool, Reason> {
        Ok(false)
    }

    /// Deletes a dataset in all regions, if it exists.
    async fn remove(&self, _project: &str, _dataset: &DatasetRef) -> Result<(), Reason> {
        Ok(())
    }

    /// Adds the results of a task as the next version of `dataset`.
    async fn add_result(&self, _project: &str, _dataset: &DatasetRef, _folder: ResultFolder) -> Result<(), Reason> {
        Err(Reason::new(cpi::reason::ReasonCode::BackendUnsupported, "this catalogue takes no results of tasks"))
    }

    /// Adds the merged outputs of an array as the next version of `dataset`. Durable on return.
    async fn add_merged(&self, _project: &str, _dataset: &DatasetRef, _outputs: MergedOutputs) -> Result<(), Reason> {
        Err(Reason::new(cpi::reason::ReasonCode::BackendUnsupported, "this catalogue takes no results of arrays"))
    }

    /// The folder of a version that this region stores. If only others do, it fails with `busy`, and orders a copy for
    /// the user `buyer`.
    async fn folder_at_home(
        &self,
        _project: &str,
        _version: &DatasetRef,
        _buyer: Option<&str>,
    ) -> Result<FolderInput, Reason> {
        Err(Reason::new(cpi::reason::ReasonCode::BackendUnsupported, "this catalogue stores no files"))
    }

    /// What the array that wrote a version has recorded for `reuse`.
    fn outputs_by_file(&self, _project: &str, _version: &DatasetRef) -> Result<Option<OutputsByFile>, Reason> {
        Ok(None)
    }

    /// The restrictions of each version of `project` that has one of `digests` as its manifest or as a part.
    fn restrictions_of_content(
        &self,
        _project: &str,
        _digests: &BTreeSet<ContentDigest>,
    ) -> Result<Vec<Restrictions>, Reason> {
        Ok(Vec::new())
    }

    /// The versions of `project` that have content.
    fn stored_versions(&self, _project: &str) -> Result<Vec<StoredVersion>, Reason> {
        Ok(Vec::new())
    }

    /// The homes of the copies in this region that have `digest`.
    fn homes_of(&self, _digest: &ContentDigest) -> Result<Vec<MemberId>, Reason> {
        Ok(Vec::new())
    }
}

/// Where a version of a dataset is and has been.
#[derive(Debug)]
pub struct StoredVersion {
    /// `NAME@VERSION`.
    pub reference: String,
    pub digest: ContentDigest,
    /// The task that wrote it.
    pub task: Option<TaskId>,
    pub stored_in: Vec<MemberId>,
    /// The regions that were allowed to fetch it.
    pub readers: Vec<MemberId>,
}

/// Outputs of a task as a stored folder, with the task's restrictions.
#[derive(Debug)]
pub struct ResultFolder {
    pub task: TaskId,
    pub user: String,
    pub digest: ContentDigest,
    /// Of the manifest and its parts.
    pub size_bytes: u64,
    pub residency: Vec<String>,
    pub classifications: Vec<String>,
    pub copies: u8,
}

/// One output of all elements of an array.
#[derive(Debug)]
pub struct MergedOutputs {
    pub folder: ResultFolder,
    pub files: u64,
    /// Set if a later array can reuse them.
    pub by_file: Option<OutputsByFile>,
}

/// The number of regions that are to store the outputs of a task.
pub fn copies_of(spec: &TaskDocument) -> u8 {
    spec.job.copies.unwrap_or(if spec.durability == Some(Durability::Local) { 1 } else { 2 })
}

fn invalid(field: &str, message: String) -> TaskError {
    TaskError::Invalid(vec![FieldError { field: field.to_owned(), message, nearest: None }])
}

/// The areas and classifications that bind a task: its own, and those of its datasets. `None` if no area is left.
pub fn restrictions_of(spec: &TaskDocument) -> Option<(Vec<String>, Vec<String>)> {
    let mut areas = spec.placement.residency.clone();
    let mut classifications = Vec::from_iter(spec.placement.classification.clone());
    for dataset in spec.job.restricting_datasets() {
        areas = common_areas(&areas, &dataset.residency)?;
        classifications.extend(dataset.classifications.iter().cloned());
    }
    classifications.sort();
    classifications.dedup();
    Some((areas, classifications))
}

impl TaskService {
    /// Lets tasks name the datasets of `catalogue`.
    pub fn use_datasets(&self, catalogue: Arc<dyn DatasetCatalogue>) {
        let _ = self.datasets.set(catalogue);
    }

    pub(super) fn catalogue(&self) -> Result<&Arc<dyn DatasetCatalogue>, TaskError> {
        let starting =
            || TaskError::Refused(Reason::new(cpi::reason::ReasonCode::Busy, "datasets are not available yet"));
        self.datasets.get().ok_or_else(starting)
    }

    /// Gives each dataset of `spec` its version and facts. A name alone means the version that the task's own chain writes,
    /// or else the latest. One that the chain has not written is left for a second call, once the dependencies have ended.
    pub(crate) async fn pin_datasets(&self, project: &str, spec: &mut TaskDocument) -> Result<(), TaskError> {
        if spec.job.datasets.is_empty() && spec.job.dataset_parts.is_empty() && spec.job.dataset_outputs.is_empty() {
            return Ok(());
        }
        let catalogue = self.catalogue()?;
        let dependencies = self.known_dependencies(project, spec).await;

        let inputs: Vec<_> = spec.job.datasets.iter_mut().chain(&mut spec.job.dataset_parts).collect();
        for input in inputs {
            let field = format!("inputs.{}", input.path);
            let mut source: DatasetPath = input.from.parse().map_err(|why| invalid(&field, why))?;

            input.pinned = self.pin_version(project, &field, &mut source.dataset, &dependencies).await?;
            let Some(pinned) = &input.pinned else { continue };
            if pinned.digest.is_none() && !source.path.is_empty() {
                let why = format!("{} is a folder of the site, which can be used only as a whole", source.dataset);
                return Err(invalid(&field, why));
            }
            input.from = source.address();
        }

        // The next version of a dataset keeps its restrictions, unless the task states others.
        let written: Vec<DatasetRef> = spec.job.dataset_outputs.iter().filter_map(|it| it.to.parse().ok()).collect();
        for dataset in written {
            let Some((_, latest)) = catalogue.resolve(project, &dataset).await.map_err(TaskError::Refused)? else {
                continue;
            };
            let placement = &mut spec.spec.placement;
            if placement.residency.is_empty() {
                placement.residency = latest.residency;
            }
            placement.classification = placement.classification.take().or(latest.classifications.into_iter().next());
        }
        Ok(())
    }

    /// Gives `dataset` the version that a task with `dependencies` reads, and returns its facts. `None` if the chain has yet
    /// to write it. `field` names it in errors.
    pub(super) async fn pin_version(
        &self,
        project: &str,
        field: &str,
        dataset: &mut DatasetRef,
        dependencies: &[TaskId],
    ) -> Result<Option<PinnedDataset>, TaskError> {
        if dataset.version.is_none() {
            match self.version_in_chain(project, dataset, dependencies).await? {
                ChainVersion::NoWriter => {}
                ChainVersion::Unwritten => return Ok(None),
                ChainVersion::Written(version) => dataset.version = Some(version),
                ChainVersion::Missing { writer } => {
                    let why = format!(
                        "the earlier task {writer} left no version of {dataset}, or that was deleted; to read another, \
                         name it: `causeway data list {dataset}` shows the versions"
                    );
                    return Err(invalid(field, why));
                }
            }
        }

        let found = self.catalogue()?.resolve(project, dataset).await.map_err(TaskError::Refused)?;
        let Some((version, pinned)) = found else {
            let hint = match dataset.version {
                Some(_) => format!("`causeway data list {}` shows its versions", dataset.name),
                None => "`causeway data list` shows its datasets".to_owned(),
            };
            return Err(invalid(field, format!("project {project} has no dataset {dataset}; {hint}")));
        };

        dataset.version = Some(version);
        Ok(Some(pinned))
    }

    /// Refuses a new task that reads a shared version, unless its owner still allows that.
    pub(super) async fn confirm_shares(&self, owner: Owner<'_>, spec: &TaskDocument) -> Result<(), TaskError> {
        // A run keeps its files after the end of a share, but a restart needs them again.
        let restarts_until_ms = node_api::time::now_ms().saturating_add(spec.max_runtime.ms);
        let until_ms = if spec.job.checkpoint.is_some() { restarts_until_ms } else { 0 };

        // One without a version is still to be written by an earlier task.
        let inputs = spec.job.datasets.iter().chain(&spec.job.dataset_parts).map(|input| &input.from);
        let sources: Vec<DatasetPath> = inputs.chain(&spec.job.each).filter_map(|from| from.parse().ok()).collect();
        for source in sources.into_iter().filter(|source| source.dataset.version.is_some()) {
            self.catalogue()?.confirm_reader(owner, &source.dataset, until_ms).await.map_err(TaskError::Refused)?;
        }
        Ok(())
    }

    /// The tasks of `project` that `spec` waits for. A name that cannot be resolved is reported elsewhere.
    pub(super) async fn known_dependencies(&self, project: &str, spec: &TaskDocument) -> Vec<TaskId> {
        let names: BTreeSet<&str> = references(spec).collect();

        let mut known = Vec::new();
        for name in names {
            known.extend(self.resolve(name, Scope::of_project(project)).await.ok());
        }
        known
    }

    pub(super) async fn expect_dataset_outputs(&self, task: TaskId, spec: &TaskDocument) -> Result<(), TaskError> {
        // The outputs of an array are merged at its origin instead.
        if spec.job.dataset_outputs.is_empty() || spec.job.array.is_some() {
            return Ok(());
        }
        self.catalogue()?.expect_outputs(task).await.map_err(TaskError::Refused)
    }

    /// The residency that admits the members in `areas` that are cleared for all `classifications`.
    pub fn residency_for(&self, areas: &[String], classifications: &[String]) -> Result<Vec<String>, FieldError> {
        let mut residency: Option<Vec<String>> = None;
        for name in classifications {
            let placement =
                Placement { residency: areas.to_vec(), classification: Some(name.clone()), ..Placement::default() };
            let mut cleared = residency_of(&placement, &self.parts.classifications, &self.parts.members)?;
            cleared.retain(|entry| residency.as_ref().is_none_or(|earlier| earlier.contains(entry)));
            if cleared.is_empty() {
                let message = format!("no region is cleared for all of {}", classifications.join(", "));
                return Err(FieldError { field: "placement.classification".to_owned(), message, nearest: None });
            }
            residency = Some(cleared);
        }
        Ok(residency.unwrap_or_else(|| areas.to_vec()))
    }

    /// The residency to store with a task. With a folder of the site, the task stays in this region.
    pub(super) fn task_residency(&self, spec: &TaskDocument) -> Result<Vec<String>, FieldError> {
        let wrong = |message| FieldError { field: "placement.residency".to_owned(), message, nearest: None };
        let Some((areas, classifications)) = restrictions_of(spec) else {
            let inputs = spec.job.datasets.iter().chain(&spec.job.dataset_parts).chain(&spec.job.taken_parts);
            let pinned = inputs.filter_map(|input| Some((&input.from, input.pinned.as_ref()?)));
            let pinned = pinned.chain(spec.job.each.iter().zip(spec.job.each_plan.iter().map(|plan| &plan.dataset)));
            let bound = pinned.filter(|(_, dataset)| !dataset.residency.is_empty());
            let bound: Vec<_> =
                bound.map(|(from, dataset)| format!("{from} must stay in {}", dataset.residency.join(", "))).collect();
            return Err(wrong(format!("leaves no place for the task: {}", bound.join("; "))));
        };
        self.residency_under(spec, &Restrictions { residency: areas, classifications })
    }

    /// Like [`Self::task_residency`], under `restrictions`, which include those of `spec`.
    pub(crate) fn residency_under(
        &self,
        spec: &TaskDocument,
        restrictions: &Restrictions,
    ) -> Result<Vec<String>, FieldError> {
        let wrong = |message| FieldError { field: "placement.residency".to_owned(), message, nearest: None };
        let areas = &restrictions.residency;
        let residency = self.residency_for(areas, &restrictions.classifications)?;
        if spec.job.pinned_datasets().all(|dataset| dataset.digest.is_some()) {
            return Ok(residency);
        }
        let (me, members) = (self.parts.mesh.me(), self.parts.members.load());
        let place = members.get(&me).map(|known| &known.place);
        let place = place.filter(|place| admits(&residency, me, &place.country, &place.city));
        let entry = place.and_then(|place| narrowed(areas, me, &place.country, &place.city));
        let excluded = || wrong("excludes this region, which a dataset of the task never leaves".to_owned());
        entry.map(|entry| vec![entry]).ok_or_else(excluded)
    }

    /// A task's stored state, with its document.
    pub fn task_with_document(&self, id: TaskId) -> Result<Option<(TaskEntry, TaskDocument)>, TaskError> {
        let Some(task) = self.read_model().task(id)? else { return Ok(None) };
        let spec = stored_document(&task.record.document)?;
        Ok(Some((task, spec)))
    }

    /// The open tasks of `project` that read a dataset, each with that dataset's `from`. Blocking.
    pub fn dataset_readers(&self, project: &str) -> Result<Vec<(TaskId, String)>, TaskError> {
        let mut documents = Vec::new();
        self.deferred().each_open(|task| {
            if Owner::parse(&task.row.principal).project == project {
                documents.push((task.row.id, task.row.prepared.as_ref().unwrap_or(&task.row.document).clone()));
            }
        });
        for task in self.read_model().tasks_before(|state| !state.is_ended(), None, usize::MAX)? {
            let is_own = task.custody.origin == self.parts.mesh.me();
            if is_own
                && Owner::parse(&task.record.principal).project == project
                && task.record.admission.needs.features.contains(JobFeatures::DATASETS)
            {
                documents.push((task.record.task, task.record.document.clone()));
            }
        }
        let mut readers = Vec::new();
        for (id, document) in documents {
            readers.extend(stored_document(&document)?.job.datasets.into_iter().map(|input| (id, input.from)));
        }
        Ok(readers)
    }
}
