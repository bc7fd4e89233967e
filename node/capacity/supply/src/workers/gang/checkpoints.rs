//! Makes a gang's checkpoint from those of its workers, at a moment when they belong together.

use crate::workers::{Worker, Workers};
use adapter_contract::contract::{Adapter as _, AdapterError, RunKey};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::CheckpointFound;
use adapter_contract::sync::lock;
use adapter_files::checkpoint::gang::combine;
use cpi::reason::ReasonCode;
use futures::future::join_all;
use node_telemetry::internal::spawn_blocking;
use std::path::Path;

/// The file that keeps the task's `checkpoint.every` across a restart of the node, and the value without it.
const INTERVAL_FILE: &str = "checkpoint-interval";
const DEFAULT_EVERY_MS: u64 = 1_800_000;

pub(super) async fn note_interval(folder: &Path, every_ms: u64) {
    let _ = tokio::fs::create_dir_all(folder).await;
    let _ = tokio::fs::write(folder.join(INTERVAL_FILE), every_ms.to_string()).await;
}

impl Workers {
    /// A rank's report. One that is known to write nothing is not waited for.
    async fn rank_report(&self, key: RunKey, rank: usize, name: &str) -> Result<RankCheckpoint, AdapterError> {
        let report = match self.get(name) {
            Some(worker) => match self.reachable(&worker, key) {
                Ok(()) => worker.adapter.rank_checkpoint(key).await,
                Err(error) => Err(error),
            },
            None => Err(AdapterError::fatal(ReasonCode::RunLost, format!("worker {name} was removed"))),
        };
        report.or_else(|error| {
            let known = self.with_gang(key, |gang| gang.checkpoints.without_files(rank));
            let mut known = known.ok_or(error)?;
            (known.sequence, known.has_ended) = (0, true);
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
        let reports: Vec<_> = names.iter().enumerate().map(|(rank, name)| self.rank_report(key, rank, name)).collect();
        let ranks: Vec<RankCheckpoint> = join_all(reports).await.into_iter().collect::<Result<_, _>>()?;
        let folder = self.required_worker_of(key).await?.adapter.files_folder(&key);
        let every = tokio::fs::read_to_string(folder.join(INTERVAL_FILE)).await.unwrap_or_default();
        let every_ms = every.parse().unwrap_or(DEFAULT_EVERY_MS);
        // The last checkpoint does not wait for a worker that is offline.
        let is_abandoned = lock(&self.abandoned).contains(&key);
        let due = self.with_gang(key, |gang| {
            let has_failed = gang.end.as_ref().map(|end| end.reason.is_some());
            gang.checkpoints.due(&ranks, (after, every_ms), has_failed, is_abandoned)
        });
        let Some(sequence) = due? else { return Ok(None) };
        let saved: Vec<(usize, Worker)> = (0..names.len())
            .filter(|rank| ranks[*rank].sequence > 0)
            .filter_map(|rank| Some((rank, self.get(&names[rank])?)))
            .collect();
        let fetches: Vec<_> = saved.iter().map(|(_, worker)| worker.adapter.checkpoint(key, 0)).collect();
        let mut parts = Vec::new();
        for ((rank, _), found) in saved.iter().zip(join_all(fetches).await) {
            // A rank may have saved again meanwhile.
            let Some(found) = found?.filter(|found| found.sequence == ranks[*rank].sequence) else { return Ok(None) };
            parts.push((*rank, found));
        }
        let made = spawn_blocking(move || combine(parts, sequence, folder.join("checkpoint.tar"))).await;
        let found = made.map_err(|error| AdapterError::passing(ReasonCode::Internal, error.to_string()))??;
        self.with_gang(key, |gang| gang.checkpoints.made(&found));
        Ok(Some(found))
    }
}
