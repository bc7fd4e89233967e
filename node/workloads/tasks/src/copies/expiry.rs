//! Reports when the results of a task expire, and keeps them longer on request.

use super::{RepairError, Subject};
use crate::negotiation::TaskEntry;
use crate::records::TaskRecordsError;
use crate::records::copies::KEPT_UNTIL;
use crate::records::holdings::Mark;
use crate::service::retention::{Fetch, Results};
use crate::service::{TaskError, TaskService};
use consensus_base::time::Timestamp;
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use node_api::problem::{ApiError, Code};
use node_api::storage::ResultKind;
use node_api::time::{now_ms, rfc3339};

pub(super) const KEPT_MS_MAX: u64 = 365 * 86_400_000;

/// When the last file of a task or array expires.
#[derive(Default)]
pub(crate) struct Expiry {
    /// RFC 3339 UTC.
    pub at: Option<String>,
    /// The results for whose download that waits.
    pub unfetched: Vec<ResultKind>,
}

impl TaskService {
    pub(crate) fn results(&self) -> Results<'_> {
        Results {
            tasks: self.read_model(),
            store: &self.parts.store,
            results_ms: self.parts.results_ms,
            keeps_unfetched: self.parts.keeps_unfetched,
        }
    }

    /// Whether the owner has received the outputs of a task, or else its checkpoint. True if it has neither.
    pub(super) fn is_fetched(&self, task: &TaskEntry) -> Result<bool, RepairError> {
        let fetches = self.results().read(task)?;
        let has_outputs = crate::negotiation::copies::outputs_of(&task.custody).iter().any(|it| it.size_bytes > 0);
        Ok(fetches.of(if has_outputs { ResultKind::Outputs } else { ResultKind::Checkpoint }) != Fetch::Awaited)
    }

    /// The end of a task or array, in Unix ms.
    pub(crate) fn ended_ms(&self, id: TaskId) -> Result<Option<u64>, RepairError> {
        if self.deferred().contains(id) {
            return Ok(self.deferred().end_of_parent(id).flatten().map(|at| at.0));
        }
        Ok(self.read_model().records().summary(id)?.and_then(|summary| summary.ended).map(|at| at.0))
    }

    /// Empty before the end, and after a deletion. Blocking.
    pub(crate) fn expiry(&self, id: TaskId) -> Result<Expiry, RepairError> {
        let ended_ms = self.ended_ms(id)?;
        if ended_ms.is_none() || self.parts.store.is_deleted(id) {
            return Ok(Expiry::default());
        }

        let results = self.results();
        let fetches = results.of(id)?;
        Ok(Expiry {
            at: results.expiry_ms(id, ended_ms, fetches.all())?.map(|ms| rfc3339(Timestamp(ms))),
            unfetched: ResultKind::ALL.into_iter().filter(|kind| results.is_held(fetches.of(*kind))).collect(),
        })
    }

    /// Keeps the files of an ended task or array for `ms` from now. They never go earlier than they would have.
    pub(crate) async fn keep_results(&self, id: TaskId, ms: u64) -> Result<(), ApiError> {
        if ms > KEPT_MS_MAX {
            return Err(ApiError::parameter(
                "for",
                "at most 365d; `causeway data put NAME task:TASK` keeps an output for good",
            ));
        }
        if self.get(id)?.ended_at.is_none() {
            let error = ApiError::new(Code::Conflict, format!("task {id} has not ended"));
            return Err(error.hint("Nothing of it expires before its end."));
        }
        if self.read_model().is_kept(id) {
            return Err(ApiError::new(Code::Conflict, "results are kept by the task's origin: ask there"));
        }
        self.check_not_deleted(id).map_err(|error| ApiError::new(Code::Gone, error.to_string()))?;

        let mut tasks = self.read_model().deferred().read(id, |array| array.ended_tasks()).unwrap_or_default();
        tasks.push(id);
        let is_unexpired = self.check_retention(id).is_ok();
        if !is_unexpired && tasks.iter().all(|task| self.parts.store.artifacts_of(*task).is_empty()) {
            return Err(ApiError::new(Code::Gone, format!("task {id} has no results, or they have expired")));
        }

        let mut batch = RecordBatch::default();
        let until_ms = now_ms() + ms;
        tasks.iter().for_each(|task| KEPT_UNTIL.put(&mut batch, task, &until_ms));

        let records = self.read_model().records();
        records.put_mark(&mut batch, id, Mark { until_ms, deletion: None }).map_err(TaskError::from)?;
        if self.parts.members.load().len() > 1 {
            records.put_escrowed(&mut batch, self.parts.mesh.me(), id).map_err(TaskError::from)?;
        }
        let written = records.records().commit(batch).await;
        written.map_err(|error| TaskError::from(TaskRecordsError::from(error)))?;

        self.results().note_kept(&tasks);
        // The check tells the other custodians.
        tasks.into_iter().for_each(|task| self.read_model().repairs().request(Subject::Task(task)));
        Ok(())
    }
}
