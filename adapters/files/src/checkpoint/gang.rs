//! Decides when the checkpoints of a gang's ranks belong together, and makes one from them.
//!
//! Each rank packs every save of its folder, and `alignment` finds when their archives are of the same save. A
//! checkpoint's number is the sum of the ranks' numbers, so it also grows across a restart.

use super::alignment::{Alignment, writes};
use super::schedule::SPACING_MS;
use super::steps::{find_mismatch, have_common_name};
use super::{RESTORED_INPUT, interval_ms};
use crate::delivery::{Header, Kind, content_bytes};
use crate::ranks::{combine_marking, writers_of};
use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::CheckpointFound;
use cpi::reason::ReasonCode;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const STATE: &str = "checkpoint-ranks.json";
/// A rank's part must have its outputs up to this long after the save, which covers a burst and the servers' clocks.
const OUTPUTS_MARGIN_MS: u64 = 250;
/// A gang that saves faster than a rank packs its outputs then gets a checkpoint with that rank's latest.
const OUTPUTS_WAIT_MAX: Duration = Duration::from_secs(300);

/// What has been seen of a gang's checkpoints.
#[derive(Debug, Default)]
pub struct GangProgress {
    /// The ranks' latest reports.
    ranks: Vec<RankCheckpoint>,
    alignment: Alignment,
    /// The file that keeps `alignment` across a restart, and its contents.
    file: Option<PathBuf>,
    stored: Vec<u8>,
    began: Option<Instant>,
    last: Option<LastCheckpoint>,
    mismatch: Option<Mismatch>,
    /// The latest archives belong together only if their paths say so.
    needs_names: bool,
    /// The number of ranks that had ended when the archives were last compared.
    ended_when_compared: usize,
    /// Since when a save has been waiting for a rank's outputs.
    awaits_outputs: Option<Instant>,
}

/// The counts of saves have put different steps together. They may stay out of phase for good, so until the next
/// checkpoint the paths are compared whenever a rank has packed something new.
#[derive(Debug, Clone, Copy)]
struct Mismatch {
    sequence: u64,
    /// The ranks had unpacked changes, because they never rest together.
    is_restless: bool,
}

#[derive(Debug)]
struct LastCheckpoint {
    sequence: u64,
    size_bytes: u64,
    /// The sum of the ranks' saves.
    saves: u64,
    /// The end of its save, on the ranks' clocks.
    saved_at_ms: u64,
    made_at: Instant,
    /// When the first checkpoint with these saves was made. Later ones added only logs.
    saved_at: Instant,
}

/// The ranks that have a share in each save.
#[derive(Debug, Default)]
pub struct Writers {
    pub(super) ranks: Vec<usize>,
    /// Their archives belong together only if their paths name the same step.
    pub(super) is_in_doubt: bool,
}

/// Why the ranks' archives were not combined.
#[derive(Debug, thiserror::Error)]
pub enum CombineError {
    #[error("the ranks are at different steps of {name:?}, so the previous checkpoint stays")]
    DifferentSteps { name: String },
    #[error(transparent)]
    Other(#[from] AdapterError),
}

impl CombineError {
    /// The error for the node.
    pub fn into_adapter_error(self) -> AdapterError {
        match self {
            Self::DifferentSteps { .. } => AdapterError::fatal(ReasonCode::OutputMissing, self.to_string()),
            Self::Other(error) => error,
        }
    }
}

/// The number of a rank's parts, without those that it packed for its outputs alone.
fn parts_of(rank: &RankCheckpoint) -> u64 {
    rank.sequence.saturating_sub(rank.extra_parts)
}

fn incomplete() -> AdapterError {
    let why = "only some ranks completed their last save, so the previous checkpoint stays";
    AdapterError::fatal(ReasonCode::OutputMissing, why)
}

/// Does not sync, because callers hold a lock. An earlier state only counts the ranks' saves from an earlier one.
fn store(file: &Path, json: &[u8]) -> io::Result<()> {
    let draft = file.with_extension("draft");
    std::fs::write(&draft, json)?;
    std::fs::rename(draft, file)
}

/// If a gang starts from a checkpoint, records in the run's `folder` which ranks saved that. The next one needs them all.
/// Call this before [`GangProgress::keep_in`]. Blocking.
pub fn note_restored(request: &RunRequest, folder: &Path) -> io::Result<()> {
    let file = folder.join(STATE);
    let restored = request.inputs.iter().find(|input| input.path == RESTORED_INPUT);
    let Some(restored) = restored.filter(|_| !file.exists()) else { return Ok(()) };
    let writers = match Header::read(&restored.source)? {
        Some(Header { kind: Kind::Restored { writers, .. }, .. }) => writers,
        _ => writers_of(&restored.source)?,
    };

    let alignment = Alignment::resumed(request.ranks as usize, &writers);
    store(&file, &serde_json::to_vec(&alignment)?)
}

impl GangProgress {
    /// Records the ranks' reports, and returns the number of the checkpoint to make from their latest ones now, if any.
    /// `after` is the caller's last, and `has_failed` is known once the run has a result. Without one, the last
    /// checkpoint waits, unless the run `is_abandoned`.
    ///
    /// # Errors
    /// `output_missing`, if a run has ended and its ranks' last checkpoints do not belong together.
    pub fn due(
        &mut self,
        ranks: &[RankCheckpoint],
        (after, every_ms): (u64, u64),
        has_failed: Option<bool>,
        is_abandoned: bool,
    ) -> Result<Option<u64>, AdapterError> {
        let (is_together, is_due) = (self.observe(ranks), self.is_due(after, every_ms));
        let sequence = self.sequence();
        self.needs_names = !is_together && self.may_have_caught_up(has_failed.is_some());

        // A rank's first part may have only what was restored.
        let is_new = sequence > after && (after > 0 || ranks.iter().any(|rank| parts_of(rank) > 1 || rank.saves > 0));
        if self.may_lack_restored_files() || self.would_outdate_outputs(after) {
            return Ok(None);
        }
        if is_new && self.lacks_outputs() {
            return if has_failed == Some(true) { Err(incomplete()) } else { Ok(None) };
        }
        if has_failed.is_some() && is_new && !is_together {
            // Ranks that succeeded have completed their saves. Otherwise `combine_saves` may find in their paths what
            // their counts leave open.
            let has_succeeded = has_failed == Some(false) && ranks.iter().all(|rank| !rank.is_stale);
            let may_be_whole = has_succeeded || self.needs_names || (self.file.is_some() && self.alignment.is_in_doubt);
            let is_packed = ranks.iter().all(|rank| !rank.is_behind);
            return if may_be_whole && is_packed { Ok(Some(sequence)) } else { Err(incomplete()) };
        }

        // A rank that has ended may have skipped a save for its last one. Only the paths show that, and only until the
        // others have packed their last.
        let has_new_end = self.ended() > self.ended_when_compared;
        let is_last = self.ended() == ranks.len();
        let is_wanted = has_failed.is_some() || if is_last { is_abandoned } else { is_due || has_new_end };
        Ok((is_new && (is_together || self.needs_names) && is_wanted).then_some(sequence))
    }

    /// Whether a resumed gang has saved only logs, and lacks the part of a rank that may alone have some restored files.
    fn may_lack_restored_files(&self) -> bool {
        let lacks_part =
            |writer: &usize| self.ranks.get(*writer).is_none_or(|rank| rank.is_stale || rank.sequence == 0);
        !self.ranks.iter().any(writes) && self.alignment.writers().iter().any(lacks_part)
    }

    /// Whether only logs are new, so that the last checkpoint has the ranks' outputs from nearer to the save.
    fn would_outdate_outputs(&self, after: u64) -> bool {
        let is_same_save = |last: &LastCheckpoint| (last.saves, last.saved_at_ms) == (self.saves(), self.saved_at_ms());
        self.last.as_ref().is_some_and(|last| last.sequence <= after && is_same_save(last))
            && self.ranks.iter().any(|rank| rank.outputs_until_ms.is_some())
    }

    /// Whether a rank's part is missing, or lacks outputs that the rank had written at the save.
    fn lacks_outputs(&mut self) -> bool {
        let needed_ms = self.saved_at_ms().saturating_add(OUTPUTS_MARGIN_MS);
        let with_outputs = || self.ranks.iter().filter_map(|rank| Some((rank, rank.outputs_until_ms?)));
        if with_outputs().any(|(rank, _)| rank.is_stale || rank.sequence == 0) {
            return true;
        }

        let is_behind = with_outputs().any(|(_, until_ms)| until_ms <= needed_ms);
        is_behind && self.awaits_outputs.get_or_insert_with(Instant::now).elapsed() < OUTPUTS_WAIT_MAX
    }

    fn may_have_caught_up(&self, has_result: bool) -> bool {
        let Some(mismatch) = self.mismatch else { return false };
        let is_ready = |rank: &RankCheckpoint| {
            !rank.is_stale && (has_result || !rank.has_ended) && (mismatch.is_restless || !rank.is_behind)
        };
        self.sequence() > mismatch.sequence && self.ranks.iter().all(is_ready)
    }

    /// Records a failure of [`combine_saves`].
    pub fn refused(&mut self, error: &CombineError) {
        if matches!(error, CombineError::DifferentSteps { .. }) {
            let was_restless = self.mismatch.is_some_and(|mismatch| mismatch.is_restless);
            let is_restless = was_restless || self.ranks.iter().any(|rank| rank.is_behind);
            self.mismatch = Some(Mismatch { sequence: self.sequence(), is_restless });
            self.ended_when_compared = self.ended();
        }
    }

    /// Records the checkpoint that was made.
    pub fn made(&mut self, found: &CheckpointFound) {
        if self.mismatch.take().is_some() {
            self.alignment.settle(&self.ranks);
        }
        self.ended_when_compared = self.ended();

        let saves = self.saves();
        let made_at = Instant::now();
        let saved_at = self.last.as_ref().filter(|last| last.saves == saves).map_or(made_at, |last| last.saved_at);
        let size_bytes = content_bytes(&found.source).unwrap_or(found.size_bytes);
        let saved_at_ms = self.saved_at_ms();
        self.last =
            Some(LastCheckpoint { sequence: found.sequence, size_bytes, saves, saved_at_ms, made_at, saved_at });
        self.awaits_outputs = None;
    }

    fn sequence(&self) -> u64 {
        self.ranks.iter().map(parts_of).fold(0, u64::saturating_add)
    }

    /// The end of the latest save. Ranks that only append to files count if no rank does more.
    fn saved_at_ms(&self) -> u64 {
        self.ranks.iter().map(|rank| (rank.saves > 0, rank.saved_at_ms)).max().map_or(0, |(_, at_ms)| at_ms)
    }

    fn ended(&self) -> usize {
        self.ranks.iter().filter(|rank| rank.has_ended).count()
    }

    fn saves(&self) -> u64 {
        self.ranks.iter().map(|rank| rank.saves).fold(0, u64::saturating_add)
    }

    /// The last report of a rank other than the first, if it shows that the rank writes nothing.
    pub fn without_files(&self, rank: usize) -> Option<RankCheckpoint> {
        self.ranks.get(rank).copied().filter(|known| rank > 0 && !writes(known))
    }

    /// The ranks that have a share in each save.
    pub fn writers(&self) -> Writers {
        Writers { ranks: self.alignment.writers(), is_in_doubt: self.alignment.is_in_doubt || self.needs_names }
    }

    /// Keeps this state in the run's `folder`, and at the first call continues from what is there. Reads a small file.
    pub fn keep_in(&mut self, folder: &Path) {
        if self.file.is_none() {
            let stored = std::fs::read(self.file.insert(folder.join(STATE))).unwrap_or_default();
            self.alignment = serde_json::from_slice(&stored).unwrap_or_default();
            self.stored = stored;
        }
    }

    /// Records the ranks' reports, and returns whether their latest checkpoints belong together.
    fn observe(&mut self, ranks: &[RankCheckpoint]) -> bool {
        self.ranks = ranks.to_vec();
        let age_ms = self.began.get_or_insert_with(Instant::now).elapsed().as_millis() as u64;
        let is_together = self.alignment.observe(ranks, age_ms);

        // After a failure, the next call tries again.
        if let Some(file) = &self.file
            && let Ok(json) = serde_json::to_vec(&self.alignment)
            && json != self.stored
            && store(file, &json).is_ok()
        {
            self.stored = json;
        }
        is_together
    }

    /// Whether the interval has passed since the last checkpoint, or the caller does not have that.
    fn is_due(&mut self, after: u64, every_ms: u64) -> bool {
        let age_ms = self.began.get_or_insert_with(Instant::now).elapsed().as_millis() as u64;
        let Some(last) = self.last.as_ref().filter(|last| last.sequence <= after) else { return true };

        if last.saves == self.saves() {
            return last.made_at.elapsed().as_millis() as u64 >= every_ms;
        }
        last.saved_at.elapsed().as_millis() as u64 >= interval_ms(every_ms, age_ms, last.size_bytes).min(SPACING_MS)
    }
}

/// Makes checkpoint `sequence` at `source` from the archives of the ranks that have one, in ascending order. Blocking.
/// Records the [`GangProgress::writers`] for the run that restores it.
pub fn combine_saves(
    parts: Vec<(usize, CheckpointFound)>,
    writers: &Writers,
    sequence: u64,
    source: PathBuf,
) -> Result<CheckpointFound, CombineError> {
    let header = parts.first().and_then(|(_, found)| Header::read(&found.source).ok()?).unwrap_or_default();
    if !header.shard_holders.iter().all(|holder| parts.iter().any(|(rank, _)| *rank == *holder as usize)) {
        return Err(incomplete().into());
    }

    if let [(_, only)] = parts.as_slice() {
        return Ok(CheckpointFound { sequence, ..only.clone() });
    }
    let archives: Vec<(usize, PathBuf)> = parts.into_iter().map(|(rank, found)| (rank, found.source)).collect();
    let failed = |error: io::Error| {
        AdapterError::passing(ReasonCode::DiskFull, format!("failed to combine the ranks' checkpoints: {error}"))
    };
    if writers.is_in_doubt && !have_common_name(&archives, &writers.ranks).map_err(failed)? {
        return Err(incomplete().into());
    }
    if let Some(name) = find_mismatch(&archives, &writers.ranks).map_err(failed)? {
        return Err(CombineError::DifferentSteps { name });
    }

    std::fs::create_dir_all(source.parent().unwrap_or(&source)).map_err(failed)?;
    let (digest, size_bytes) = combine_marking(&archives, &writers.ranks, &source).map_err(failed)?;
    Ok(CheckpointFound { sequence, source, digest, size_bytes })
}
