//! Warns an owner before results that nobody has fetched expire, and keeps them longer on request.

use super::alerts::affected;
use super::{RepairError, Subject};
use crate::negotiation::TaskEntry;
use crate::negotiation::copies::outputs_of;
use crate::records::TaskRecordsError;
use crate::records::copies::KEPT_UNTIL;
use crate::records::holdings::Mark;
use crate::service::{TaskError, TaskService};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::TaskState;
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use node_alerts::{Alerts, NewAlert};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::time::{now_ms, rfc3339};
use node_artifacts::downloads;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const DAY_MS: u64 = 86_400_000;
pub(super) const KEPT_MS_MAX: u64 = 365 * DAY_MS;
/// The tasks that one warning names.
const NAMED_MAX: usize = 10;

/// How long before the expiry an owner is warned at the latest. It covers a weekend.
fn notice_ms(results_ms: u64) -> u64 {
    (results_ms / 2).min(3 * DAY_MS)
}

pub(super) fn check_interval(results_ms: u64) -> Duration {
    Duration::from_secs((notice_ms(results_ms) / 4000).clamp(1, 3600))
}

/// A task whose owner has yet to be warned.
struct Expiring {
    id: TaskId,
    label: String,
    expiry_ms: u64,
}

/// Raises one alert for each owner. It includes the tasks that would soon follow, so there is at most one a day.
pub(super) async fn warn(service: Arc<TaskService>, alerts: &Alerts) -> Result<(), RepairError> {
    let notice_ms = notice_ms(service.parts.results_ms);
    let due_ms = now_ms() + notice_ms;
    let scanner = Arc::clone(&service);
    let by_owner = spawn_blocking(move || scanner.expiring_before(due_ms + notice_ms / 3)).await??;

    for (principal, mut tasks) in by_owner {
        tasks.sort_by_key(|task| task.expiry_ms);
        let Some(first) = tasks.first().filter(|first| first.expiry_ms <= due_ms) else { continue };

        let mut names: Vec<_> = tasks.iter().take(NAMED_MAX).map(|task| task.label.clone()).collect();
        names.extend((tasks.len() > NAMED_MAX).then(|| format!("and {} more", tasks.len() - NAMED_MAX)));
        let owner = Owner::parse(&principal);
        let alert = NewAlert {
            kind: "results_expiring",
            subject: first.id.to_string(),
            summary: format!(
                "results that nobody has fetched expire from {}: {}",
                rfc3339(Timestamp(first.expiry_ms)),
                names.join(", ")
            ),
            next_step: "Download them, or keep them with `causeway result keep TASK`.".to_owned(),
            user: Some(owner.user.to_owned()),
            ..NewAlert::default()
        };
        alerts.raise_for(owner.project, alert);

        for task in tasks {
            service.checkpoints()?.change_copies(task.id, |state| state.warned_of_ms = Some(task.expiry_ms)).await?;
        }
    }
    Ok(())
}

impl TaskService {
    /// Whether the outputs of an ended task, or else its checkpoint, were downloaded or used here. True if it has neither.
    pub(super) fn is_fetched(&self, task: &TaskEntry) -> Result<bool, RepairError> {
        let id = task.record.task;
        let records = self.read_model().records();
        let outputs = outputs_of(&task.custody).iter().filter(|file| file.size_bytes > 0);
        let mut digests: Vec<_> = outputs.map(|file| file.digest).collect();
        if let Some(latest) = records.checkpoints(id)?.latest.filter(|_| digests.is_empty())
            && records.checkpoint_history(id)?.retried_as.is_none()
        {
            digests.push(latest.digest);
        }

        for digest in digests.iter().filter(|digest| !self.parts.store.is_discarded(id, digest)) {
            // An earlier task may have had the same content.
            if downloads::last_ms(records.records(), digest)? < Some(task.record.submitted.0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// When the results of a task expire. Those of an element last as long as its array's.
    pub(crate) fn expiry_ms(&self, task: &TaskEntry) -> Result<Option<u64>, RepairError> {
        let own = self.read_model().records().expiry_ms(&task.custody, self.parts.results_ms)?;
        Ok(match self.read_model().deferred().end_of_parent(task.record.task) {
            None => own,
            Some(end) => own.zip(end).map(|(own, end)| own.max(end.0.saturating_add(self.parts.results_ms))),
        })
    }

    /// By principal. Blocking.
    fn expiring_before(&self, until_ms: u64) -> Result<BTreeMap<String, Vec<Expiring>>, RepairError> {
        let records = self.read_model().records();
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for id in self.read_model().ids_before(TaskState::is_ended, None, usize::MAX) {
            let ended = records.summary(id)?.and_then(|summary| summary.ended);
            if ended.is_none_or(|at| at.0.saturating_add(self.parts.results_ms) > until_ms)
                || self.read_model().is_kept(id)
            {
                continue;
            }

            let Some(task) = self.read_model().task(id)? else { continue };
            let Some(expiry_ms) = self.expiry_ms(&task)?.filter(|ms| (now_ms()..=until_ms).contains(ms)) else {
                continue;
            };
            if records.copy_state(id)?.warned_of_ms != Some(expiry_ms) && !self.is_fetched(&task)? {
                let expiring = Expiring { id, label: affected(&task).to_string(), expiry_ms };
                by_owner.entry(task.record.principal.clone()).or_default().push(expiring);
            }
        }
        Ok(by_owner)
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

        // The check tells the other custodians.
        tasks.into_iter().for_each(|task| self.read_model().repairs().request(Subject::Task(task)));
        Ok(())
    }
}
