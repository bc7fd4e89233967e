//! Reads the reports of a task's ended runs, and fetches on request what a run left behind at its provider.

use super::TaskService;
use super::deferred::driver::stored_document;
use super::error::TaskError;
use super::outputs::file_view;
use crate::negotiation::TaskEntry;
use adapter_files::limits::LimitHit;
use adapter_files::outputs::report::{REPORT_BYTES_MAX, REPORT_LOG, Report};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Cause, EndedRun, FileRef};
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::storage::ResultKind;
use node_api::tasks::ArtifactView;
use node_api::tasks::report::{LEFT_BEHIND, RunReportView};
use node_api::time::rfc3339;
use serde_json::json;

impl TaskService {
    /// Returns the reports, oldest first. If `fetch` is the digest of a kept archive, this node gets that first.
    pub(crate) async fn reports(
        &self,
        id: TaskId,
        fetch: Option<ContentDigest>,
    ) -> Result<Vec<RunReportView>, TaskError> {
        if self.deferred().contains(id) || self.parts.store.is_deleted(id) {
            return Ok(Vec::new());
        }
        let (task, mut views) = (self.find(id)?, Vec::new());
        let grace = stored_document(&task.record.document).ok().and_then(|document| document.job.grace_period);

        for run in task.ended_runs() {
            let (logs, is_last) = (run.logs.as_deref().unwrap_or_default(), run.run == task.custody.runs);
            let json = match self.read_stored(&task.custody, logs, REPORT_LOG, 0, REPORT_BYTES_MAX as usize).await {
                // A custodian may lack the files of an earlier run.
                Err(_) if !is_last => continue,
                json => json?,
            };
            let Ok(mut report) = serde_json::from_slice::<Report>(&json) else { continue };

            // A backend does not know that a spot notice or a ban has set the grace period.
            let is_banned = task.custody.facts.cause_of(run.fence) == Cause::Ban;
            let asked_ms = if is_banned { u64::MAX } else { grace.map_or(0, |grace| grace.ms) };
            for hit in &mut report.limits {
                *hit = hit.with_asked_grace(asked_ms);
            }

            let Ok(mut view) = self.report_view(&run, &report) else { continue };
            if let Some(kept) = &report.kept {
                let path = if is_last { LEFT_BEHIND.to_owned() } else { format!("{LEFT_BEHIND}-{}", run.run) };
                let file = FileRef { path, digest: kept.digest, size_bytes: kept.size_bytes };
                if fetch == Some(file.digest) {
                    self.fetch_kept(&run, &file).await.map_err(TaskError::Refused)?;
                }
                let is_old = self.check_retention(id).is_err() && !self.parts.store.names(id, &file.digest);
                let expired = is_old || self.parts.store.is_discarded(id, &file.digest);
                let top = Some(".".to_owned());
                view.kept =
                    vec![ArtifactView { archive_of: top.clone(), unpack_into: top, expired, ..file_view(&file) }];
                view.kept_until = self.left_behind_expiry(&task).filter(|_| !expired);
            }
            views.push(view);
        }
        Ok(views)
    }

    fn left_behind_expiry(&self, task: &TaskEntry) -> Option<String> {
        let results = self.results();
        let fetch = results.read(task).ok()?.of(ResultKind::LeftBehind);
        let expiry_ms = results.expiry_ms(task.record.task, task.summary.ended.map(|at| at.0), fetch).ok()??;
        Some(rfc3339(Timestamp(expiry_ms)))
    }

    /// The API has the field names of the stored report.
    fn report_view(&self, run: &EndedRun, report: &Report) -> serde_json::Result<RunReportView> {
        let limit = |hit: &LimitHit| json!({ "limit": hit.limit, "value": hit.value, "message": hit.to_string() });
        serde_json::from_value(json!({
            "run": run.run,
            "region": self.parts.members.region(run.provider),
            "outputs": report.outputs,
            "limits": report.limits.iter().map(limit).collect::<Vec<_>>(),
            "killed": report.killed,
            "left_behind": report.left_behind,
            "kept": [],
        }))
    }

    async fn fetch_kept(&self, run: &EndedRun, file: &FileRef) -> Result<(), Reason> {
        let region = self.parts.members.region(run.provider);
        match self.parts.arrivals.ensure_fetched(run.task, vec![run.provider], std::slice::from_ref(file)).await {
            Err(Reason { code: ReasonCode::Busy, .. }) => {
                Err(Reason::new(ReasonCode::Busy, format!("the files are being fetched from {region}")))
            }
            Ok(()) if !self.parts.store.names(run.task, &file.digest) => {
                Err(Reason::new(ReasonCode::InputLost, format!("{region} no longer keeps the files")))
            }
            fetched => fetched,
        }
    }
}
