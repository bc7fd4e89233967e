//! Finds the job that a task continues, and the tasks that came before an array's element.
//!
//! A job is named by its first task. Each continuation gets that name at its admission, so a chain of any length keeps
//! it after the earlier tasks have been removed.

use super::deferred::driver::stored_document;
use super::{TaskError, TaskService};
use crate::checkpoints::ResumeSource;
use consensus_core::admission::TaskKind;
use cpi::ids::TaskId;
use cpi::task::job::JobId;

/// What an element continues: its earlier rounds, and then its index in the arrays that were resumed.
pub(super) struct ElementPast {
    pub index: u32,
    /// Newest first.
    pub tasks: Vec<TaskId>,
    pub start: PastStart,
}

/// What came before the tasks of an [`ElementPast`].
pub(super) enum PastStart {
    Nothing,
    /// The checkpoint from which all elements of an array start. The array has its own copy, and is named as the source.
    Checkpoint(ResumeSource),
    /// A task or an array that has been removed, with any checkpoint that it had.
    Removed(TaskId),
}

impl TaskService {
    /// The job that `id` continues. `None` if it is its job's first task.
    pub(crate) fn continued_job(&self, id: TaskId) -> Result<Option<JobId>, TaskError> {
        match self.read_model().task(id)? {
            Some(task) => Ok(task.record.admission.job),
            None => Ok(self.deferred_admission(id)?.and_then(|admission| admission.job)),
        }
    }

    /// The job to which the single task or element `id` belongs.
    pub(super) fn job_of(&self, id: TaskId) -> Result<JobId, TaskError> {
        if let Some(job) = self.continued_job(id)? {
            return Ok(job);
        }

        let array = self.read_model().task(id)?.and_then(|task| match task.record.admission.kind {
            TaskKind::Element { array, .. } => Some(array),
            _ => None,
        });
        Ok(JobId { task: id, array })
    }

    /// The job of an element with this `past`. `None` if it has no past.
    pub(super) fn job_after(&self, past: &ElementPast) -> Result<Option<JobId>, TaskError> {
        match (past.tasks.first(), &past.start) {
            (Some(task), _) => self.job_of(*task).map(Some),
            (None, PastStart::Checkpoint(source)) => self.continued_job(source.task),
            (None, PastStart::Nothing | PastStart::Removed(_)) => Ok(None),
        }
    }

    /// What a further task for `index` of `array` would continue.
    pub(super) fn past_of_element(&self, mut array: TaskId, index: u32) -> Result<ElementPast, TaskError> {
        let mut tasks = Vec::new();

        let start = 'arrays: loop {
            let Some(rounds) = self.deferred().read(array, |array| array.tasks_of(index)) else {
                break PastStart::Removed(array);
            };
            for round in rounds {
                if self.read_model().state(round)?.is_none() {
                    break 'arrays PastStart::Removed(round);
                }
                tasks.push(round);
            }

            match ResumeSource::of(&stored_document(&self.document(array)?)?) {
                None => break PastStart::Nothing,
                Some(common) if common.digest.is_some() => {
                    break PastStart::Checkpoint(ResumeSource { task: array, ..common });
                }
                Some(resumed) => array = resumed.task,
            }
        };
        Ok(ElementPast { index, tasks, start })
    }

    /// Whether any of these elements of `array` has had a checkpoint.
    pub(super) async fn has_any_saved(&self, array: TaskId, indices: Vec<u32>) -> Result<bool, TaskError> {
        for index in indices {
            tokio::task::coop::consume_budget().await;
            let past = self.past_of_element(array, index)?;
            if matches!(past.start, PastStart::Checkpoint(_)) {
                return Ok(true);
            }

            for task in past.tasks {
                if self.read_model().records().checkpoints(task)?.latest.is_some() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
