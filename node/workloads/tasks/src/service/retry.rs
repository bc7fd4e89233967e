//! Runs an ended task again as a new task of the same job, from its checkpoint. Arrays retry their elements themselves.

use super::deferred::driver::stored_document;
use super::{NewTask, TaskError, TaskService};
use crate::checkpoints::{ResumeSource, internal};
use crate::deferred::{Amounts, ArrayBudget};
use crate::spending::Reservation;
use consensus_core::admission::TaskKind;
use cpi::ids::TaskId;
use cpi::task::TaskDocument;
use cpi::task::job::JobId;
use cpi::units::{ByteSize, DurationText};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction};
use node_api::spending::SpendKind;
use node_api::tasks::TaskView;
use node_api::tasks::checkpoint::RetryRequest;
use std::sync::Arc;

/// What a retry runs.
struct Retry {
    /// The task that is repeated.
    id: TaskId,
    task: TaskView,
    spec: TaskDocument,
    /// What the request changes. `spec` has them.
    changes: Amounts,
    /// `None` for an array or a waiting task, which keeps its id.
    new_task: Option<Successor>,
}

/// How a new task follows the earlier ones.
struct Successor {
    /// The end of the chain of retries.
    last: TaskId,
    /// The job that it continues.
    job: Option<JobId>,
}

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
        quote: Option<QuoteTerms>,
    ) -> Result<TaskView, ApiError> {
        // Two requests at once must not both start the job.
        let _one = self.retry_lock.lock().await;
        let Retry { id, task, spec, changes, new_task } = self.prepare_retry(named, &request).await?;

        let Some(Successor { last, job }) = new_task else {
            self.check_origin(&task.project, &spec).await?;
            self.parts.negotiation.release_holds(&user, None).await;

            let owner = Owner { user: &user, project: &task.project };
            let (kind, count) = repeated(&task);
            if let Some(terms) = quote {
                terms.check_ceiling(&self.price(&owner, kind, &spec, count).await?.view())?;
            }
            let mut reservation = Reservation::default();

            // The elements that run again get a new quote.
            if count > 0 {
                let admitted = self.admit_for_estimate(owner.project, &spec).await?;
                let mut quote = admitted.record.quote.unwrap_or_default();
                reservation = self.approve(&owner, kind, &spec, &quote, count).await?;

                // An open array's other elements keep what they were promised, which a raise may have lifted.
                let promised = self.deferred_admission(id)?.and_then(|admission| admission.quote);
                if let Some(promised) = promised.filter(|_| task.ended_at.is_none()) {
                    quote.raise_to(promised);
                }
                self.requote_deferred(id, quote).await?;

                if changes != Amounts::default() {
                    self.change_elements(id, &changes, ArrayBudget::of(&spec, &admitted.prices)).await?;
                }
            }

            let retried = self.retry(&user, id).await?;
            reservation.confirm();
            return Ok(retried);
        };

        let owner = Owner { user: &user, project: &task.project }.to_string();
        let slot = self.parts.negotiation.admission().admit(&task.project).await?;
        let new = match self.submit_task(NewTask { job, quote, ..NewTask::of_user(&owner, spec, Some(slot)) }).await {
            Err(TaskError::InputMissing { path, .. }) => {
                let why = format!("the input {path:?} of task {id} has expired or was deleted: submit the task again");
                return Err(ApiError::new(Code::Conflict, why));
            }
            submitted => submitted?.task,
        };

        let records = self.read_model().records();
        let new_id = new.id.parse().map_err(internal)?;
        if let Ok(Some(commit)) = records.git_commit(id) {
            records.put_git_commit(new_id, &commit);
        }
        self.inherit_lineage(id, new_id)?;
        self.checkpoints()?.record_retry(last, new_id).await.map_err(internal)?;
        Ok(new)
    }

    /// Quotes what [`Self::run_again`] would start.
    pub(crate) async fn quote_retry(
        &self,
        action: QuotedAction,
        user: &str,
        named: TaskId,
        request: &RetryRequest,
    ) -> Result<QuoteView, ApiError> {
        let Retry { id, task, spec, new_task, .. } = self.prepare_retry(named, request).await?;
        let owner = Owner { user, project: &task.project };
        if new_task.is_some() {
            return Ok(self.quote_task(action, owner, &spec, &[], false).await?);
        }

        let (kind, count) = repeated(&task);
        if count == 0 {
            let why = format!("task {id} has nothing to retry: it is an element of an array, or has not failed");
            return Err(ApiError::new(Code::Conflict, why));
        }

        self.check_origin(owner.project, &spec).await?;
        let (estimate, offer) = self.quote_runs(&owner, kind, &spec, count).await?;
        Ok(QuoteView::new(action, estimate, offer, Vec::new()))
    }

    /// Refuses the task of a workspace or a service. Its copy would be charged, but neither shown nor stopped with them.
    fn check_uncontrolled(&self, id: TaskId) -> Result<(), ApiError> {
        let kind = match self.read_model().task(id).map_err(TaskError::from)? {
            Some(task) => Some(task.record.admission.kind.clone()),
            None => self.deferred_admission(id)?.map(|admission| admission.kind),
        };

        let (what, command) = match kind {
            Some(TaskKind::Workspace { name }) => {
                (format!("a start of workspace {name}"), format!("workspace start {name}"))
            }
            Some(TaskKind::Replica { service, .. }) => {
                (format!("a replica of service {service}"), format!("service restart {service}"))
            }
            _ => return Ok(()),
        };
        let error = ApiError::new(Code::Conflict, format!("task {id} is {what}, and cannot be retried on its own"));
        Err(error.hint(format!("Run `causeway {command}`.")))
    }

    /// Works out what a retry runs, or why there can be none. It starts nothing.
    async fn prepare_retry(&self, named: TaskId, request: &RetryRequest) -> Result<Retry, ApiError> {
        self.check_uncontrolled(named)?;

        let conflict = |why: String| Err(ApiError::new(Code::Conflict, why));
        let last = self.latest_retry(named)?;
        // A job that has succeeded since runs again only from a chosen point.
        let goes_back = (request.fresh || request.checkpoint.is_some()) && self.get(last)?.state == "succeeded";
        let id = if goes_back { named } else { last };
        let (task, stored) = (self.get(id)?, stored_document(&self.document(id)?)?);
        let mut spec = ResumeSource::removed_from(&stored).into_owned();
        spec.restore_task_variable(id, self.continued_job(id)?);
        spec.job.notify = self.notification(id);
        self.apply_extension(id, &mut spec)?;
        if self.read_model().is_kept(id) {
            return conflict(format!("task {id} was submitted to {}: retry it there", task.origin));
        }
        let needs_build = self.renew_environment(&task.project, &mut spec).await?;
        let has_new_dependencies = task.started_at.is_none() && (self.follow_dependencies(&mut spec)? || needs_build);

        let changes = amounts_of(request)?;
        changes.apply_to(&mut spec);
        if task.array.is_some() && (request.checkpoint.is_some() || (request.fresh && spec.job.checkpoint.is_some())) {
            return conflict(format!(
                "task {id} is an array, whose elements continue from their latest checkpoints: to start over, submit it \
                 again; to choose a checkpoint, run `causeway run --resume {id}.INDEX --at CHECKPOINT`"
            ));
        }

        let can_keep_id = task.array.is_some() || *request == RetryRequest::default();
        if task.element.is_some() || (self.deferred().contains(id) && can_keep_id && !has_new_dependencies) {
            return Ok(Retry { id, task, spec, changes, new_task: None });
        }
        if !matches!(task.state.as_str(), "failed" | "cancelled") {
            let which =
                if id == named { format!("task {id}") } else { format!("task {named} was retried as {id}, which") };
            return conflict(format!(
                "{which} has the state {}: only a failed or cancelled task can be retried",
                task.state
            ));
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
        Ok(Retry { id, task, spec, changes, new_task: Some(Successor { last, job }) })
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

fn amounts_of(request: &RetryRequest) -> Result<Amounts, ApiError> {
    Ok(Amounts {
        max_runtime_ms: parsed::<DurationText>("max_runtime", request.max_runtime.as_deref())?.map(|time| time.ms),
        memory_bytes: parsed::<ByteSize>("memory", request.memory.as_deref())?.map(|size| size.0),
        storage_bytes: parsed::<ByteSize>("storage", request.storage.as_deref())?.map(|size| size.0),
    })
}

fn parsed<T: std::str::FromStr<Err: ToString>>(field: &str, text: Option<&str>) -> Result<Option<T>, ApiError> {
    let wrong = |error: T::Err| ApiError::field(FieldError::new(field, error.to_string()));
    text.map(|text| text.parse().map_err(wrong)).transpose()
}
