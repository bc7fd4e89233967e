//! Makes a gang's checkpoint from those of its ranks, at a moment when they belong together.
//!
//! Each rank packs every save of its folder. When no rank has unpacked changes, their archives are the state of all
//! folders at one time. A checkpoint's number is the sum of the ranks' numbers, so it also grows across a restart.

use crate::workers::{Worker, Workers};
use adapter_contract::contract::{Adapter as _, AdapterError, RunKey};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::CheckpointFound;
use adapter_contract::sync::lock;
use adapter_files::checkpoint::interval_ms;
use cpi::reason::ReasonCode;
use futures::future::join_all;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The file that keeps the task's `checkpoint.every` across a restart of the node, and the value without it.
const INTERVAL_FILE: &str = "checkpoint-interval";
const DEFAULT_EVERY_MS: u64 = 1_800_000;
/// Folders that are packed this often without a common pause never have one, and are taken as they are.
const RESTLESS_SAVES: u64 = 3;

/// What the node has seen of a gang's checkpoints.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The ranks' latest reports, and their numbers of saves when they last belonged together.
    ranks: Vec<RankCheckpoint>,
    settled: Vec<u64>,
    began: Option<Instant>,
    /// The last checkpoint, and when it was made.
    last: Option<(CheckpointFound, Instant)>,
}

fn writes(rank: &RankCheckpoint) -> bool {
    rank.saves > 0 || rank.is_behind
}

impl Progress {
    /// Records the ranks' reports, and returns whether their latest checkpoints belong together.
    fn observe(&mut self, ranks: &[RankCheckpoint]) -> bool {
        self.ranks = ranks.to_vec();
        self.settled.resize(ranks.len(), 0);
        let each = || ranks.iter().zip(self.settled.iter().copied());
        let is_stopping = ranks.iter().any(|rank| rank.has_ended);
        let is_together = if ranks.iter().filter(|rank| writes(rank)).count() <= 1 {
            true
        } else if ranks.iter().any(|rank| rank.is_behind) {
            let is_restless = |(rank, settled): (&RankCheckpoint, u64)| {
                rank.saves >= settled + RESTLESS_SAVES || (rank.saves == settled && !rank.is_behind)
            };
            !is_stopping && each().all(is_restless)
        } else if is_stopping && each().any(|(rank, settled)| rank.saves > settled) {
            // A rank that died has missed the save that the others made when they were stopped.
            let is_first = self.settled.iter().all(|saves| *saves == 0);
            each().all(|(rank, settled)| rank.saves > settled || (settled == 0 && !is_first))
        } else {
            true
        };
        if is_together {
            self.settled = ranks.iter().map(|rank| rank.saves).collect();
        }
        is_together
    }

    /// Whether the interval has passed since the last checkpoint, or the caller does not have that.
    fn is_due(&mut self, after: u64, every_ms: u64) -> bool {
        let age_ms = self.began.get_or_insert_with(Instant::now).elapsed().as_millis() as u64;
        self.last.as_ref().is_none_or(|(last, at)| {
            last.sequence > after || at.elapsed().as_millis() as u64 >= interval_ms(every_ms, age_ms, last.size_bytes)
        })
    }
}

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
            let known = self.with_gang(key, |gang| gang.checkpoints.ranks.get(rank).copied());
            let mut known = known.filter(|known| rank > 0 && !writes(known)).ok_or(error)?;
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
        let (is_together, is_due, has_failed) = self.with_gang(key, |gang| {
            let has_failed = gang.end.as_ref().map(|end| end.reason.is_some());
            (gang.checkpoints.observe(&ranks), gang.checkpoints.is_due(after, every_ms), has_failed)
        });
        let sequence = ranks.iter().map(|rank| rank.sequence).fold(0, u64::saturating_add);
        // Rank 0's first archive may have only what was restored.
        let is_new = sequence > after && (sequence > 1 || after > 0 || ranks.iter().any(|rank| rank.saves > 0));
        // The last one waits for the result, since a success needs none, but not for a worker that is offline.
        let is_last = ranks.iter().all(|rank| rank.has_ended);
        let is_wanted = has_failed.unwrap_or(if is_last { lock(&self.abandoned).contains(&key) } else { is_due });
        match has_failed {
            Some(true) if is_new && !is_together => {
                let why = "only some ranks completed their last save, so the previous checkpoint stays";
                return Err(AdapterError::fatal(ReasonCode::OutputMissing, why));
            }
            _ if !is_new || !is_together || !is_wanted => return Ok(None),
            _ => {}
        }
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
        let found = match parts.as_slice() {
            [(_, only)] => only.clone(),
            _ => combine(parts, sequence, folder.join("checkpoint.tar")).await?,
        };
        self.with_gang(key, |gang| gang.checkpoints.last = Some((found.clone(), Instant::now())));
        Ok(Some(found))
    }
}

async fn combine(
    parts: Vec<(usize, CheckpointFound)>,
    sequence: u64,
    source: PathBuf,
) -> Result<CheckpointFound, AdapterError> {
    let archives: Vec<(usize, PathBuf)> = parts.into_iter().map(|(rank, found)| (rank, found.source)).collect();
    let combined = tokio::task::spawn_blocking(move || -> std::io::Result<CheckpointFound> {
        std::fs::create_dir_all(source.parent().unwrap_or(&source))?;
        let (digest, size_bytes) = adapter_files::ranks::combine(&archives, &source)?;
        Ok(CheckpointFound { sequence, source, digest, size_bytes })
    });
    combined.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
        AdapterError::passing(ReasonCode::DiskFull, format!("failed to combine the ranks' checkpoints: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each report is a rank's number of saves, with `+` if it is behind and `.` if it has ended.
    fn observe(steps: &[&str]) -> Vec<bool> {
        let report = |text: &str| {
            let mut rank = RankCheckpoint::default();
            rank.saves = text[..1].parse().unwrap();
            (rank.is_behind, rank.has_ended) = (text.contains('+'), text.contains('.'));
            rank
        };
        let mut progress = Progress::default();
        steps.iter().map(|step| progress.observe(&step.split(' ').map(report).collect::<Vec<_>>())).collect()
    }

    #[test]
    fn shards_of_different_saves_are_not_combined() {
        assert_eq!(observe(&["1 0+", "1 1", "2 1+", "2 2", "3. 3."]), [false, true, false, true, true]);
        // Rank 1 dies before the last save, in the middle of it, or before the first.
        assert_eq!(observe(&["1 1", "1 1.", "2. 1."]), [true, true, false]);
        assert_eq!(observe(&["1 1", "2. 2+."]), [true, false]);
        assert_eq!(observe(&["1. 0. 1."]), [false]);
    }

    #[test]
    fn a_single_writer_and_restless_folders_are_saved() {
        assert_eq!(observe(&["1+ 0", "2+. 0."]), [true, true]);
        assert_eq!(observe(&["2+ 3+ 0", "3+ 3+ 0", "4+ 4+ 0"]), [false, true, false]);
    }
}
