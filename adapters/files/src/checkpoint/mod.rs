//! Saves a run's checkpoint folder without files that are half written: as chunks (`cut`) or, if the run does not
//! move chunks, as a tar archive.
//!
//! The folder is packed into a *draft* if no process has one of its files open for writing, and nothing changes
//! meanwhile. Logs and databases (`open_files`) are exempt. The draft is published once the command has outlived the last write, so that
//! a crash cannot slip a torn file into it. `damage` recognises such files, and [`Monitor`] drives the steps.
//!
//! Each checkpoint also has the run's [`Outputs`], as they were at that save.
//!
//! All state that outlives an attempt is in the store folder, so an attempt can run in a forked process.

mod alignment;
mod baseline;
mod capture;
mod cut;
mod damage;
mod deletions;
mod following;
mod formats;
pub mod gang;
mod monitor;
mod open_files;
mod outputs;
mod restore;
mod resumed;
mod schedule;
mod selection;
mod step_names;
mod steps;
#[cfg(test)]
mod tests;
mod tree;
mod unfinished;

pub use damage::Ending;
pub(crate) use deletions::agreed_deletions;
pub use monitor::Monitor;
pub use outputs::{Outputs, OutputsOfRun};
pub(crate) use outputs::{place_of, rank_of};
pub use restore::{RESTORED_INPUT, clear_for_restore, restored_folder};
pub use restore::{restore_only_outputs, restored_in_chunks, reusable_bytes};
pub use resumed::{archive_has_work, has_work};
pub use schedule::{Attempt, Schedule, interval_ms};
pub use selection::{RESTORED_ASIDE, Selection};
pub(crate) use tree::is_log_name;

use crate::delivery::spool::Spool;
use crate::ranks::{CLOCK_LAG, Rank, series_of};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::{CheckpointFound, RunCheckpoint};
use baseline::Baseline;
use cpi::ids::ContentDigest;
use damage::{CRASH_WINDOW, Damage, Observations};
use following::PackedOutputs;
use open_files::OpenFiles;
use outputs::{Moment, SAVED_OUTPUTS, Sink};
use resumed::Restored;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tree::{Entry, Listing, Writers};
use unfinished::{Fate, StepReview, UNFINISHED, Unfinished, outlines};

const STATE: &str = "checkpoint.json";
const DRAFT: &str = "checkpoint.draft";
/// Exists while a rank's folder has changes, other than to logs, that its latest checkpoint lacks.
const BEHIND: &str = "checkpoint.behind";
/// Exists once a rank has begun its final save. Its run may end much later, after its outputs are collected.
const FINAL: &str = "checkpoint.final";
/// Holes and further names take no storage, but they do lengthen the manifest.
const LENGTH_BYTES_MAX: u64 = 4 << 40;

/// The result of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// There is a new checkpoint.
    Saved(CheckpointFound),
    /// The folder is missing or empty, or is the same as in the last checkpoint.
    Unchanged,
    /// This file, relative to the folder, is being written or was left incomplete. The last checkpoint stays.
    Busy(PathBuf),
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    latest: Option<CheckpointFound>,
    fingerprint: Option<ContentDigest>,
    #[serde(default)]
    baseline: Baseline,
    draft: Option<Draft>,
    /// The fingerprint without logs, and how many checkpoints have changed it.
    contents: Option<ContentDigest>,
    #[serde(default)]
    saves: u64,
    /// When the command started.
    began: Option<SystemTime>,
    restored: Option<Restored>,
    /// The steps that the latest checkpoint has under [`UNFINISHED`].
    #[serde(default)]
    set_aside: Vec<Unfinished>,
    #[serde(default)]
    outputs: PackedOutputs,
}

impl State {
    fn next_sequence(&self) -> u64 {
        self.latest.as_ref().map_or(1, |latest| latest.sequence + 1)
    }

    /// The number of saves once `listing` is published.
    fn saves_with(&self, listing: &Listing) -> u64 {
        let is_starting = self.saves == 0 && self.restored.as_ref().is_some_and(|it| !it.has_new_work(listing));
        self.saves + u64::from(!is_starting && self.contents != Some(listing.contents()))
    }

    /// Whether a checkpoint has all the folder's files, apart from logs.
    fn lacks_only_logs(&self, listing: &Listing) -> bool {
        self.baseline.exists() && self.fingerprint.is_some() && self.contents == Some(listing.contents())
    }

    /// Whether the folder has anything new. Folders alone never replace a checkpoint, nor do logs replace other files.
    fn lacks(&self, listing: &Listing) -> bool {
        // A restored file turns out to be a log or a database only when the program opens it.
        let was_state =
            |entry: &Entry| entry.kind.is_file() && self.baseline.series.contains_key(&series_of(&entry.path));
        let is_state = |entry: &Entry| entry.is_state() || entry.is_database || was_state(entry);
        let counts = |entry: &Entry| if self.baseline.exists() { is_state(entry) } else { !entry.is_folder() };
        listing.entries.iter().any(counts) && self.fingerprint != Some(listing.fingerprint(true))
    }
}

/// A checkpoint that is not published yet.
#[derive(Serialize, Deserialize)]
struct Draft {
    digest: ContentDigest,
    size_bytes: u64,
    fingerprint: ContentDigest,
    contents: Option<ContentDigest>,
    #[serde(default)]
    saves: u64,
    baseline: Baseline,
    hold: Option<Hold>,
    #[serde(default)]
    set_aside: Vec<Unfinished>,
    /// The steps that must have a successor before it is published.
    #[serde(default)]
    unfinished: Vec<Unfinished>,
    #[serde(default)]
    outputs: PackedOutputs,
}

/// The file because of which a draft waits.
#[derive(Serialize, Deserialize)]
struct Hold {
    inode: u64,
    series: String,
    changed: SystemTime,
    until: SystemTime,
    is_suspect: bool,
    /// The folder was quiet, so the save was taken to be over.
    was_quiet: bool,
}

enum Review {
    NoDraft,
    Waiting,
    Published,
    Discarded,
}

/// The checkpoints of one run.
#[derive(Debug, Clone)]
pub struct Checkpoints {
    root: PathBuf,
    path: PathBuf,
    /// The checkpoint folder's absolute path as the run sees it.
    inside: PathBuf,
    store: PathBuf,
    bytes_max: u64,
    /// How long the folder must have been unchanged for an attempt that does not pause the run.
    quiet: Duration,
    every_ms: u64,
    observed: Observations,
    open_files: OpenFiles,
    selection: Option<Arc<Selection>>,
    outputs: Option<Outputs>,
    rank: Option<Rank>,
    in_chunks: bool,
    /// On rank 0: the step folders that its command has deleted, oldest first.
    deleted_steps: Vec<PathBuf>,
}

impl Checkpoints {
    /// `root` is the run's folder. The archives go to the existing folder `store`, which the run must not be able to
    /// reach. A checkpoint whose files store more than `bytes_max` in total is an error.
    pub fn new(root: &Path, checkpoint: &RunCheckpoint, store: &Path, bytes_max: u64) -> Self {
        Self {
            root: root.to_owned(),
            path: PathBuf::from(&checkpoint.path),
            inside: root.join(&checkpoint.path),
            store: store.to_owned(),
            bytes_max,
            quiet: quiet_time(checkpoint.every_ms),
            every_ms: checkpoint.every_ms,
            observed: Observations::default(),
            open_files: OpenFiles::default(),
            selection: None,
            outputs: None,
            rank: None,
            in_chunks: false,
            deleted_steps: Vec::new(),
        }
    }

    /// Sets the path at which the run sees its folder. Absolute links into the checkpoint are saved as relative ones.
    #[must_use]
    pub fn mounted_at(mut self, root: &Path) -> Self {
        self.inside = root.join(&self.path);
        self
    }

    /// Saves only this rank's part, for [`crate::ranks::combine`].
    #[must_use]
    pub fn of_rank(mut self, rank: Option<Rank>) -> Self {
        self.rank = rank;
        self
    }

    /// Saves chunks and a descriptor, for [`crate::delivery`], in place of an archive.
    #[must_use]
    pub fn in_chunks(mut self, in_chunks: bool) -> Self {
        self.in_chunks = in_chunks;
        self
    }

    /// Saves only a part of the run's folder. The selection must have been prepared.
    #[must_use]
    pub fn selecting(mut self, selection: Option<Selection>) -> Self {
        self.selection = selection.map(|selection| Arc::new(selection.with_inputs(&self.store)));
        self
    }

    /// Saves these outputs with each checkpoint.
    #[must_use]
    pub fn with_outputs(mut self, outputs: Option<Outputs>) -> Self {
        self.outputs = outputs;
        self
    }

    /// Treats the folder's present contents as saved. Call this before the command starts, so that a restored
    /// checkpoint is not copied again.
    pub fn skip_current(&self) -> io::Result<()> {
        self.begin(false)
    }

    fn begin(&self, is_restored: bool) -> io::Result<()> {
        if is_restored {
            // Most checkpoints have no such folder.
            let _ = self.remove_folder(Path::new(UNFINISHED));
            self.restore_outside_links();
        }

        let mut listing = self.list(&Writers::new())?;
        // A rank packs what it inherits at once if the other ranks' parts lack it.
        let inherits = self.rank.is_some_and(|rank| rank.number == 0 || self.shard_holders().contains(&rank.number));
        let fingerprint = (!inherits).then(|| listing.fingerprint(true));
        let contents = Some(listing.contents());
        if let Some(rank) = self.rank {
            restore::take_variants(&self.root, &self.path, rank.number)?;
            listing = self.list(&Writers::new())?;
        }
        let mut baseline = Baseline::of_rank(listing.entries.iter(), self.rank);
        if is_restored {
            baseline.steps = outlines(listing.entries.iter());
        } else {
            baseline.series.clear();
        }
        self.outputs.iter().for_each(|outputs| outputs.skip(&listing));
        self.note_unsaved_outputs(&listing)?;
        let began = Some(SystemTime::now());
        let restored = is_restored.then(|| self.describe_restored(&listing));

        // File times lag the clock, and the command's first write must get a later time than all of the above.
        std::thread::sleep(CLOCK_LAG);

        self.write_state(&State { fingerprint, contents, baseline, began, restored, ..read_state(&self.store)? })
    }

    /// On a rank, records for [`of_rank`] whether the folder has changes that are not saved, and returns that.
    fn note_behind(&self, listing: &Listing) -> io::Result<bool> {
        if self.rank.is_none() {
            return Ok(false);
        }
        let (state, marker) = (read_state(&self.store)?, self.store.join(BEHIND));
        let is_new = state.fingerprint.is_none() || state.contents != Some(listing.contents());
        let is_behind = is_new && state.lacks(listing);
        match (is_behind, marker.exists()) {
            (true, false) => std::fs::write(marker, "")?,
            (false, true) => std::fs::remove_file(marker)?,
            _ => {}
        }
        Ok(is_behind)
    }

    /// Saves the folder if it has changed, and publishes it at once. Blocks. `pids` lists the run's processes.
    pub fn save(&self, attempt: Attempt, pids: &dyn Fn() -> Vec<i32>) -> io::Result<Outcome> {
        self.stage(attempt, pids)?.map_or_else(|| self.publish(), |path| Ok(Outcome::Busy(path)))
    }

    /// Packs the folder into a draft if it has changed, or returns the file that prevents that. Blocks.
    pub fn stage(&self, attempt: Attempt, pids: &dyn Fn() -> Vec<i32>) -> io::Result<Option<PathBuf>> {
        self.make_draft(attempt, pids, None)
    }

    /// Like [`Self::stage`], for a run that the caller has paused. Calls `resume` as soon as the run may continue. If
    /// that is not before the end, it is not called.
    pub fn stage_paused(
        &self,
        attempt: Attempt,
        pids: &dyn Fn() -> Vec<i32>,
        resume: &dyn Fn(),
    ) -> io::Result<Option<PathBuf>> {
        self.make_draft(attempt, pids, self.can_resume_early(attempt).then_some(resume))
    }

    fn make_draft(
        &self,
        attempt: Attempt,
        pids: &dyn Fn() -> Vec<i32>,
        resume: Option<&dyn Fn()>,
    ) -> io::Result<Option<PathBuf>> {
        let state = read_state(&self.store)?;
        let writers = tree::writers(&pids());
        let mut before = self.list(&writers)?;
        let confirmed = state.take_confirmed(&mut before);
        if !state.lacks(&before) && !self.lacks_only_outputs(&state, &before) {
            return Ok(None);
        }

        let list = || -> io::Result<Listing> {
            let mut listing = self.list(&tree::writers(&pids()))?;
            if !confirmed.is_empty() {
                state.take_confirmed(&mut listing);
            }
            Ok(listing)
        };

        let mut steps = StepReview::of(&before, &state, self.rank);
        steps.unfinished.retain(|step| confirmed.iter().all(|whole| whole.path != step.path));
        // If steps are frequent, the newest is always fresh. The schedule then goes on to pause the run.
        let is_early = |step: &&Unfinished| step.is_fresh() && attempt == Attempt::Live;
        if let Some(step) = steps.unfinished.iter().find(is_early) {
            return Ok(Some(step.path.clone()));
        }

        let damage = Damage::of(&before, &state.baseline, &self.observed, &steps);
        let growing = damage.suspect.iter().find(|entry| entry.writer.is_some() && state.baseline.has_shrunk(entry));
        let torn = damage.torn.first().or(growing).map(|entry| entry.path.clone());
        let unfinished = damage.unfinished_folder().filter(|_| attempt != Attempt::Forced);
        if let Some(path) = self.busy(attempt, &before).or(torn).or(unfinished) {
            return Ok(Some(path));
        }
        let newest = damage.newest.map(|entry| (entry, entry.changed + quiet_time(self.every_ms).max(CRASH_WINDOW)));
        let suspect = damage.last_suspect().filter(|(_, until)| Some(*until) > newest.map(|(_, until)| until));
        let hold = suspect.or(newest).filter(|_| confirmed.is_empty()).map(|(entry, until)| Hold {
            inode: entry.inode,
            series: series_of(&entry.path),
            changed: entry.changed,
            until,
            is_suspect: suspect.is_some(),
            was_quiet: attempt == Attempt::Live,
        });
        let (set_aside, unfinished): (Vec<_>, Vec<_>) =
            steps.unfinished.into_iter().partition(|step| self.can_set_aside() && step.is_separable(&before));

        // Without space for the copies, the run stays paused.
        let resume = resume.filter(|_| before.capture(&self.store).is_ok());
        let read_at = SystemTime::now();
        let outputs = self.outputs.as_ref().inspect(|outputs| outputs.scan(&writers));
        if let Some(resume) = resume {
            // A process may have finished a write after it was signalled to stop.
            let now = list()?;
            if now.fingerprint(true) != before.fingerprint(true) {
                let newest = now.entries.into_iter().max_by_key(|entry| entry.changed);
                return Ok(Some(newest.map(|entry| entry.path).unwrap_or_default()));
            }
            resume();
        }

        let fingerprint = before.fingerprint(false);
        set_aside.iter().for_each(|step| step.set_aside(&mut before));
        let moment = outputs.map(|outputs| outputs.moment(&before, state.saves_with(&before), read_at));
        let packed = self.pack(&before, &state, moment);
        let after = list()?;

        // Packing fails if a file is removed or truncated meanwhile, so check for changes first.
        let may_change = resume.is_some() && attempt == Attempt::Paused;
        if !may_change && after.fingerprint(false) != fingerprint {
            self.remove_draft(&state);
            return Ok(Some(after.changed_within(Duration::MAX).map(|entry| entry.path.clone()).unwrap_or_default()));
        }

        let overwritten = before.overwritten(&after);
        self.note_overwritten(may_change && overwritten.is_some());
        if let Some(entry) = overwritten {
            self.remove_draft(&state);
            return Ok(Some(entry.path.clone()));
        }
        self.write_state(&State { draft: Some(Draft { hold, set_aside, unfinished, ..packed? }), ..state })
            .map(|()| None)
    }

    fn busy(&self, attempt: Attempt, listing: &Listing) -> Option<PathBuf> {
        let busy = match attempt {
            Attempt::Live => listing.being_written().next().or_else(|| listing.changed_within(self.quiet)),
            Attempt::Paused => listing.being_written().next(),
            Attempt::Forced => None,
        };
        busy.map(|entry| entry.path.clone())
    }

    /// Publishes or discards the draft, if what the command did until `alive_at` decides that.
    fn review(&self, listing: &Listing, alive_at: SystemTime) -> io::Result<Review> {
        let state = read_state(&self.store)?;
        let Some(draft) = &state.draft else { return Ok(Review::NoDraft) };
        if !draft.unfinished.is_empty() {
            let fates: Vec<Fate> = draft.unfinished.iter().map(|step| step.fate(listing)).collect();
            if fates.contains(&Fate::Changed) {
                return self.discard_draft(state);
            }
            if fates.contains(&Fate::Unchanged) {
                return Ok(Review::Waiting);
            }
        } else if let Some(hold) = &draft.hold {
            let is_intact =
                listing.entries.iter().any(|entry| (entry.inode, entry.changed) == (hold.inode, hold.changed));
            let mut later = listing.entries.iter().filter(|entry| entry.is_state() && entry.changed > hold.changed);
            let was_partial = if hold.is_suspect {
                !is_intact
                    && later.any(|entry| series_of(&entry.path) == hold.series && !state.baseline.has_shrunk(entry))
            } else {
                // The save went on with another file.
                hold.was_quiet
                    && is_intact
                    && later.any(|entry| entry.changed < hold.until && series_of(&entry.path) != hold.series)
            };
            if was_partial {
                return self.discard_draft(state);
            }
            // A program that writes the file again has survived its last save.
            if alive_at < hold.until && (is_intact || hold.is_suspect) {
                return Ok(Review::Waiting);
            }
        }
        self.publish().map(|_| Review::Published)
    }

    fn discard_draft(&self, state: State) -> io::Result<Review> {
        self.remove_draft(&state);
        self.write_state(&State { draft: None, ..state })?;
        Ok(Review::Discarded)
    }

    /// Call this just before sending SIGTERM or SIGKILL to the run's processes.
    pub fn before_signal(&mut self, pids: &[i32]) {
        let writers = tree::writers(pids);
        self.outputs.iter().for_each(|outputs| outputs.before_signal(&writers));
        if let Ok(listing) = self.list(&writers) {
            self.observed.update(&listing, pids, true);
        }
    }

    /// Saves the folder after all of the run's processes have ended, unless the writing of a file was cut off.
    /// `crashed` means that the kernel killed a process without warning, as it does for lack of memory.
    pub fn save_final(&self, crashed: bool) -> io::Result<Outcome> {
        Ok(self.finish(if crashed { Ending::Crashed } else { Ending::Orderly })?.0)
    }

    /// Makes the final save. Also returns an unfinished file that it leaves out.
    fn finish(&self, ending: Ending) -> io::Result<(Outcome, Option<PathBuf>)> {
        if self.rank.is_some() {
            std::fs::write(self.store.join(FINAL), "")?;
        }
        self.outputs.iter().for_each(|outputs| outputs.end(&self.observed));
        let mut listing = self.list(&Writers::new())?;
        self.note_unsaved_outputs(&listing)?;
        self.review(&listing, self.observed.exited.unwrap_or_else(SystemTime::now))?;
        let mut state = read_state(&self.store)?;
        let steps = StepReview::of(&listing, &state, self.rank);
        let damaged = Damage::of(&listing, &state.baseline, &self.observed, &steps).at_end(ending);

        let mut unfinished = steps.unfinished;
        unfinished.retain(|step| !self.observed.vouches_for(step, ending));
        for step in &unfinished {
            if !step.is_separable(&listing) {
                return Ok((Outcome::Busy(step.path.clone()), None));
            }
            step.set_aside(&mut listing);
            state.draft = None;
        }
        let set_aside: Vec<Entry> = listing.entries.extract_if(.., |entry| entry.is_set_aside).collect();

        for path in &damaged {
            let remains =
                path == Path::new(".") || listing.entries.binary_search_by(|entry| entry.path.cmp(path)).is_ok();
            if remains && !state.baseline.leave_out(&mut listing, path) {
                return Ok((Outcome::Busy(path.clone()), None));
            }
        }
        let left_out = unfinished.into_iter().map(|step| step.path).chain(damaged).next();
        if self.can_set_aside() {
            listing.entries.extend(set_aside);
            listing.entries.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        }
        if !state.lacks(&listing) && !self.lacks_only_outputs(&state, &listing) {
            return Ok((Outcome::Unchanged, left_out));
        }
        let is_outdated = |draft: Draft| {
            draft.fingerprint != listing.fingerprint(true)
                || self.first_unsaved_output(&draft.outputs, &listing).is_some()
        };
        if state.draft.take().is_none_or(is_outdated) {
            let saves = state.saves_with(&listing);
            let moment = self.outputs.as_ref().map(|outputs| outputs.moment(&listing, saves, SystemTime::now()));
            state.draft = Some(self.pack(&listing, &state, moment)?);
            self.write_state(&state)?;
        }
        Ok((self.publish()?, left_out))
    }

    fn pack(&self, listing: &Listing, state: &State, moment: Option<Moment>) -> io::Result<Draft> {
        // An archive has every name of a file in full, with zeros for its holes.
        let bytes = if self.in_chunks { listing.bytes() } else { listing.length_bytes() };
        if bytes > self.bytes_max {
            let text = format!("its files take {bytes} bytes, and storage allows {}", self.bytes_max);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        }
        if listing.length_bytes() - bytes > LENGTH_BYTES_MAX {
            let text = "its holes and the further names of its files are longer than 4 TiB in total";
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        }

        let is_extra = state.fingerprint.is_some() && self.lacks_only_outputs(state, listing);
        let mut outputs = state.outputs.next(moment.as_ref(), is_extra);
        let mut add_outputs = |sink: &mut Sink<'_, '_>| -> io::Result<()> {
            outputs.warning = moment.as_ref().map_or(Ok(None), |moment| moment.pack(sink, self.bytes_max - bytes))?;
            Ok(())
        };

        // The previous checkpoint was kept until now, because a reader may just have been given its path.
        let latest = state.next_sequence() - 1;
        let packed = if self.in_chunks {
            Spool::remove_before(&self.store, latest);
            self.cut(listing, state, &mut add_outputs)
        } else {
            let _ = std::fs::remove_file(self.archive(latest.saturating_sub(1)));
            listing.pack(&self.store.join(DRAFT), &self.inside, self.rank, &mut add_outputs)
        };
        let (digest, size_bytes) = packed.inspect_err(|_| self.remove_draft(state))?;

        let mut baseline = Baseline::of_rank(listing.entries.iter(), self.rank);
        baseline.steps = outlines(listing.entries.iter());
        Ok(Draft {
            digest,
            size_bytes,
            fingerprint: listing.fingerprint(true),
            contents: Some(listing.contents()),
            saves: state.saves_with(listing),
            baseline,
            hold: None,
            set_aside: Vec::new(),
            unfinished: Vec::new(),
            outputs,
        })
    }

    fn remove_draft(&self, state: &State) {
        let _ = std::fs::remove_file(self.store.join(DRAFT));
        self.spool(state.next_sequence()).remove();
    }

    /// Makes the draft, if there is one, the latest checkpoint.
    fn publish(&self) -> io::Result<Outcome> {
        let State { latest, draft, began, restored, .. } = read_state(&self.store)?;
        let Some(Draft { digest, size_bytes, fingerprint, contents, saves, baseline, set_aside, outputs, .. }) = draft
        else {
            return Ok(Outcome::Unchanged);
        };
        let sequence = latest.map_or(1, |latest| latest.sequence + 1);
        let source = if self.in_chunks { self.spool(sequence).descriptor_path() } else { self.archive(sequence) };
        let found = CheckpointFound { sequence, source, digest, size_bytes };
        // An earlier call may have failed after the rename.
        if self.store.join(DRAFT).exists() {
            std::fs::rename(self.store.join(DRAFT), &found.source)?;
        }
        self.write_state(&State {
            latest: Some(found.clone()),
            fingerprint: Some(fingerprint),
            baseline,
            draft: None,
            contents,
            saves,
            began,
            restored,
            set_aside,
            outputs,
        })?;
        Ok(Outcome::Saved(found))
    }

    fn list(&self, writers: &Writers) -> io::Result<Listing> {
        let mut listing = Listing::selected(&self.root, &self.path, writers, self.selection.as_deref())?;
        listing.entries.retain(|entry| !entry.path.starts_with(SAVED_OUTPUTS));
        self.open_files.classify(&mut listing);
        listing.keeps_outside_links |= self.in_chunks;

        // Ranks are aligned by their numbers of saves, which one rank's database must not raise.
        listing.counts_databases = self.rank.is_none() || !listing.entries.iter().any(Entry::is_state);
        Ok(listing)
    }

    fn archive(&self, sequence: u64) -> PathBuf {
        self.store.join(format!("checkpoint-{sequence}.tar"))
    }

    fn write_state(&self, state: &State) -> io::Result<()> {
        let draft = self.store.join(format!(".{STATE}.draft"));
        std::fs::write(&draft, serde_json::to_vec(state)?)?;
        std::fs::rename(draft, self.store.join(STATE))
    }
}

fn quiet_time(interval_ms: u64) -> Duration {
    Duration::from_millis((interval_ms / 10).clamp(50, 5000))
}

/// Returns the latest checkpoint in `store`.
pub fn latest(store: &Path) -> io::Result<Option<CheckpointFound>> {
    Ok(read_state(store)?.latest)
}

/// Returns the state of the checkpoints of the rank that keeps them in `store`.
pub fn of_rank(store: &Path) -> io::Result<RankCheckpoint> {
    // In this order, because the marker is removed after the state is written.
    let mut rank = RankCheckpoint { is_behind: store.join(BEHIND).exists(), ..Default::default() };
    rank.outputs_until_ms = following::outputs_until_ms(store);
    let state = read_state(store)?;
    rank.extra_parts = state.outputs.extra_parts;
    rank.saved_at_ms = state.outputs.stamp.saved_at.map_or(0, following::unix_ms);
    (rank.sequence, rank.saves) = (state.latest.map_or(0, |latest| latest.sequence), state.saves);
    rank.has_ended = store.join(FINAL).exists();
    Ok(rank)
}

fn read_state(store: &Path) -> io::Result<State> {
    match std::fs::read(store.join(STATE)) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(State::default()),
        Err(error) => Err(error),
    }
}
