//! Accepts, cancels and retries arrays and tasks with dependencies. `driver` submits the elements that pass `checks`,
//! `inputs` and `gather` turn the outputs of dependencies into inputs, `merge` writes an array's datasets, and `view` renders them.

mod checks;
pub(crate) mod driver;
pub(crate) mod gather;
pub(crate) mod inputs;
mod merge;
mod promotion;
mod view;

use super::admit::{AdmittedTask, Purpose};
use super::ids::{new_id, time_of_id};
use super::names::Scope;
use super::{NewTask, TaskError, TaskService};
use crate::copies::Subject;
use crate::deferred::{ADMISSIONS, Amounts, ArrayBudget, DeferredAdmission, DeferredTask, DeferredTasks, Row};
use crate::negotiation::copies::COPIED_BYTES_MAX;
use crate::records::TaskRecords;
use consensus_core::admission::Quote;
use consensus_core::negotiation::Need;
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::PathVariables;
use cpi::task::{FieldError, TaskDocument};
use node_api::access::Owner;
use node_api::tasks::TaskView;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of arrays and waiting tasks that have not ended.
const OPEN_MAX: usize = 20_000;
/// Maximum number of different tasks that one document names.
const DEPENDENCIES_MAX: usize = 200;

/// Whether a document is an array, has dependencies, or has yet to get a part of a dataset.
pub(super) fn is_deferred(spec: &TaskDocument) -> bool {
    spec.job.array.is_some()
        || spec.job.each.is_some()
        || !spec.job.dataset_parts.is_empty()
        || !spec.job.after.is_empty()
        || !spec.job.after_any.is_empty()
        || !spec.job.task_inputs.is_empty()
}

fn invalid(field: &str, message: impl Into<String>) -> TaskError {
    TaskError::Invalid(vec![FieldError { field: field.to_owned(), message: message.into(), nearest: None }])
}

impl TaskService {
    pub(crate) fn deferred(&self) -> &DeferredTasks {
        self.read_model().deferred()
    }

    /// Admits and stores an array or a dependent task, and returns once it is on disk. `as_submitted` is the digest of
    /// its document before its datasets and its environment were resolved.
    pub(super) async fn defer(&self, mut new: NewTask, as_submitted: ContentDigest) -> Result<TaskId, TaskError> {
        self.check(&new.spec)?;
        if new.plan.is_some() {
            let field = if new.spec.job.array.is_some() { "array" } else { "after" };
            return Err(invalid(
                field,
                "a plan holds capacity for one task that starts now; submit this one without it",
            ));
        }

        // The build of its environment may have been added since the other tasks were resolved.
        let owner = Owner::parse(&new.principal);
        let project = owner.project;
        let after = self.pin_tasks(owner, &mut new.spec).await?;
        self.check_task_inputs(&mut new.spec).await?;

        // Each element is admitted again when it is released. This refuses at once what could never run.
        let (admitted, mut reservation) = self.admit_and_approve(&new, Purpose::Keep).await?;
        let AdmittedTask { record, document, least_need, prices, inherited, .. } = admitted;
        self.check_room(project, least_need, new.spec.job.booking.is_some()).await?;

        let principal = new.principal.as_str();
        let spec = new.spec;
        let origin = self.parts.mesh.me();
        let mut id = TaskId(new_id(origin));
        // Leave room for the elements' ids in the random part.
        id.0[10] &= 0x7f;
        let submitted = time_of_id(id);
        self.subscribe(id, spec.job.notify.clone()).await?;
        let inputs = self.keep_inputs(id, &spec).await?;
        // Check again: an unpinned input may have been garbage-collected since the first check.
        if let Err(error) = self.find_inputs(&spec) {
            self.forget_inputs(id, &spec).await;
            return Err(error);
        }
        self.parts.store.count_task(id, project);
        let mut batch = RecordBatch::default();
        Self::note_deferred(&mut batch, id, &inherited);
        let budget = ArrayBudget::of(&spec, &prices);
        let admission = DeferredAdmission {
            kind: record.kind,
            quote: record.quote,
            job: record.job,
            budget,
            max_runtime_ms: None,
            memory_bytes: None,
            storage_bytes: None,
        };
        TaskRecords::put_lineage(&mut batch, id, &self.lineage_of(project, &spec)?);
        ADMISSIONS.put(&mut batch, &id, &admission);
        if let Some(key) = new.idempotency_key.as_deref() {
            TaskRecords::put_expiring_key(&mut batch, (principal, key), id, as_submitted, submitted);
        }
        let row = Row {
            id,
            origin,
            principal: principal.chars().take(128).collect(),
            name: spec.name.clone(),
            document,
            prepared: None,
            after: after.clone(),
            submitted,
            started: None,
            ended: None,
            failure: None,
            cancelled_by: None,
            events: Vec::new(),
        };
        let written = self.deferred().insert(self.read_model().records(), DeferredTask::new(row, spec.job), batch);
        after.iter().for_each(|dependency| self.check_dependency(*dependency));
        written.wait().await?;
        reservation.confirm();

        let input_bytes = inputs.iter().filter_map(|digest| self.parts.store.size(digest)).fold(0, u64::saturating_add);
        if input_bytes > COPIED_BYTES_MAX && !after.is_empty() {
            self.read_model().repairs().request(Subject::SealedInputs(id));
        }
        Ok(id)
    }

    /// What admission decided for the deferred task `id`; `None` if there is no such task.
    pub(crate) fn deferred_admission(&self, id: TaskId) -> Result<Option<DeferredAdmission>, TaskError> {
        ADMISSIONS.get(self.store_of_records(), &id).map_err(|error| TaskError::Records(error.into()))
    }

    /// Replaces the quote of the elements of `id` that are yet to be released. Durable on return.
    pub(crate) async fn requote_deferred(&self, id: TaskId, quote: Quote) -> Result<(), TaskError> {
        let Some(admission) = self.deferred_admission(id)?.filter(|it| it.quote.is_some()) else { return Ok(()) };

        let admission = DeferredAdmission { quote: Some(quote), ..admission };
        ADMISSIONS
            .store(self.store_of_records(), &id, &admission)
            .await
            .map_err(|error| TaskError::Records(error.into()))
    }

    /// Gives the elements of `id` that are yet to be released other amounts, and `budget` as priced for those. Durable on return.
    pub(super) async fn change_elements(
        &self,
        id: TaskId,
        changes: &Amounts,
        budget: Option<ArrayBudget>,
    ) -> Result<(), TaskError> {
        let Some(mut admission) = self.deferred_admission(id)? else { return Ok(()) };
        admission.max_runtime_ms = changes.max_runtime_ms.or(admission.max_runtime_ms);
        admission.memory_bytes = changes.memory_bytes.or(admission.memory_bytes);
        admission.storage_bytes = changes.storage_bytes.or(admission.storage_bytes);
        admission.budget = admission.budget.and(budget);

        ADMISSIONS
            .store(self.store_of_records(), &id, &admission)
            .await
            .map_err(|error| TaskError::Records(error.into()))
    }

    /// Refuses a task that exceeds its project's quota or budget. Each deferred task counts as one open task.
    async fn check_room(&self, project: &str, need: Need, is_booked: bool) -> Result<(), TaskError> {
        let (all, own) = self.deferred().count_open(project);
        if all >= OPEN_MAX {
            let why = format!("this region already has {all} arrays and tasks that wait for others");
            return Err(TaskError::Refused(Reason::new(ReasonCode::Busy, why)));
        }
        let project = project.to_owned();
        let refusal =
            self.parts.negotiation.inspect(move |machine| machine.admission_refusal(&project, &need, own as u64));
        let refusal = refusal.await?.filter(|reason| !is_booked || reason.code != ReasonCode::BudgetExceeded);
        refusal.map_or(Ok(()), |reason| Err(TaskError::Refused(reason)))
    }

    /// Replaces each reference to another task with its id, so that every later step means the same task. Returns the ids.
    pub(super) async fn pin_tasks(&self, owner: Owner<'_>, spec: &mut TaskDocument) -> Result<Vec<TaskId>, TaskError> {
        let variables = PathVariables::of(spec);
        let is_array = spec.job.array.is_some();
        for input in &mut spec.job.task_inputs {
            input.task = variables.expand(&input.task);
        }

        let after = spec.job.after.iter_mut().map(|text| ("after", text));
        let after = after.chain(spec.job.after_any.iter_mut().map(|text| ("after_any", text)));
        let inputs = spec.job.task_inputs.iter_mut().map(|input| ("inputs", &mut input.task));
        let references: Vec<(&str, &mut String)> = after.chain(inputs).collect();

        let mut resolved: BTreeMap<String, TaskId> = BTreeMap::new();
        for (field, text) in references {
            let name = inputs::paired_array(text).filter(|_| is_array && field == "inputs").unwrap_or(text);
            let own_index = text.split_off(name.len());
            if !resolved.contains_key(text) {
                if resolved.len() == DEPENDENCIES_MAX {
                    return Err(invalid(field, format!("a task may depend on at most {DEPENDENCIES_MAX} others")));
                }
                let id = self.resolve(text, Scope::of_owner(owner)).await.map_err(|error| match error {
                    TaskError::Unnamed(why) | TaskError::Ambiguous(why) => invalid(field, why),
                    other => other,
                })?;
                resolved.insert(text.clone(), id);
            }
            *text = format!("{}{own_index}", resolved[text]);
        }
        Ok(resolved.into_values().collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// Like [`Self::pin_tasks`] for a plan or a quote, which may come before the tasks that it names.
    pub(crate) async fn with_known_tasks(&self, owner: Owner<'_>, spec: TaskDocument) -> TaskDocument {
        let mut pinned = spec.clone();
        if self.pin_tasks(owner, &mut pinned).await.is_ok() { pinned } else { spec }
    }

    /// Checks that the other tasks return the outputs that `spec` takes from them.
    async fn check_task_inputs(&self, spec: &mut TaskDocument) -> Result<(), TaskError> {
        let variables = PathVariables::of(spec);
        let indices = spec.job.array.as_ref().and_then(|array| array.indices().ok()).unwrap_or_default();

        for input in &mut spec.job.task_inputs {
            tokio::task::yield_now().await;
            input.output = variables.expand_path(&input.output);
            self.check_declared(input, &indices)?;
        }
        Ok(())
    }

    /// Cancels a deferred task. Returns `None` if `id` is an ordinary task.
    pub(super) async fn cancel_deferred(&self, principal: &str, id: TaskId) -> Result<Option<TaskView>, TaskError> {
        let Some(((), written)) = self.deferred().write(self.read_model(), id, |task| task.cancel(principal)) else {
            return Ok(None);
        };
        written.wait().await?;
        Ok(self.deferred_view(id))
    }

    /// Runs the failed and cancelled elements of an array again. Also restarts the wait of a task that ended before its
    /// dependencies had succeeded.
    pub(crate) async fn retry(&self, principal: &str, id: TaskId) -> Result<TaskView, TaskError> {
        let retry = |task: &mut DeferredTask| {
            (!task.is_released()).then(|| (task.retry(principal), task.schedule.is_cancelled(), task.row.after.clone()))
        };
        let Some((Some((retried, is_cancelled, after)), written)) = self.deferred().write(self.read_model(), id, retry)
        else {
            self.find(id)?;
            let why = match self.element_view(id) {
                Some(element) => format!("task {id} is an element: retry its array, {}", element.array),
                None => format!("task {id} is not an array: submit its document again"),
            };
            return Err(TaskError::NoRetry(why));
        };
        after.into_iter().for_each(|dependency| self.check_dependency(dependency));
        written.wait().await?;
        self.follow_subscription(id);
        match (retried, is_cancelled) {
            (0, true) => Err(TaskError::NoRetry(format!("task {id} is being cancelled: wait for its end first"))),
            (0, false) => Err(TaskError::NoRetry(format!("task {id} has no failed element that can be retried"))),
            _ => {
                let released = crate::holds::release_task(self.store_of_records(), id).await;
                released.map_err(|error| TaskError::Records(error.into()))?;
                self.get(id)
            }
        }
    }
}
