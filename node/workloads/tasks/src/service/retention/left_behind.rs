//! Moves the files that runs left behind to their origin, after which the provider deletes them.

use super::fetches::has_receiver;
use crate::copies::RepairError;
use crate::negotiation::TaskEntry;
use crate::negotiation::copies::{has_report, outputs_of};
use crate::service::TaskService;
use adapter_files::outputs::report::{REPORT_BYTES_MAX, REPORT_LOG, Report};
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::FileRef;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_api::access::Owner;
use node_api::tasks::report::LEFT_BEHIND;
use node_artifacts::ArtifactStore;
use node_mesh::Endpoint;
use node_telemetry::spawn::spawn_blocking;
use std::io::{self, Read as _};
use std::sync::Arc;

/// From an origin to a provider: it has stored this archive of the task.
const HAND_OVER: Endpoint<(TaskId, ContentDigest), ()> = Endpoint::new("runs.hand_over");

/// The archive of each ended run that has one, with its provider. `None` if the last report has not arrived. Blocking.
pub(super) fn archives(store: &ArtifactStore, task: &TaskEntry) -> io::Result<Option<Vec<(MemberId, FileRef)>>> {
    let id = task.record.task;
    let mut archives = Vec::new();
    for run in task.ended_runs() {
        let Some(log) = run.logs.iter().flatten().find(|log| log.path == REPORT_LOG) else { continue };
        if !store.names(id, &log.digest) || !store.has(&log.digest) {
            // The report of an earlier run has no other copy that could arrive.
            if run.run == task.custody.runs && !store.is_discarded(id, &log.digest) {
                return Ok(None);
            }
            continue;
        }

        let mut json = Vec::new();
        store.reader(&log.digest)?.take(REPORT_BYTES_MAX).read_to_end(&mut json)?;
        if let Some(kept) = serde_json::from_slice::<Report>(&json).ok().and_then(|report| report.kept) {
            let file = FileRef { path: LEFT_BEHIND.to_owned(), digest: kept.digest, size_bytes: kept.size_bytes };
            archives.push((run.provider, file));
        }
    }
    Ok(Some(archives))
}

impl TaskService {
    pub(super) fn serve_hand_overs(self: &Arc<Self>) {
        self.parts.mesh.serve(HAND_OVER, Arc::clone(self), |this, from, (task, digest)| async move {
            let store = this.parts.store.clone();
            let deleted = spawn_blocking(move || store.hand_over(from, task, &digest)).await;
            deleted.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        });
    }

    /// Whether a provider may still have files that a task of this origin left behind.
    pub(crate) fn may_have_left_behind(&self, custody: &CustodyRecord) -> Result<bool, RepairError> {
        if custody.origin != self.parts.mesh.me() || (custody.runs <= 1 && !has_report(custody)) {
            return Ok(false);
        }
        Ok(!self.read_model().records().copy_state(custody.task)?.has_collected_left_behind)
    }

    /// Fetches what the ended runs of a task left behind. Returns false if something is still at a provider.
    pub(crate) async fn collect_left_behind(&self, task: &TaskEntry) -> Result<bool, RepairError> {
        if !self.may_have_left_behind(&task.custody)? {
            return Ok(true);
        }

        let store = self.parts.store.clone();
        let entry = task.clone();
        let Some(archives) = spawn_blocking(move || archives(&store, &entry)).await?? else { return Ok(false) };
        let mut is_complete = true;
        for (provider, file) in archives.iter().filter(|_| has_receiver(task)) {
            is_complete &= *provider == self.parts.mesh.me() || self.collect_archive(task, *provider, file).await?;
        }

        if is_complete && task.custody.closed && task.summary.state.is_ended() {
            self.checkpoints()?.change_copies(task.record.task, |state| state.has_collected_left_behind = true).await?;
        }
        Ok(is_complete)
    }

    async fn collect_archive(&self, task: &TaskEntry, provider: MemberId, file: &FileRef) -> Result<bool, RepairError> {
        let id = task.record.task;
        let digest = file.digest;
        let store = self.parts.store.clone();
        let is_member = self.parts.members.load().contains_key(&provider);

        if !store.names(id, &digest) && !store.is_discarded(id, &digest) && is_member {
            // Without room it stays at the provider, and does not count as a result that waits for space.
            let checker = store.clone();
            let size_bytes = file.size_bytes;
            if spawn_blocking(move || checker.check_room(size_bytes)).await?.is_err() {
                return Ok(false);
            }
            if self.parts.arrivals.ensure_fetched(id, vec![provider], std::slice::from_ref(file)).await.is_err() {
                return Ok(false);
            }
        }

        if store.names(id, &digest) {
            store.count_for(Owner::parse(&task.record.principal).project, digest);
        } else if !store.is_discarded(id, &digest) {
            tracing::warn!(task_id = %id, member = %provider, "a provider no longer has the files that a run left behind");
            spawn_blocking(move || store.abandon(id, &[digest])).await??;
            self.read_model().retention().invalidate(id);
            return Ok(true);
        }

        // The provider may keep the same content as the second copy of another result.
        let latest = self.read_model().records().checkpoints(id)?.latest;
        let is_shared = latest.is_some_and(|latest| latest.digest == digest)
            || outputs_of(&task.custody).iter().any(|output| output.digest == digest);
        Ok(is_shared || !is_member || self.parts.mesh.call(HAND_OVER, provider, &(id, digest)).await.is_ok())
    }
}

#[cfg(test)]
golden::calls!(HAND_OVER);
