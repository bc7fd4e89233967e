//! Renders deferred tasks in the forms of ordinary ones, so that the same routes serve both.

use super::driver::stored_document;
use super::inputs::{is_same, join};
use crate::deferred::DeferredTask;
use crate::service::explain::explain_view;
use crate::service::list::ALL as STATES;
use crate::service::names::short_id;
use crate::service::render::history;
use crate::service::storage::wait_view;
use crate::service::{TaskError, TaskService};
use bytes::Bytes;
use consensus_core::negotiation::TaskState;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use node_api::access::Owner;
use node_api::tasks::array::{ArrayElementView, ArrayView};
use node_api::tasks::{ArtifactView, EventView, ExplainView, ReasonView, TaskView};
use node_api::time::rfc3339;

/// Ranges shown in `failed_indices`.
const RANGES_MAX: usize = 50;

/// Writes ascending indices as in `1,3-5`.
fn ranges(indices: impl Iterator<Item = u32>) -> String {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for index in indices {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == index => *last = index,
            _ => ranges.push((index, index)),
        }
    }
    let text = |&(first, last): &(u32, u32)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    let more = (ranges.len() > RANGES_MAX).then(|| "...".to_owned());
    ranges.iter().take(RANGES_MAX).map(text).chain(more).collect::<Vec<_>>().join(",")
}

fn array_view(task: &DeferredTask) -> Option<Box<ArrayView>> {
    let (array, schedule) = (task.array.as_ref()?, &task.schedule);
    let counts = STATES.iter().map(|state| (state.as_str().to_owned(), schedule.count(*state)));
    let elements = schedule.elements().zip(task.indices.iter());
    let failed = elements.filter(|(element, _)| element.state == TaskState::Failed).map(|(_, index)| index);
    Some(Box::new(ArrayView {
        indices: array.indices.clone(),
        concurrency: schedule.snapshot().concurrency,
        total: if task.is_idle() { 0 } else { task.indices.len() as u32 },
        states: counts.filter(|(_, count)| *count > 0 && !task.is_idle()).collect(),
        summary: task.summary(),
        failed_indices: (schedule.count(TaskState::Failed) > 0).then(|| ranges(failed)),
    }))
}

impl TaskService {
    /// The view of a deferred task.
    pub(crate) fn deferred_view(&self, id: TaskId) -> Option<TaskView> {
        self.deferred().read(id, |task| {
            let (row, state) = (&task.row, task.schedule.state());
            let (owner, region) = (Owner::parse(&row.principal), self.parts.members.region(row.origin));
            // An array that has not begun, or whose open elements all wait, has the reason of the first.
            let of_element = || {
                let first =
                    task.schedule.live().next().and_then(|at| self.read_model().task(task.element_id(at)).ok()?);
                first.and_then(|first| first.summary.reason)
            };
            let all_wait = || task.schedule.live().all(|at| task.schedule.element(at).state == TaskState::Pending);
            let reason = task.reason().or_else(|| match state {
                TaskState::Pending => of_element().or(Some(Reason::from(ReasonCode::Queued))),
                TaskState::Running if all_wait() => of_element(),
                _ => None,
            });
            let mut reason = reason.as_ref().map(ReasonView::from).or_else(|| task.space_wait.as_ref().map(wait_view));
            if let Some(reason) = reason.as_mut().filter(|reason| reason.code == ReasonCode::WaitingForTasks.code())
                && !task.after_any.is_empty()
            {
                reason.sentence = "The task waits for other tasks to end.".to_owned();
                reason.next_step = "No action needed: those in `after_any` need not succeed.".to_owned();
            }
            if let Some(reason) = reason.as_mut().filter(|it| it.code == ReasonCode::InvalidTask.code())
                && task.schedule.awaits_merge()
            {
                reason.sentence = "The elements have succeeded, but their outputs cannot be merged.".to_owned();
                reason.next_step = format!("`causeway get {}` downloads each element's outputs.", short_id(id));
            }
            if let Some(reason) = reason.as_mut().filter(|_| task.schedule.is_unpaid()) {
                reason.next_step = "A retry adds no money: submit the remaining indices with a new budget.".to_owned();
            }
            if let Some(reason) = reason.as_mut().filter(|it| state.is_ended() && it.code == ReasonCode::RunLost.code())
            {
                let again = if task.array.is_some() { "causeway task retry" } else { "causeway run --from" };
                reason.next_step = format!("`{again} {}` runs it again, at a new charge.", short_id(id));
            }
            if let (Some(reason), Some(build)) = (reason.as_mut(), task.build) {
                self.explain_build(reason, build, task.schedule.snapshot().after.contains(&build));
            }
            let reason = reason.map(|reason| self.with_hold_advice(id, reason));
            TaskView {
                id: id.to_string(),
                short_id: short_id(id),
                name: row.name.clone(),
                state: state.as_str().to_owned(),
                reason,
                principal: owner.user.to_owned(),
                project: owner.project.to_owned(),
                origin: region.clone(),
                place: None,
                fence: None,
                runs: 0,
                ended_runs: Vec::new(),
                durability: "local".to_owned(),
                custodians: vec![region.clone()],
                holder: region,
                inputs_kept: if self.has_sealed_inputs(id) { "copied" } else { "origin_only" }.to_owned(),
                cancel_requested: task.schedule.is_cancelled(),
                submitted_at: rfc3339(row.submitted),
                started_at: row.started.map(rfc3339),
                ended_at: row.ended.map(rfc3339),
                decided_ms: None,
                exit_code: None,
                signal: None,
                usage: None,
                carbon: None,
                artifacts: Vec::new(),
                missing_outputs: Vec::new(),
                array: array_view(task),
                element: None,
                checkpoint: None,
                ticket: None,
            }
        })
    }

    /// The array and index of task `id`, if it is an element.
    pub(crate) fn element_view(&self, id: TaskId) -> Option<ArrayElementView> {
        self.deferred().read_parent(id, |task, position| {
            Some(ArrayElementView { array: task.row.id.to_string(), index: task.indices.get(position)? })
        })?
    }

    /// The stored document of any task.
    pub(crate) fn document(&self, id: TaskId) -> Result<Bytes, TaskError> {
        match self.deferred().read(id, |task| task.row.document.clone()) {
            Some(document) => Ok(document),
            None => Ok(self.find(id)?.record.document.clone()),
        }
    }

    pub(crate) fn deferred_events(&self, id: TaskId, after_seq: u32, limit: usize) -> Option<Vec<EventView>> {
        self.deferred().read(id, |task| {
            let events: Vec<_> =
                task.row.events.iter().filter(|event| event.seq > after_seq).take(limit).cloned().collect();
            let mut views = history(after_seq, &events, task.row.origin, &self.parts.members);

            if let Some(build) = task.build {
                let reasons = views.iter_mut().filter_map(|view| view.reason.as_mut());
                reasons.for_each(|reason| self.explain_build(reason, build, true));
            }
            views
        })
    }

    pub(crate) fn explain_deferred(&self, id: TaskId) -> Option<ExplainView> {
        let task = self.deferred_view(id)?;
        let mut view = explain_view(&task, &[], None, None, &[], &self.parts.members);
        if let Some(ArrayView { total, concurrency, summary, .. }) = task.array.as_deref() {
            view.summary = format!("An array of {total} elements, at most {concurrency} at once: {summary}.");
            if task.reason.is_none() {
                view.next_step = format!("List its elements: `causeway task list --array {}`.", task.short_id);
            }
        }
        Some(view)
    }

    /// For a single deferred task, whose log is empty, whether it has ended. An array has no log.
    pub(crate) fn deferred_log_end(&self, id: TaskId) -> Result<Option<bool>, TaskError> {
        match self.deferred().read(id, |task| (task.indices.get(0), task.row.ended.is_some())) {
            Some((Some(index), _)) => Err(TaskError::Ambiguous(format!(
                "task {id} is an array, and each element has its own log: name one, as in {}.{index}",
                short_id(id)
            ))),
            found => Ok(found.map(|(_, has_ended)| has_ended)),
        }
    }

    /// The outputs of an array's elements, in a folder for each of them. With `wait`, as in [`Self::await_results`].
    pub(crate) async fn array_artifacts(&self, id: TaskId, wait: bool) -> Result<Vec<ArtifactView>, TaskError> {
        let sweep = self.deferred().read(id, |task| task.sweep.clone()).flatten();
        let has_succeeded = self.deferred().state(id) == Some(TaskState::Succeeded);
        let array = stored_document(&self.document(id)?)?;

        let mut all = Vec::new();
        for (index, element) in self.deferred().read(id, DeferredTask::created).unwrap_or_default() {
            tokio::task::coop::consume_budget().await;
            // Retention may have removed the element before its array.
            let Some(task) = self.read_model().task(element)?.filter(|task| task.summary.state.is_ended()) else {
                continue;
            };
            if wait {
                self.await_results(element).await?;
            }
            let folder = sweep.as_ref().map_or_else(|| index.to_string(), |sweep| sweep.folder(index));
            let below = |path: &str| join(&folder, path);

            let mut outputs = self.view(&task).artifacts;
            if has_succeeded && !array.job.dataset_outputs.is_empty() {
                let merged = self.merged_paths(&array, element)?;
                outputs.retain(|file| {
                    !merged.iter().any(|it| is_same(it, file.archive_of.as_ref().unwrap_or(&file.path)))
                });
            }

            all.extend(outputs.into_iter().map(|file| ArtifactView {
                path: below(&file.path),
                archive_of: file.archive_of.as_deref().map(below),
                unpack_into: file.unpack_into.as_deref().map(below),
                expired: file.digest.parse().is_ok_and(|digest| {
                    self.parts.store.is_discarded(element, &digest) || self.parts.store.size(&digest).is_none()
                }),
                ..file
            }));
        }
        Ok(all)
    }
}
