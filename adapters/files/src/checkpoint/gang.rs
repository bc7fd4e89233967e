//! Decides when the checkpoints of a gang's ranks belong together, and makes one from them.
//!
//! Each rank packs every save of its folder. When no rank has unpacked changes, their archives are the state of all
//! folders at one time. A checkpoint's number is the sum of the ranks' numbers, so it also grows across a restart.

use super::interval_ms;
use adapter_contract::contract::AdapterError;
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::CheckpointFound;
use cpi::reason::ReasonCode;
use std::path::PathBuf;
use std::time::Instant;

/// Folders that are packed this often without a common pause never have one, and are taken as they are.
const RESTLESS_SAVES: u64 = 3;

/// What has been seen of a gang's checkpoints.
#[derive(Debug, Default)]
pub struct GangProgress {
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

impl GangProgress {
    /// Records the ranks' reports, and returns the number of the checkpoint to make from their latest ones now, if any.
    /// `after` is the caller's last, and `has_failed` is known once the run has a result. Without one, the last
    /// checkpoint waits, since a success needs none, unless the run `is_abandoned`.
    ///
    /// # Errors
    /// `output_missing`, if a run has failed and its ranks' last checkpoints do not belong together.
    pub fn due(
        &mut self,
        ranks: &[RankCheckpoint],
        (after, every_ms): (u64, u64),
        has_failed: Option<bool>,
        is_abandoned: bool,
    ) -> Result<Option<u64>, AdapterError> {
        let (is_together, is_due) = (self.observe(ranks), self.is_due(after, every_ms));
        let sequence = ranks.iter().map(|rank| rank.sequence).fold(0, u64::saturating_add);
        // Rank 0's first archive may have only what was restored.
        let is_new = sequence > after && (sequence > 1 || after > 0 || ranks.iter().any(|rank| rank.saves > 0));
        if has_failed == Some(true) && is_new && !is_together {
            let why = "only some ranks completed their last save, so the previous checkpoint stays";
            return Err(AdapterError::fatal(ReasonCode::OutputMissing, why));
        }
        let is_last = ranks.iter().all(|rank| rank.has_ended);
        let is_wanted = has_failed.unwrap_or(if is_last { is_abandoned } else { is_due });
        Ok((is_new && is_together && is_wanted).then_some(sequence))
    }

    /// Records the checkpoint that was made.
    pub fn made(&mut self, found: &CheckpointFound) {
        self.last = Some((found.clone(), Instant::now()));
    }

    /// The last report of a rank other than the first, if it shows that the rank writes nothing.
    pub fn without_files(&self, rank: usize) -> Option<RankCheckpoint> {
        self.ranks.get(rank).copied().filter(|known| rank > 0 && !writes(known))
    }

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

/// Makes checkpoint `sequence` at `source` from the archives of the ranks that have one, in ascending order. Blocking.
///
/// # Errors
/// `disk_full`.
pub fn combine(
    parts: Vec<(usize, CheckpointFound)>,
    sequence: u64,
    source: PathBuf,
) -> Result<CheckpointFound, AdapterError> {
    if let [(_, only)] = parts.as_slice() {
        return Ok(only.clone());
    }
    let archives: Vec<(usize, PathBuf)> = parts.into_iter().map(|(rank, found)| (rank, found.source)).collect();
    let created = std::fs::create_dir_all(source.parent().unwrap_or(&source));
    let (digest, size_bytes) = created.and_then(|()| crate::ranks::combine(&archives, &source)).map_err(|error| {
        AdapterError::passing(ReasonCode::DiskFull, format!("failed to combine the ranks' checkpoints: {error}"))
    })?;
    Ok(CheckpointFound { sequence, source, digest, size_bytes })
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
        let mut progress = GangProgress::default();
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
