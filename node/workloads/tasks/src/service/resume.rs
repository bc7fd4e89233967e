//! Chooses the checkpoint that a new task or a retried element starts from, within its project.

use super::continuation::{ElementPast, PastStart};
use super::deferred::driver::stored_document;
use super::names::Scope;
use super::{TaskError, TaskService};
use crate::checkpoints::{ResumeSource, TaskCheckpoints, internal, position, view};
use consensus_base::shared::Shared;
use consensus_core::negotiation::TaskState;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::{JobId, Sweep};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::tasks::checkpoint::{CheckpointTierView, TaskCheckpointList};
use node_api::time::{now_ms, rfc3339};
use node_runs::custodians::Checkpoint;

impl TaskService {
    /// Lets new tasks start from the checkpoints of earlier ones.
    #[must_use]
    pub fn with_checkpoints(self, checkpoints: TaskCheckpoints) -> Self {
        Self { checkpoints: Some(Shared::new(checkpoints)), ..self }
    }

    pub(crate) fn checkpoints(&self) -> Result<&TaskCheckpoints, TaskError> {
        let unsupported = || Reason::new(ReasonCode::BackendUnsupported, "this node stores no checkpoints");
        self.checkpoints.as_deref().ok_or_else(|| TaskError::Refused(unsupported()))
    }

    /// Lists a task's checkpoints. The latest may still be at another custodian.
    pub(crate) fn list_checkpoints(&self, id: TaskId) -> Result<TaskCheckpointList, ApiError> {
        let (checkpoints, spec) = (self.checkpoints()?, stored_document(&self.document(id)?)?);
        let (history, mut kept) = (checkpoints.history(id).map_err(internal)?, checkpoints.kept(id).map_err(internal)?);
        let record = self.read_model().records().checkpoints(id).map_err(TaskError::from)?;
        let (latest, lost) = self.newest_checkpoint(id);
        let has_expired =
            self.check_retention(id).is_err() || latest.is_some_and(|it| self.parts.store.is_discarded(id, &it.digest));
        let is_elsewhere = position(latest) > position(record.stored) && !has_expired;
        kept.splice(..0, latest.filter(|_| is_elsewhere));
        // While its command runs, a backend reports nothing but trouble with checkpoints. Uploads follow the command.
        let is_running = self.find(id).is_ok_and(|task| task.summary.state == TaskState::Running);
        let is_about_checkpoints = spec.job.checkpoint.is_some() && (spec.job.uploads.is_empty() || kept.is_empty());
        let mut list = TaskCheckpointList::default();
        list.items = kept.iter().map(|one| view(one, &self.parts.members)).collect();
        list.warning = self.latest_report(id).filter(|_| is_running && is_about_checkpoints).or(history.failure);
        list.warning = list.warning.or(lost.map(|lost| format!("checkpoint {} is lost", lost.sequence)));
        list.resumed_from = ResumeSource::of(&spec).map(|source| source.task.to_string());
        list.retried_as = history.retried_as.map(|retry| retry.to_string());

        if !has_expired && self.check_not_deleted(id).is_ok() {
            // What a lost run had not reported as saved is not restored.
            let state = self.read_model().records().copy_state(id).map_err(TaskError::from)?;
            let bound = self.find(id)?.custody.binding.as_ref().map(|binding| binding.fence);
            let is_current = |newest: &Checkpoint| is_running && Some(newest.fence) == bound;
            let newest = state.newest.filter(|it| is_current(it) && position(*it) != position(lost)).max(latest);
            list.at_provider = newest.map(|newest| self.tier_view(newest, newest.provider));

            // The task may have moved to the region that had its copy.
            let copied = state.copied.filter(|(_, region)| newest.is_some_and(|newest| newest.provider != *region));
            let copied = copied.filter(|(copied, _)| position(*copied) != position(lost));
            list.in_other_region = copied.map(|(copied, region)| self.tier_view(copied, region));
        }
        Ok(list)
    }

    fn tier_view(&self, checkpoint: Checkpoint, region: MemberId) -> CheckpointTierView {
        CheckpointTierView {
            sequence: checkpoint.sequence,
            region: self.parts.members.region(region),
            saved_at: rfc3339(checkpoint.at),
            age_s: now_ms().saturating_sub(checkpoint.at.0) / 1000,
        }
    }

    /// Makes `spec` start from a checkpoint of the task that `name` stands for. Returns the job that it
    /// continues, or `None` if each of its elements continues its own.
    pub(crate) async fn resume(
        &self,
        owner: Owner<'_>,
        name: &str,
        selector: Option<&str>,
        spec: &mut TaskDocument,
    ) -> Result<Option<JobId>, ApiError> {
        let task = self.resolve(name, Scope::of_owner(owner)).await?;
        let source = stored_document(&self.document(task)?)?;
        let missing = || ApiError::new(Code::NotFound, format!("task {task} has no checkpoint to resume from"));
        spec.job.own_shards |= spec.job.checkpoint.is_none() && source.job.own_shards;
        if spec.job.checkpoint.is_none() {
            spec.job.checkpoint_paths.clone_from(&source.job.checkpoint_paths);
        }
        let saved = source.job.checkpoint.as_ref().ok_or_else(missing)?;
        let wanted = spec.job.checkpoint.get_or_insert_with(|| saved.clone());

        // The paths in a checkpoint are relative either to its one folder or to the working folder.
        if (saved.path == ".") != (wanted.path == ".") {
            let why = format!(
                "a checkpoint of one folder and one of several paths or of `.` cannot continue each other: leave out \
                 `checkpoint` to use that of task {task}"
            );
            return Err(ApiError::parameter("resume", why));
        }
        if source.job.array.is_none() {
            self.resume_source(task, selector).await?.ok_or_else(missing)?.add_to(spec);
            Ok(Some(self.job_of(task)?))
        } else if source.job.each.is_some() || spec.job.each.is_some() {
            let why = format!(
                "with `each`, an element could get the checkpoint of another file: run `causeway task retry {task}`, or name \
                 one element, as in {task}.0"
            );
            Err(ApiError::parameter("resume", why))
        } else if Sweep::of(&spec.job.sweep) != Sweep::of(&source.job.sweep) && spec.job.array.is_some() {
            let why = format!(
                "the sweep differs from that of task {task}, so an element would get the checkpoint of other values: \
                 keep the sweep, or name one element, as in {task}.0"
            );
            Err(ApiError::parameter("resume", why))
        } else if let Some(array) = spec.job.array.as_ref().filter(|_| selector.is_none()) {
            let indices = array.indices().map_err(|why| ApiError::parameter("array", why))?;
            if !self.has_any_saved(task, indices).await? {
                let why = format!("none of these elements of task {task} has a checkpoint to resume from");
                return Err(ApiError::new(Code::NotFound, why));
            }

            ResumeSource { task, digest: None, is_selected: false }.add_to(spec);
            Ok(None)
        } else {
            Err(ApiError::parameter("resume", format!("task {task} is an array: name an element, as in {task}.0")))
        }
    }

    /// Brings the selected or else the latest checkpoint of `task` to this node. `None` if it never had one.
    pub(super) async fn resume_source(
        &self,
        task: TaskId,
        selector: Option<&str>,
    ) -> Result<Option<ResumeSource>, ApiError> {
        let is_selected = selector.is_some();
        let found = match self.read_model().task(task).map_err(TaskError::from)? {
            Some(entry) => self.checkpoints()?.obtain(&entry, selector, false).await?,
            // A task that never got past its dependencies has at most the checkpoint that it was given.
            None => self.checkpoints()?.kept(task).map_err(internal)?.pop(),
        };
        if let Some(found) = found {
            return Ok(Some(ResumeSource { task, digest: Some(found.digest), is_selected }));
        }

        if ResumeSource::of(&stored_document(&self.document(task)?)?).is_some_and(|given| given.digest.is_some()) {
            let why = format!("the checkpoint that task {task} was to start from is no longer kept");
            return Err(ApiError::new(Code::Gone, why).hint("Retry the task with --fresh to start over."));
        }
        Ok(None)
    }

    /// Makes an element start from the latest checkpoint in its `past`. Fails if it may have had one that is gone.
    pub(super) async fn resume_element(&self, past: &ElementPast, spec: &mut TaskDocument) -> Result<(), TaskError> {
        if spec.job.checkpoint.is_none() {
            return Ok(());
        }
        let refused =
            |code, why: String| TaskError::Refused(Reason::new(code, format!("element {}: {why}", past.index)));

        for earlier in &past.tasks {
            let source = self.resume_source(*earlier, None).await.map_err(|error| {
                let code = if error.code == Code::Gone { ReasonCode::InputLost } else { ReasonCode::Busy };
                refused(code, error.detail.clone())
            })?;
            if let Some(source) = source {
                source.add_to(spec);
                return Ok(());
            }
        }

        match past.start {
            PastStart::Nothing => {}
            PastStart::Checkpoint(source) => source.add_to(spec),
            PastStart::Removed(task) => {
                let why = format!("task {task} and its checkpoints are no longer kept; to start over, submit it again");
                return Err(refused(ReasonCode::InputLost, why));
            }
        }
        Ok(())
    }

    /// Pins and records the checkpoint that a new task starts from, if there is one.
    pub(super) async fn keep_checkpoint(&self, id: TaskId, spec: &TaskDocument) -> Result<(), TaskError> {
        let Some(ResumeSource { task, digest: Some(digest), .. }) = ResumeSource::of(spec) else { return Ok(()) };
        if self.checkpoints()?.inherit(id, task, digest).await.map_err(std::io::Error::other)? {
            return Ok(());
        }
        Err(TaskError::Refused(Reason::new(
            ReasonCode::InputLost,
            format!("the checkpoint of task {task} is no longer kept"),
        )))
    }
}
