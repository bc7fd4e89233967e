//! Finds the restrictions of all that a task can read, and of all that it has written.

use super::{no_place, unreadable};
use crate::checkpoints::ResumeSource;
use crate::deferred::Row;
use crate::places::{DEFERRED_RESTRICTIONS, LIFTED};
use crate::service::data::{data_of, document};
use crate::service::datasets::restrictions_of;
use crate::service::deferred::driver::stored_document;
use crate::service::deferred::inputs::paired_array;
use crate::service::inputs::{InputArtifact, named_inputs, unreadable_uploads};
use crate::service::names::Scope;
use crate::service::{TaskError, TaskService};
use consensus_core::admission::TaskKind;
use consensus_store::Records;
use cpi::ids::{ContentDigest, TaskId};
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::places::Restrictions;
use std::collections::BTreeSet;

/// The most inputs that a refusal names.
const NAMED_INPUTS_MAX: usize = 5;

/// The restrictions that a document shows: its own, and those of its datasets.
pub(super) fn stated(spec: &TaskDocument) -> Result<Restrictions, TaskError> {
    let conflict = || super::invalid("placement.residency", "the task's datasets have no area in common".to_owned());
    let (residency, classifications) = restrictions_of(spec).ok_or_else(conflict)?;
    Ok(Restrictions::new(residency, classifications))
}

impl TaskService {
    pub(crate) fn store_of_records(&self) -> &Records {
        self.read_model().records().records()
    }

    /// What binds the outputs, logs and checkpoints of a task, or of all elements of an array.
    pub fn result_restrictions(&self, id: TaskId) -> Result<Restrictions, TaskError> {
        let array = self.deferred().read_parent(id, |array, _| array.row.id);
        for lifted in [Some(id), array].into_iter().flatten() {
            if let Some(remaining) = LIFTED.get(self.store_of_records(), &lifted).map_err(unreadable)? {
                return Ok(remaining);
            }
        }

        let deferred = self.deferred().read(id, |task| {
            let document = task.row.prepared.as_ref().unwrap_or(&task.row.document).clone();
            (document, task.created())
        });
        let Some((document, elements)) = deferred else {
            let record = self.find(id)?.record;
            let spec = stored_document(&record.document)?;
            let all = stated(&spec)?.and(&self.inherited_at_submission(id)?).map_err(no_place)?;

            // A restricted task may begin to write a volume during its snapshot.
            return if record.admission.kind == TaskKind::Snapshot { self.and_volumes(all, &spec) } else { Ok(all) };
        };

        let mut all = stated(&stored_document(&document)?)?.and(&self.deferred_restrictions(id)?).map_err(no_place)?;
        for element in elements.into_iter().map(|(_, element)| element).chain([id]) {
            all = all.and(&self.inherited_at_submission(element)?).map_err(no_place)?;
        }
        Ok(all)
    }

    pub(crate) fn inherited_at_submission(&self, id: TaskId) -> Result<Restrictions, TaskError> {
        let task = self.read_model().records().task(id)?;
        let inherited = task.map(|task| task.admission.restrictions).unwrap_or_default();
        Ok(Restrictions::new(inherited.residency, inherited.classifications))
    }

    fn deferred_restrictions(&self, id: TaskId) -> Result<Restrictions, TaskError> {
        Ok(DEFERRED_RESTRICTIONS.get(self.store_of_records(), &id).map_err(unreadable)?.unwrap_or_default())
    }

    /// Adds the restrictions of the results of `source`. A task that is gone has no results to read.
    fn and_results(&self, all: Restrictions, source: TaskId) -> Result<Restrictions, TaskError> {
        match self.result_restrictions(source) {
            Err(TaskError::NotFound { .. }) => Ok(all),
            found => all.and(&found?).map_err(no_place),
        }
    }

    /// Adds the restrictions of the tasks whose outputs or checkpoints `spec` names. An unknown name is reported elsewhere.
    pub(super) async fn and_sources(
        &self,
        mut all: Restrictions,
        project: &str,
        spec: &TaskDocument,
    ) -> Result<Restrictions, TaskError> {
        let mut sources = BTreeSet::from_iter(ResumeSource::of(spec).map(|source| source.task));
        for input in &spec.job.task_inputs {
            let name = paired_array(&input.task).unwrap_or(&input.task);
            match self.resolve(name, Scope::of_project(project)).await {
                Ok(id) => drop(sources.insert(id)),
                Err(TaskError::Unnamed(_) | TaskError::Ambiguous(_) | TaskError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        for source in sources {
            all = self.and_results(all, source)?;
        }
        Ok(all)
    }

    /// What a new task of `project` inherits from its inputs and its checkpoint, apart from the `hidden` inputs.
    pub(crate) async fn inherited_by(
        &self,
        project: &str,
        spec: &TaskDocument,
        hidden: &[ContentDigest],
    ) -> Result<Restrictions, TaskError> {
        let digests: Vec<_> = self.visible_inputs(spec, hidden).iter().map(|input| input.digest).collect();
        self.and_sources(self.content_restrictions(&digests)?, project, spec).await
    }

    fn visible_inputs<'a>(&self, spec: &'a TaskDocument, hidden: &[ContentDigest]) -> Vec<InputArtifact<'a>> {
        let mut inputs = named_inputs(spec);
        if hidden.is_empty() {
            // The folders of a plan may not be here yet. A submission has been checked before.
            inputs.extend(self.folder_parts(spec).unwrap_or_default());
        }
        inputs.retain(|input| !hidden.contains(&input.digest));
        inputs
    }

    /// The paths of some uploaded inputs whose bytes are restricted, apart from the `hidden` ones.
    pub(super) fn restricted_paths(&self, spec: &TaskDocument, hidden: &[ContentDigest]) -> BTreeSet<String> {
        let inputs = self.visible_inputs(spec, hidden);
        let mut paths = BTreeSet::new();
        let mut found = 0;

        // Each check scans the store, and a folder may have thousands of parts, so this bisects.
        let mut pending = vec![inputs.as_slice()];
        while found < NAMED_INPUTS_MAX
            && let Some(group) = pending.pop()
        {
            let digests: Vec<_> = group.iter().map(|input| input.digest).collect();
            if !self.content_restrictions(&digests).is_ok_and(|it| !it.is_empty()) {
                continue;
            }

            if let [input] = group {
                paths.insert(self.path_of_part(spec, input));
                found += 1;
            } else {
                let (first, second) = group.split_at(group.len() / 2);
                pending.extend([second, first]);
            }
        }
        paths
    }

    /// The path of a large file inside its folder, or else that of the whole input.
    fn path_of_part(&self, spec: &TaskDocument, part: &InputArtifact<'_>) -> String {
        let folder = spec.job.folders.iter().find(|folder| folder.path == part.path);
        let manifest = folder.and_then(|folder| self.parts.store.folder_parts(folder).ok());
        let file = manifest.and_then(|manifest| manifest.files.into_iter().find(|file| file.digest == part.digest));

        match file {
            Some(file) if part.path == "." => file.path,
            Some(file) => format!("{}/{}", part.path.trim_end_matches('/'), file.path),
            None => part.path.to_owned(),
        }
    }

    /// All that binds the tasks of a checked template, whose inputs from tasks have become datasets.
    pub(crate) fn template_restrictions(&self, spec: &TaskDocument) -> Result<Restrictions, TaskError> {
        let content = self.content_restrictions(&self.find_inputs(spec)?)?;
        self.and_volumes(stated(spec)?.and(&content).map_err(no_place)?, spec)
    }

    /// What binds stored content that is named only by its digests: the results of tasks, and the files of datasets.
    pub fn content_restrictions(&self, digests: &[ContentDigest]) -> Result<Restrictions, TaskError> {
        let store = &self.parts.store;
        let mut copies = store.containers(digests);

        // Comparing reads from the store, and is needless unless an artifact of the same size is restricted.
        if !self.restrictions_by_name(&store.possible_twins(digests)).is_ok_and(|found| found.is_empty()) {
            copies.extend(store.twins(digests));
        }

        let mut names = digests.to_vec();
        for (digest, copy) in copies {
            if self.is_bound_by(&digest, &copy)? {
                names.push(copy);
            }
        }
        self.restrictions_by_name(&names)
    }

    /// Whether the artifact `copy`, which has the bytes of `digest`, passes on its restrictions. A dataset does. A result
    /// does only to an upload of its own project, and not to one that was in use before: its task may have merely
    /// returned that.
    fn is_bound_by(&self, digest: &ContentDigest, copy: &ContentDigest) -> Result<bool, TaskError> {
        let uploads = self.uploads();
        if !uploads.uploaders(copy).map_err(unreadable_uploads)?.is_empty() {
            return Ok(true);
        }

        // Ids rise with time. A pin without a task is a dataset's, and that has restrictions of its own.
        let readers = self.parts.store.tasks_with(digest);
        for id in &readers {
            if self.read_model().task(*id)?.is_none() && !self.deferred().contains(*id) {
                return Ok(false);
            }
        }

        let projects = uploads.uploaders(digest).map_err(unreadable_uploads)?;
        let writers = self.parts.store.tasks_with(copy);
        for id in writers.into_iter().filter(|writer| readers.first().is_none_or(|reader| writer < reader)) {
            let Some(task) = self.read_model().task(id)? else { continue };
            if projects.iter().any(|project| project == Owner::parse(&task.record.principal).project) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Like [`Self::content_restrictions`], without the same bytes in other artifacts.
    fn restrictions_by_name(&self, digests: &[ContentDigest]) -> Result<Restrictions, TaskError> {
        let store = &self.parts.store;
        let uploads = self.uploads();

        let mut all = Restrictions::default();
        let mut projects = BTreeSet::new();
        let mut uploaded = BTreeSet::new();
        for digest in digests.iter().filter(|digest| store.size(digest).is_some_and(|bytes| bytes > 0)) {
            // A file that a user has uploaded stays free even if a restricted task returns it too.
            let uploaders = uploads.uploaders(digest).map_err(unreadable_uploads)?;
            if uploaders.is_empty() {
                all = self.and_writers(all, digest)?;
            } else {
                projects.extend(uploaders);
                uploaded.insert(*digest);
            }
        }

        // The files of a dataset count as uploads of its project.
        let Some(catalogue) = self.datasets.get() else { return Ok(all) };
        for project in projects {
            for dataset in catalogue.restrictions_of_content(&project, &uploaded).map_err(TaskError::Refused)? {
                all = all.and(&dataset).map_err(no_place)?;
            }
        }
        Ok(all)
    }

    /// Adds the restrictions of the tasks that wrote `digest`. Once those are gone, its readers show what they inherited.
    fn and_writers(&self, mut all: Restrictions, digest: &ContentDigest) -> Result<Restrictions, TaskError> {
        let text = digest.to_string();
        let mut writers = Vec::new();
        let mut readers = Vec::new();
        for id in self.parts.store.tasks_with(digest) {
            let Some(task) = self.read_model().task(id)? else { continue };
            let data = data_of(&task, &document(&task));
            let is_written = data.outputs.contains(&text) || !data.inputs.contains(&text);
            if is_written { writers.push(id) } else { readers.push(id) }
        }

        if writers.is_empty() {
            for reader in readers {
                all = all.and(&self.inherited_at_submission(reader)?).map_err(no_place)?;
            }
        }
        writers.into_iter().try_fold(all, |all, writer| self.and_results(all, writer))
    }

    /// Stores what a new array or waiting task inherits, since its sources may be gone before its elements are created.
    pub(crate) fn note_deferred(batch: &mut consensus_store::RecordBatch, id: TaskId, inherited: &Restrictions) {
        if !inherited.is_empty() {
            DEFERRED_RESTRICTIONS.put(batch, &id, inherited);
        }
    }

    /// Adds the restrictions of a deferred task's sources, which are final now that those have ended. Durable on return.
    pub(crate) async fn inherit_from_dependencies(&self, row: &Row, spec: &TaskDocument) -> Result<(), TaskError> {
        let before = self.deferred_restrictions(row.id)?;
        let after = self.and_sources(before.clone(), Owner::parse(&row.principal).project, spec).await?;
        if after != before {
            DEFERRED_RESTRICTIONS.store(self.store_of_records(), &row.id, &after).await.map_err(unreadable)?;
        }
        Ok(())
    }

    /// What an element inherits: all that its array has, and the restrictions of the checkpoint that it resumes.
    pub(crate) fn inherited_by_element(&self, array: TaskId, spec: &TaskDocument) -> Result<Restrictions, TaskError> {
        let inherited = self.deferred_restrictions(array)?;
        match ResumeSource::of(spec) {
            // An array as a source was counted once, for all elements.
            Some(source) if !self.deferred().contains(source.task) => self.and_results(inherited, source.task),
            _ => Ok(inherited),
        }
    }
}
