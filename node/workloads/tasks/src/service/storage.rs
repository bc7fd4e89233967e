//! The space that tasks take in the artifact store: lists it, deletes results, and explains a wait for space.

use super::holdings::regions_of;
use super::{TaskError, TaskService};
use crate::negotiation::TaskReadModel;
use crate::records::TaskRecordsError;
use crate::records::holdings::{CLEARED, DeletionMark, Mark, REMOVALS, Removal};
use crate::table::metrics;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::access::{Owner, Permission, Rights};
use node_api::problem::{ApiError, Code};
use node_api::storage::{DeletedResults, FULL_STORE_ADVICE, StoredTaskView};
use node_api::tasks::{ReasonView, TaskView};
use node_api::time::now_ms;
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::{ArtifactStore, Deletion};
use std::collections::{BTreeMap, BTreeSet};

/// Whether a task's results wait for space.
pub(super) fn waits_for_space(task: &TaskView) -> bool {
    task.state == "finishing" && task.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::DiskFull.code())
}

/// Renders the reason of a task whose results wait for space.
pub(super) fn wait_view(reason: &Reason) -> ReasonView {
    ReasonView {
        sentence: "The artifact store is full, so the results wait in the region that ran the task.".to_owned(),
        next_step: format!("{FULL_STORE_ADVICE} The task then ends by itself, and the wait is free of charge."),
        ..reason.into()
    }
}

/// Deletes this node's copies of the files of another region's task, if `member` is entitled to ask. Blocking.
pub(super) fn delete_copies(read_model: &TaskReadModel, store: &ArtifactStore, member: MemberId, id: TaskId) -> bool {
    let mut deletion = Deletion::default();
    deletion.tasks.insert(id);
    let is_entitled = match read_model.task(id) {
        Ok(Some(task)) => task.custody.origin == member && task.custody.end.is_some(),
        // A provider that is not a custodian has no record of the task. It may not have ended, so its pin is not marked.
        Ok(None) => {
            deletion.deferred = Some(id);
            !read_model.deferred().contains(id) && store.keeps_for(member, id)
        }
        Err(_) => false,
    };
    is_entitled
        && !store.keeps_for_others(member, id)
        && uploads(read_model, store).delete(&deletion, None, |_| false).is_ok()
}

pub(super) fn uploads(read_model: &TaskReadModel, store: &ArtifactStore) -> ProjectArtifacts {
    ProjectArtifacts::new(store.clone(), read_model.records().records().clone())
}

fn conflict(detail: String, hint: &str) -> ApiError {
    ApiError::new(Code::Conflict, detail).hint(hint)
}

/// The project whose chunks a task's transfers may reuse, as [`ArtifactStore::set_task_projects`] names it. Blocking.
pub fn chunk_project(tasks: &TaskReadModel, me: MemberId, id: TaskId) -> Option<String> {
    let task = tasks.task(id).ok()??;
    let (origin, project) = (task.custody.origin, Owner::parse(&task.record.principal).project);

    // Encrypted chunks are equal only within a project, whose name differs in each outline.
    let project = if task.record.admission.privacy.is_outline() { "" } else { project };
    Some(if origin == me { project.to_owned() } else { format!("{origin}/{project}") })
}

impl TaskService {
    /// Fails if a user has deleted the task's results.
    pub(crate) fn check_not_deleted(&self, id: TaskId) -> Result<(), TaskError> {
        match self.parts.store.is_deleted(id) {
            true => Err(TaskError::Unnamed(format!("the outputs, logs and checkpoints of task {id} were deleted"))),
            false => Ok(()),
        }
    }

    /// Removes the recorded reason of a task that waited for space, once its results are being transferred.
    pub(super) fn clear_ended_wait(&self, id: TaskId, task: &mut TaskView) {
        if waits_for_space(task)
            && task.holder == self.parts.members.region(self.parts.mesh.me())
            && self.parts.store.waiting_results(id).is_empty()
        {
            task.reason = None;
        }
    }

    /// The project of a task that was submitted to this node.
    fn project_of(&self, id: TaskId) -> Option<String> {
        let ordinary = || Some(self.find(id).ok().filter(|_| !self.read_model().is_kept(id))?.record.principal.clone());
        let principal = self.deferred().read(id, |task| task.row.principal.clone()).or_else(ordinary)?;
        Some(Owner::parse(&principal).project.to_owned())
    }

    /// The `limit` tasks and arrays with the most stored bytes, among those that `viewer` may view. Blocking.
    pub(crate) fn largest(&self, viewer: &Rights, project: Option<&str>, limit: usize) -> Vec<StoredTaskView> {
        let (store, mut artifacts) = (&self.parts.store, BTreeMap::<TaskId, BTreeSet<_>>::new());
        for id in store.tasks_pinned_before(u64::MAX) {
            let listed = self.deferred().read_parent(id, |array, _| array.row.id).unwrap_or(id);
            artifacts.entry(listed).or_default().extend(store.artifacts_of(id));
        }
        let size = |digests: BTreeSet<_>| digests.iter().filter_map(|digest| store.counted_size(digest)).sum::<u64>();
        let sizes: BTreeSet<_> = artifacts.into_iter().map(|(id, digests)| (size(digests), id)).collect();
        let view = |(stored_bytes, id)| {
            let task = self.get(id).ok().filter(|task| project.is_none_or(|project| project == task.project))?;
            let mut view = StoredTaskView::default();
            (view.id, view.short_id, view.name) = (task.id, task.short_id, task.name);
            (view.project, view.state, view.stored_bytes) = (task.project, task.state, stored_bytes);
            if !viewer.in_project(&view.project).has(Permission::View) {
                return None;
            }

            let expiry = self.expiry(id).unwrap_or_default();
            view.expires_at = expiry.at;
            view.unfetched = expiry.unfetched;
            Some(view)
        };
        sizes.into_iter().rev().take_while(|(bytes, _)| *bytes > 0).filter_map(view).take(limit).collect()
    }

    /// Gives up the results for which a task waits for space, so that it ends with the others. Blocking.
    pub(crate) fn abandon_results(&self, task: &TaskView, id: TaskId, is_dry_run: bool) -> Result<(), ApiError> {
        if task.state != "finishing" || self.parts.store.waiting_results(id).is_empty() {
            return Err(conflict(
                format!("no result of task {id} waits for space at this node"),
                "See `causeway task explain`.",
            ));
        }
        if !is_dry_run {
            self.parts.store.abandon_waiting(id).map_err(TaskError::Disk)?;
            self.note_freed_space();
        }
        Ok(())
    }

    /// Deletes the results of an ended task or array. `deletion` has the options. Also returns the other regions
    /// that had the tasks, which delete their copies later. Blocking.
    pub(crate) fn delete_results(
        &self,
        task: &TaskView,
        id: TaskId,
        mut deletion: Deletion,
        is_purge: bool,
    ) -> Result<(DeletedResults, BTreeSet<MemberId>), ApiError> {
        if task.ended_at.is_none() {
            let hint = match waits_for_space(task) {
                true => "Delete the results of other tasks, or give up those that do not fit with `--waiting`.",
                false => "Wait for its end, or cancel it.",
            };
            return Err(conflict(format!("task {id} has not ended: it is {}", task.state), hint));
        }
        if let Some((reader, name)) = self.deferred().reader_of(id) {
            let detail = format!("task {name:?} ({reader}) still needs the outputs of task {id}");
            return Err(conflict(detail, "Wait for that task, or cancel it."));
        }
        let elements = self.deferred().read(id, |task| task.ended_tasks());
        deletion.deferred = elements.is_some().then_some(id);
        deletion.tasks.extend(elements.unwrap_or_else(|| vec![id]));
        let project = self.project_of(id);
        let is_own = |other| self.project_of(other) == project;
        let files = deletion.tasks.iter().map(|task| (*task, self.parts.store.artifacts_of(*task))).collect();

        let ids: Vec<TaskId> = deletion.tasks.iter().copied().collect();
        if !is_purge && !deletion.is_dry_run {
            metrics::keep(self.read_model(), &self.parts.store, &ids).map_err(TaskError::from)?;
        }

        let store = if is_purge { self.parts.store.purging() } else { self.parts.store.clone() };
        let deleted = uploads(self.read_model(), &store).delete(&deletion, project.as_deref(), is_own)?;
        if is_purge && !deletion.is_dry_run {
            metrics::erase(self.read_model().records(), &ids).map_err(TaskError::from)?;
        }

        let mut members = BTreeSet::new();
        if let Some(project) = project.as_deref().filter(|_| !deletion.is_dry_run) {
            let options = DeletionMark { with_inputs: deletion.with_inputs, is_purge };
            members = self.record_deletion(id, project, &files, options).map_err(TaskError::from)?;
        }
        if !deletion.is_dry_run {
            self.note_freed_space();
        }
        Ok((deleted, members))
    }

    /// Marks `id` as deleted for the escrow, and orders the custodians and providers of its tasks to delete their copies.
    /// `files` has what each task had pinned. Returns those regions. Blocking.
    fn record_deletion(
        &self,
        id: TaskId,
        project: &str,
        files: &BTreeMap<TaskId, BTreeSet<ContentDigest>>,
        options: DeletionMark,
    ) -> Result<BTreeSet<MemberId>, TaskRecordsError> {
        let records = self.read_model().records();
        let mut batch = RecordBatch::default();

        let usual_ms = now_ms().saturating_add(self.parts.results_ms);
        let until_ms = usual_ms.max(records.kept_until_ms(id)?.unwrap_or(0));
        records.put_mark(&mut batch, id, Mark { until_ms, deletion: Some(options) })?;

        let mut members = BTreeSet::new();
        for (task_id, digests) in files {
            let Some(task) = self.read_model().task(*task_id)? else { continue };
            let cleared = CLEARED.get(records.records(), task_id)?.unwrap_or_default();
            let gone: Vec<_> = digests.iter().copied().filter(|digest| !self.parts.store.has(digest)).collect();

            for member in regions_of(self.read_model(), &task)?.into_iter().filter(|it| !cleared.contains(it)) {
                let key = (member, *task_id);
                let mut removal = REMOVALS.get(records.records(), &key)?.unwrap_or_else(|| Removal {
                    project: project.to_owned(),
                    is_for_policy: false,
                    is_purge: false,
                    deleted: Vec::new(),
                    since_ms: now_ms(),
                });
                removal.is_purge |= options.is_purge;
                removal.deleted.extend(&gone);
                REMOVALS.put(&mut batch, &key, &removal);
                members.insert(member);
            }
        }

        records.records().commit_blocking(batch)?;
        Ok(members)
    }
}
