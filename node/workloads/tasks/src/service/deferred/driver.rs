//! Drives the schedules of deferred tasks: reports the states of elements and dependencies to them, and performs their
//! actions. It follows the events of all tasks while any schedule is open, and polls for what it may have missed.

use crate::deferred::DeferredTask;
use crate::holds::lost_in_restore;
use crate::negotiation::{BatchSize, TaskEntry};
use crate::service::admit::{Candidate, Purpose};
use crate::service::submit::Placement;
use crate::service::{NewTask, TaskError, TaskService};
use adapter_files::outputs::report::KEEP_UPLOADS_VARIABLE;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{BUDGET_PRINCIPAL, EventKind, TaskEvent, TaskState, read_document};
use consensus_core::schedule::{Action, Failure};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{ARRAY_ID_VARIABLE, ARRAY_INDEX_VARIABLE, JobId, PathVariables};
use cpi::task::{TaskDocument, path_warnings};
use node_api::access::Owner;
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Interval for repeating refused actions, and for finding ends that came without an event.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which arrays with a budget follow changes of prices.
const REPRICE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until `stop` is cancelled.
pub(crate) async fn run(service: Arc<TaskService>, stop: CancellationToken) {
    let drive = async {
        loop {
            service.perform();
            if service.deferred().has_open() {
                follow(&service).await;
            } else {
                service.deferred().has_work.notified().await;
            }
        }
    };
    let reprice = async {
        loop {
            tokio::time::sleep(REPRICE_INTERVAL).await;
            service.reprice_arrays().await;
        }
    };
    tokio::join!(stop.run_until_cancelled(drive), stop.run_until_cancelled(reprice));
}

/// Returns once no schedule is open.
async fn follow(service: &Arc<TaskService>) {
    // The first tick is immediate, and covers the events before the subscription.
    let (mut events, mut timer) = (service.watch(), tokio::time::interval(POLL_INTERVAL));
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut rights = None;
    while service.deferred().has_open() {
        rights = rights.or_else(|| service.authority.get().map(|authority| authority.changes()));
        tokio::select! {
            () = service.deferred().has_work.notified() => {}
            event = events.recv() => match event {
                Ok((_, event)) => service.observe_event(&event),
                // The read model owns the sender, so the channel stays open.
                Err(RecvError::Lagged(_) | RecvError::Closed) => timer.reset_immediately(),
            },
            Some(()) = next_change(rights.as_mut()) => service.review_arrays(),
            _ = timer.tick() => {
                service.deferred().resume().into_iter().for_each(|id| service.observe(id));
                service.review_arrays();
                service.deferred().store_progress(service.read_model());
            }
        }
        service.perform();
    }
}

/// Waits until someone's rights may have changed. `None` while the node is starting.
async fn next_change(rights: Option<&mut watch::Receiver<()>>) -> Option<()> {
    rights?.changed().await.ok()
}

/// Decides whether an action is repeated after `error`.
fn failure_of(error: TaskError) -> Failure {
    let reason = |code| Reason::new(code, error.to_string());
    match &error {
        TaskError::Refused(reason) if reason.code.is_retryable() => Failure::Temporary(reason.clone()),
        // An operator can lift these.
        TaskError::Refused(reason) if matches!(reason.code, ReasonCode::BudgetExceeded | ReasonCode::PolicyRefused) => {
            Failure::Temporary(reason.clone())
        }
        TaskError::Refused(reason) => Failure::Permanent(reason.clone()),
        TaskError::InputMissing { .. } | TaskError::NotFound { .. } => {
            Failure::Permanent(reason(ReasonCode::InputLost))
        }
        TaskError::Invalid(_) | TaskError::TooLong { .. } | TaskError::Filter(_) => {
            Failure::Permanent(reason(ReasonCode::InvalidTask))
        }
        TaskError::Space(_) | TaskError::Disk(_) => Failure::Temporary(reason(ReasonCode::DiskFull)),
        _ => Failure::Temporary(reason(ReasonCode::Busy)),
    }
}

/// Parses a stored document.
pub(crate) fn stored_document(json: &[u8]) -> Result<TaskDocument, TaskError> {
    read_document(json).map_err(|error| {
        TaskError::Refused(Reason::new(ReasonCode::InvalidTask, format!("cannot parse a stored document: {error}")))
    })
}

/// Whether the elements of an array may send different files to the same S3 object.
fn may_share_objects(array: &TaskDocument) -> bool {
    path_warnings(array).iter().any(|warning| warning.field.ends_with("].to"))
}

impl TaskService {
    /// Publishes new events, and starts the actions of all schedules in the background.
    fn perform(self: &Arc<Self>) {
        let (events, actions) = self.deferred().take_work();
        self.read_model().announce(events);
        for (id, action) in actions {
            let service = Arc::clone(self);
            spawn_task(async move {
                match action {
                    Action::Prepare => service.prepare(id).await,
                    Action::Create(position) => service.create(id, position).await,
                    Action::Cancel(position) => service.cancel_element(id, position).await,
                    Action::Merge => service.merge(id).await,
                }
            });
        }
    }

    fn observe_event(&self, event: &TaskEvent) {
        self.observe(event.task);
        if (event.kind, event.state) == (EventKind::Waiting, TaskState::Finishing)
            && event.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::DiskFull)
            && let Some(array) = self.deferred().read_parent(event.task, |array, _| array.row.id)
        {
            self.deferred().update(self.read_model(), array, |array| array.record_space_wait(event));
        }
    }

    /// Reports the state of task `id` to the schedule that has it as an element, and to those that wait for it.
    fn observe(&self, id: TaskId) {
        let current = self.deferred().read_parent(id, |task, position| {
            (task.row.id, position, task.schedule.element(position).state, task.schedule.is_withdrawn(position))
        });
        if let Some((parent, position, known, is_withdrawn)) = current
            && let Ok(Some(state)) = self.read_model().state(id)
            && state != known
        {
            let observe = |task: &mut DeferredTask| {
                // The element may have been retried since.
                if task.element_id(position) == id {
                    task.schedule.observe(position, state);
                }
            };
            if is_withdrawn {
                // Its next round must be on disk before its next task. The writes are synced in order.
                self.deferred().write(self.read_model(), parent, observe);
            } else {
                self.deferred().update(self.read_model(), parent, observe);
            }
        }
        self.check_dependency(id);
    }

    /// If task `id` has ended or is gone, reports that to the schedules that wait for it.
    pub(super) fn check_dependency(&self, id: TaskId) {
        if !self.deferred().is_awaited(id) {
            return;
        }
        let failure =
            match self.deferred().state(id).map_or_else(|| self.read_model().state(id), |state| Ok(Some(state))) {
                Ok(Some(TaskState::Succeeded)) => None,
                Ok(Some(state)) if state.is_ended() => {
                    let name = self.get(id).map(|task| task.name).unwrap_or_default();
                    Some(format!("task {name:?} ({id}) ended as {}", state.as_str()))
                }
                Ok(None) => Some(format!("task {id} is no longer kept")),
                // The next poll tries again.
                Ok(Some(_)) | Err(_) => return,
            };
        for waiter in self.deferred().take_waiters(id) {
            self.deferred().update(self.read_model(), waiter, |task| {
                task.schedule.dependency_ended(id, failure.clone().filter(|_| !task.after_any.contains(&id)));
            });
        }
    }

    async fn prepare(&self, id: TaskId) {
        let Some(row) = self.deferred().read(id, |task| task.row.clone()) else { return };
        let result = self.take_inputs(&row).await.map_err(failure_of);
        // The write precedes those of the elements, so nothing needs to wait for it.
        self.deferred().write(self.read_model(), id, |task| {
            task.schedule.prepared(result.map(|document| task.row.prepared = document));
        });
    }

    async fn merge(&self, id: TaskId) {
        // With the ends of all elements on disk, a restart cannot run one again whose outputs have expired since.
        self.deferred().store_progress(self.read_model());

        let result = self.merge_outputs(id).await.map_err(failure_of);
        self.deferred().update(self.read_model(), id, |task| task.schedule.merged(result));
    }

    async fn create(&self, id: TaskId, position: u32) {
        if self.deferred().read(id, DeferredTask::is_idle) == Some(true) {
            let succeed = |task: &mut DeferredTask| task.schedule.created(position, Ok(TaskState::Succeeded));
            return self.deferred().update(self.read_model(), id, succeed);
        }

        let found = self.deferred().read(id, |task| {
            let document = task.row.prepared.as_ref().unwrap_or(&task.row.document).clone();
            let index = task.indices.get(position);
            let remaining = task.schedule.total() - task.schedule.ended();
            let batch = BatchSize::for_concurrency(task.schedule.snapshot().concurrency.min(remaining));
            (task.element_id(position), task.row.principal.clone(), document, index, batch)
        });
        let Some((element, principal, document, index, batch)) = found else { return };

        let place = index.map(|index| (id, index));
        let has_run = self.check_release(id, position, &principal).and_then(|()| {
            self.has_run_since_backup(element).map_err(|error| Reason::new(ReasonCode::Busy, error.detail))
        });

        // The state that counts if the element has no task.
        let result = match has_run {
            Ok(true) if place.is_some() => Ok(TaskState::Failed),
            Ok(true) => Err(Failure::Permanent(lost_in_restore())),
            Ok(false) => {
                let submitted = self.submit_element(element, principal, &document, place, batch).await;
                submitted.map(|()| TaskState::Pending).map_err(failure_of)
            }
            Err(reason) => Err(Failure::Temporary(reason)),
        };
        self.deferred().update(self.read_model(), id, |task| {
            // Read under the lock, so that no event falls between the state and the end of the creation.
            let state = |otherwise| self.read_model().state(element).ok().flatten().unwrap_or(otherwise);
            task.schedule.created(position, result.map(state));
        });
    }

    /// Submits an element as the ordinary task `task`, unless that exists. `place` is its array and index.
    async fn submit_element(
        &self,
        task: TaskId,
        principal: String,
        document: &[u8],
        place: Option<(TaskId, u32)>,
        batch: BatchSize,
    ) -> Result<(), TaskError> {
        if self.read_model().state(task)?.is_some() {
            return Ok(());
        }

        let owner = Owner::parse(&principal);
        let slot = self.parts.negotiation.admission().admit_element(owner.project).await;
        self.check_storage(owner.project)?;

        let parent = place.map_or(task, |(array, _)| array);
        let recorded = self.deferred_admission(parent)?;
        let past = place.map(|(array, index)| self.past_of_element(array, index)).transpose()?;
        let job = match &past {
            Some(past) => self.job_after(past)?,
            None => recorded.as_ref().and_then(|it| it.job),
        };

        let mut spec = self.element_document(task, owner, job, document, place).await?;
        if let Some(admission) = &recorded {
            admission.amounts().apply_to(&mut spec);
        }

        let idempotency_key = crate::service::environments::replace_key(&mut spec, None);
        if let Some((array, index)) = place {
            spec.env.insert(ARRAY_INDEX_VARIABLE.to_owned(), index.to_string());
            spec.env.insert(ARRAY_ID_VARIABLE.to_owned(), array.to_string());
            if !spec.job.uploads.is_empty() && may_share_objects(&stored_document(document)?) {
                spec.env.insert(KEEP_UPLOADS_VARIABLE.to_owned(), "1".to_owned());
            }
        }
        if let Some(past) = &past {
            self.resume_element(past, &mut spec).await?;
        }

        let kind = match place {
            Some((array, index)) => TaskKind::Element { array, index },
            None => recorded.as_ref().map(|it| it.kind.clone()).unwrap_or_default(),
        };
        let purpose = Purpose::Release { parent, quote: recorded.as_ref().and_then(|it| it.quote.as_ref()) };
        let admitted = self.admit(Candidate { owner, kind: kind.clone(), job, spec: &spec, purpose }).await?;

        // If the submission fails, the pin stays for the next attempt, and retention removes it in the end.
        self.keep_inputs(task, &spec).await?;

        let new = NewTask { job, idempotency_key, slot: Some(slot), ..NewTask::new(&principal, kind, spec) };
        self.place(Placement { task, new, admitted, batch }).await
    }

    /// The document of the ordinary task `task`: with its own inputs and paths, and without the fields that only its
    /// origin knows.
    async fn element_document(
        &self,
        task: TaskId,
        owner: Owner<'_>,
        job: Option<JobId>,
        document: &[u8],
        place: Option<(TaskId, u32)>,
    ) -> Result<TaskDocument, TaskError> {
        let mut spec = stored_document(document)?;
        let mut variables = PathVariables::of(&spec).with_task(task);
        if let Some((array, index)) = place {
            variables = variables.with_array(array).with_index(index);
            spec.select_element_inputs(index);
            self.take_element_inputs(&mut spec, index).await?;
        }
        spec.expand_paths_in_job(&variables, job);
        if let Some((_, index)) = place {
            spec.select_sweep_element(index);
            self.take_element_file(owner, &mut spec, index).await?;

            // The array writes the datasets, from the outputs that its elements return.
            spec.job.dataset_outputs.clear();
        }
        (spec.job.array, spec.job.max_failures) = (None, None);
        (spec.job.after, spec.job.after_any) = (Vec::new(), Vec::new());
        Ok(spec)
    }

    async fn cancel_element(&self, id: TaskId, position: u32) {
        // A single task is its own element.
        let element = self.deferred().read(id, |task| task.element_id(position)).unwrap_or(id);
        let principal = self.deferred().read_parent(element, |task, _| {
            let schedule = &task.schedule;
            let by_budget = || schedule.is_unpaid().then(|| format!("{BUDGET_PRINCIPAL}the array"));
            let is_own = schedule.has_too_many_failures() || schedule.is_withdrawn(position);
            task.row.cancelled_by.clone().or_else(by_budget).or_else(|| is_own.then(|| task.row.principal.clone()))
        });
        let is_requested = |task: TaskEntry| task.custody.cancel.is_some();
        if let Some(principal) = principal.flatten().filter(|_| !self.find(element).is_ok_and(is_requested))
            && let Err(error) = self.parts.negotiation.cancel(element, principal).await
        {
            tracing::debug!(task_id = %element, %error, "failed to cancel an element; will retry");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{may_share_objects, stored_document};

    #[test]
    fn elements_may_share_objects_unless_the_index_is_in_their_keys() {
        for (path, to, expected) in [
            ("out/", "s3://b/all/", true),
            ("*.json", "s3://b/$CAUSEWAY_ARRAY_ID/", true),
            ("out/", "s3://b/$CAUSEWAY_ARRAY_INDEX/", false),
            ("part-$CAUSEWAY_ARRAY_INDEX-*.json", "s3://b/all/", false),
        ] {
            let json = serde_json::json!({
                "name": "t", "command": ["x"], "array": { "indices": "0-3" }, "outputs": [{ "path": path, "to": to }]
            });
            let array = stored_document(json.to_string().as_bytes()).unwrap();
            assert_eq!(may_share_objects(&array), expected, "{path} to {to}");
        }
    }
}
