//! Makes a gang's checkpoint from those of its workers, at a moment when they belong together.

use crate::workers::{Worker, Workers};
use adapter_contract::contract::{Adapter as _, AdapterError, RunKey, RunRequest};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::CheckpointFound;
use adapter_files::checkpoint::gang::{CombineError, combine_saves, note_restored};
use cpi::reason::ReasonCode;
use futures::future::join_all;
use node_telemetry::spawn::spawn_blocking;
use std::path::PathBuf;

/// The file that keeps the task's `checkpoint.every` across a restart of the node, and the value without it.
const INTERVAL_FILE: &str = "checkpoint-interval";
const DEFAULT_EVERY_MS: u64 = 1_800_000;

/// Stores in the run's `folder` what its checkpoints need of its submission.
pub(super) async fn note_start(folder: PathBuf, request: RunRequest, every_ms: u64, is_shared: bool) {
    let task_id = request.key.task;
    let store = move || {
        std::fs::create_dir_all(&folder)?;
        std::fs::write(folder.join(INTERVAL_FILE), every_ms.to_string())?;
        // Rank 0 alone saves a shared checkpoint, whoever saved the restored one.
        if is_shared { Ok(()) } else { note_restored(&request, &folder) }
    };
    if let Ok(Err(error)) = spawn_blocking(store).await {
        tracing::warn!(%task_id, %error, "failed to record how a gang saves its checkpoints");
    }
}

impl Workers {
    /// A rank's report. One that is known to write nothing is not waited for.
    async fn rank_report(&self, key: RunKey, names: &[String], rank: usize) -> Result<RankCheckpoint, AdapterError> {
        let report = match self.rank_worker(key, names, rank) {
            Ok(worker) => worker.adapter.rank_checkpoint(key).await,
            Err(error) => Err(error),
        };
        report.or_else(|error| {
            let known = self.with_gang(key, |gang| gang.checkpoints.without_files(rank));
            let mut known = known.ok_or(error)?;
            known.is_stale = true;
            known.has_ended = true;
            Ok(known)
        })
    }

    /// The checkpoint of the gang on the workers `names`, if there is a later one than `after` and it is due.
    pub(in crate::workers) async fn gang_checkpoint(
        &self,
        key: RunKey,
        names: &[String],
        after: u64,
    ) -> Result<Option<CheckpointFound>, AdapterError> {
        let reports: Vec<_> = (0..names.len()).map(|rank| self.rank_report(key, names, rank)).collect();
        let ranks: Vec<RankCheckpoint> = join_all(reports).await.into_iter().collect::<Result<_, _>>()?;
        let folder = self.required_worker_of(key).await?.adapter.files_folder(&key);
        let every = tokio::fs::read_to_string(folder.join(INTERVAL_FILE)).await.unwrap_or_default();
        let every_ms = every.parse().unwrap_or(DEFAULT_EVERY_MS);
        // The last checkpoint does not wait for a worker that is offline.
        let is_abandoned = self.coordinate(key, |it| it.is_cancelled() && it.has_silent_rank()) == Some(true);
        let due = self.with_gang(key, |gang| {
            let has_failed = gang.end.as_ref().map(|end| end.reason.is_some());
            gang.checkpoints.keep_in(&folder);
            gang.checkpoints.due(&ranks, (after, every_ms), has_failed, is_abandoned)
        });
        let Some(sequence) = due? else { return Ok(None) };
        let saved: Vec<(usize, Worker)> = (0..names.len())
            .filter(|rank| ranks[*rank].sequence > 0 && !ranks[*rank].is_stale)
            .filter_map(|rank| Some((rank, self.get(&names[rank])?)))
            .collect();
        let fetches: Vec<_> = saved.iter().map(|(_, worker)| worker.adapter.checkpoint(key, 0)).collect();
        let mut parts = Vec::new();
        for ((rank, _), found) in saved.iter().zip(join_all(fetches).await) {
            // A rank may have saved again meanwhile.
            let Some(found) = found?.filter(|found| found.sequence == ranks[*rank].sequence) else { return Ok(None) };
            parts.push((*rank, found));
        }
        let writers = self.with_gang(key, |gang| gang.checkpoints.writers());
        let made =
            spawn_blocking(move || combine_saves(parts, &writers, sequence, folder.join("checkpoint.tar"))).await;
        let made = made.map_err(|error| AdapterError::passing(ReasonCode::Internal, error.to_string()))?;
        let found = made
            .inspect_err(|error| self.with_gang(key, |gang| gang.checkpoints.refused(error)))
            .map_err(CombineError::into_adapter_error)?;
        self.with_gang(key, |gang| gang.checkpoints.made(&found));
        Ok(Some(found))
    }
}
