//! Runs an ended task again as a new task of the same job, from its checkpoint. Arrays retry their elements themselves.

use super::deferred::driver::stored_document;
use super::{NewTask, TaskError, TaskService};
use crate::checkpoints::{ResumeSource, internal};
use crate::spending::Reservation;
use cpi::ids::TaskId;
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::spending::SpendKind;
use node_api::tasks::TaskView;
use node_api::tasks::checkpoint::RetryRequest;
use std::sync::Arc;

impl TaskService {
    /// The last task in the chain of retries that begins with `id`.
    pub(super) fn latest_retry(&self, mut id: TaskId) -> Result<TaskId, TaskError> {
        while let Some(next) = self.read_model().records().checkpoint_history(id)?.retried_as
            && self.document(next).is_ok()
        {
            id = next;
        }
        Ok(id)
    }

    /// Retries a task of any kind for `user`. Returns the task to follow.
    pub(crate) async fn run_again(
        self: Arc<Self>,
        user: String,
        named: TaskId,
        request: RetryRequest,
    ) -> Result<TaskView, ApiError> {
        // Two requests at once must not both start the job.
        let _one = self.retry_lock.lock().await;
        let conflict = |why: String| Err(ApiError::new(Code::Conflict, why));
        let last = self.latest_retry(named)?;
        // A job that has succeeded since runs again only from a chosen point.
        let goes_back = (request.fresh || request.checkpoint.is_some()) && self.get(last)?.state == "succeeded";
        let id = if goes_back { named } else { last };
        let (task, stored) = (self.get(id)?, stored_document(&self.document(id)?)?);
        let mut spec = ResumeSource::removed_from(&stored).into_owned();
        spec.restore_task_variable(id, self.continued_job(id)?);
        spec.job.notify = self.notification(id);
        if self.read_model().is_kept(id) {
            return conflict(format!("task {id} was submitted to {}: retry it there", task.origin));
        }
        let needs_build = self.renew_environment(&task.project, &mut spec).await?;
        let has_new_dependencies = task.started_at.is_none() && (self.follow_dependencies(&mut spec)? || needs_build);
        let is_plain = request == RetryRequest::default();
        if task.element.is_some() || (self.deferred().contains(id) && is_plain && !has_new_dependencies) {
            let owner = Owner { user: &user, project: &task.project };
            let (kind, count) = repeated(&task);
            let mut reservation = Reservation::default();

            // The elements that run again get a new quote.
            if count > 0 {
                let mut quote = self.admit_for_estimate(owner.project, &spec).await?.record.quote.unwrap_or_default();
                reservation = self.approve(&owner, kind, &spec, &quote, count).await?;

                // An open array's other elements keep what they were promised, which a raise may have lifted.
                let promised = self.deferred_admission(id)?.and_then(|admission| admission.quote);
                if let Some(promised) = promised.filter(|_| task.ended_at.is_none()) {
                    quote.raise_to(promised);
                }
                self.requote_deferred(id, quote).await?;
            }

            let retried = self.retry(&user, id).await?;
            reservation.confirm();
            return Ok(retried);
        }
        if task.array.is_some() && !is_plain {
            return conflict(format!(
                "task {id} is an array, which is retried unchanged: to change it, submit the failed indices with `--resume {id}`"
            ));
        }
        if !matches!(task.state.as_str(), "failed" | "cancelled") {
            let which =
                if id == named { format!("task {id}") } else { format!("task {named} was retried as {id}, which") };
            return conflict(format!(
                "{which} has the state {}: only a failed or cancelled task can be retried",
                task.state
            ));
        }
        set(&mut spec.max_runtime, "max_runtime", request.max_runtime.as_deref())?;
        set(&mut spec.resources.memory, "memory", request.memory.as_deref())?;
        set(&mut spec.resources.storage, "storage", request.storage.as_deref())?;
        for variant in &mut spec.variants {
            set(&mut variant.resources.memory, "memory", request.memory.as_deref())?;
            set(&mut variant.resources.storage, "storage", request.storage.as_deref())?;
        }
        let source = match (request.fresh, request.checkpoint.as_deref()) {
            (true, Some(_)) => {
                return Err(ApiError::field(FieldError::new("fresh", "cannot be combined with `checkpoint`")));
            }
            (false, Some(selector)) => self.resume_source(named, Some(selector)).await?,
            (false, None) if task.array.is_some() => ResumeSource::of(&stored),
            (false, None) if spec.job.checkpoint.is_some() => self.resume_source(id, None).await?,
            _ => None,
        };
        source.into_iter().for_each(|source| source.add_to(&mut spec));
        let job = match request.checkpoint {
            _ if request.fresh => None,
            _ if task.array.is_some() => self.continued_job(id)?,
            Some(_) => Some(self.job_of(named)?),
            None => Some(self.job_of(id)?),
        };

        self.resolve_names(&task.project, &mut spec).await?;
        let owner = Owner { user: &user, project: &task.project }.to_string();
        let slot = self.parts.negotiation.admission().admit(&task.project).await?;
        let new = match self.submit_task(NewTask { job, ..NewTask::of_user(&owner, spec, Some(slot)) }).await {
            Err(TaskError::InputMissing { path, .. }) => {
                return conflict(format!(
                    "the input {path:?} of task {id} has expired or was deleted: submit the task again"
                ));
            }
            submitted => submitted?.task,
        };

        let records = self.read_model().records();
        let new_id = new.id.parse().map_err(internal)?;
        if let Ok(Some(commit)) = records.git_commit(id) {
            records.put_git_commit(new_id, &commit);
        }
        self.checkpoints()?.record_retry(last, new_id).await.map_err(internal)?;
        Ok(new)
    }

    /// Replaces the dependencies that were retried with their retries. Returns whether there were any.
    fn follow_dependencies(&self, spec: &mut TaskDocument) -> Result<bool, TaskError> {
        let (job, mut has_changed) = (&mut spec.job, false);
        for name in job
            .after
            .iter_mut()
            .chain(&mut job.after_any)
            .chain(job.task_inputs.iter_mut().map(|input| &mut input.task))
        {
            if let Ok(id) = name.parse() {
                let latest = self.latest_retry(id)?;
                has_changed |= latest != id;
                *name = latest.to_string();
            }
        }
        Ok(has_changed)
    }
}

/// What the retry of an array or a waiting task runs again. That of an element or an open task is refused.
fn repeated(task: &TaskView) -> (SpendKind, u64) {
    let Some(array) = &task.array else {
        return (SpendKind::Task, (task.element.is_none() && task.ended_at.is_some()).into());
    };
    let ended = ["failed", "cancelled"].into_iter().filter_map(|state| array.states.get(state));
    (SpendKind::Array, ended.copied().map(u64::from).sum())
}

fn set<T: std::str::FromStr<Err: ToString>>(amount: &mut T, field: &str, text: Option<&str>) -> Result<(), ApiError> {
    if let Some(text) = text {
        *amount = text.parse().map_err(|error: T::Err| ApiError::field(FieldError::new(field, error.to_string())))?;
    }
    Ok(())
}
