//! Watches a run's checkpoint folder: decides when to pack it, publishes drafts, and reports why nothing is saved.
//!
//! The caller calls [`Monitor::poll`] at [`Monitor::due_ms`]. If that returns an attempt, it runs [`Checkpoints::stage`]
//! in a thread or process, and then calls [`Monitor::attempt_ended`]. Times are in ms, on the caller's clock.

use super::damage::{Ending, SUSPECT_WINDOW};
use super::deletions::StepWatch;
use super::schedule::SPACING_MS;
use super::tree::{self, Entry, Listing};
use super::unfinished::{Fate, Unfinished};
use super::{Attempt, Checkpoints, Outcome, Review, Schedule, State, read_state};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// The shortest interval between polls, and that while the run must be caught between two saves.
const POLL_MS: u64 = 250;
const BUSY_POLL_MS: u64 = 50;
/// A poll is followed by a pause this many times as long, up to [`POLL_MS_MAX`].
const POLL_COST_FACTOR: u64 = 20;
const POLL_MS_MAX: u64 = 60_000;
/// The fastest of this many polls counts. One that a busy machine has held up must not make a rank miss the next saves.
const POLLS_COMPARED: usize = 3;
/// Ranks wait no longer for a quiet folder, so that they pack the same save even if saves are frequent.
const RANK_QUIET_MAX: Duration = Duration::from_secs(1);

/// A rank that packs a part for its outputs alone then rests for at least this long, and this many times as long as that took.
const OUTPUTS_SPACING_MS: u64 = 3000;
const OUTPUTS_COST_FACTOR: u64 = 10;

/// The checkpoint state of a running command.
#[derive(Debug)]
pub struct Monitor {
    checkpoints: Checkpoints,
    schedule: Schedule,
    every_ms: u64,
    began_ms: u64,
    due_ms: u64,
    staged_ms: u64,
    /// How long the latest polls took, newest first.
    polls_ms: [u64; POLLS_COMPARED],
    /// The file that last kept the folder from being saved.
    busy: PathBuf,
    error: Option<String>,
    warning: Option<String>,
    /// About a step that has been unfinished for long.
    step_warning: Option<String>,
    /// The attempt for the present changes has been brought forward.
    is_hastened: bool,
    /// The latest attempt was made for logs alone, and so does not delay the next.
    is_for_logs: bool,
    /// When the attempt in progress began, if it is made for outputs alone, and when the next such is due.
    for_outputs_ms: Option<u64>,
    outputs_due_ms: u64,
    /// Which outputs the latest checkpoint lacks.
    outputs_warning: Option<String>,
    has_succeeded: bool,
    has_active_database: bool,
    steps: StepWatch,
}

impl Monitor {
    /// Call this just before the command starts. `is_restored` means that the folder holds a checkpoint.
    pub fn new(checkpoints: Checkpoints, is_restored: bool, now_ms: u64) -> Self {
        // The first poll reports the same error.
        let _ = checkpoints.begin(is_restored);
        let every_ms = checkpoints.every_ms;
        Self {
            checkpoints,
            schedule: Schedule::new(0, now_ms),
            every_ms,
            began_ms: now_ms,
            due_ms: now_ms + POLL_MS,
            staged_ms: now_ms,
            polls_ms: [0; POLLS_COMPARED],
            busy: PathBuf::new(),
            error: None,
            warning: None,
            step_warning: None,
            is_hastened: false,
            is_for_logs: false,
            for_outputs_ms: None,
            outputs_due_ms: now_ms,
            outputs_warning: None,
            has_succeeded: false,
            has_active_database: false,
            steps: StepWatch::default(),
        }
    }

    /// The checkpoints, for an attempt.
    pub fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    /// Whether the caller must pause the run for the attempt that the last poll returned.
    pub fn needs_pause(&self, attempt: Attempt) -> bool {
        attempt != Attempt::Live || self.has_active_database
    }

    /// The time of the next poll.
    pub fn due_ms(&self) -> u64 {
        self.due_ms
    }

    /// Why nothing is being saved, in a line for the user.
    pub fn warning(&self) -> Option<&str> {
        [&self.error, &self.step_warning, &self.warning, &self.outputs_warning].into_iter().find_map(Option::as_deref)
    }

    /// Examines the folder, and returns the attempt to make now. May publish a checkpoint. Blocks.
    pub fn poll(&mut self, now_ms: u64, pids: &dyn Fn() -> Vec<i32>) -> Option<Attempt> {
        let began = Instant::now();
        let attempt = self.examine(now_ms, &pids()).unwrap_or_else(|error| {
            self.attempt_ended(Err(error), now_ms);
            None
        });
        let is_urgent = self.schedule.attempt(now_ms) == Some(Attempt::Paused);
        let pause_ms = self.pause_after(began.elapsed().as_millis() as u64);
        self.due_ms = now_ms + pause_ms.clamp(if is_urgent { BUSY_POLL_MS } else { POLL_MS }, POLL_MS_MAX);
        attempt
    }

    fn pause_after(&mut self, poll_ms: u64) -> u64 {
        self.polls_ms.rotate_right(1);
        self.polls_ms[0] = poll_ms;
        self.polls_ms.into_iter().fold(poll_ms, u64::min) * POLL_COST_FACTOR
    }

    fn examine(&mut self, now_ms: u64, pids: &[i32]) -> io::Result<Option<Attempt>> {
        let writers = tree::writers(pids);
        let mut listing = self.checkpoints.list(&writers)?;
        if self.is_other_rank() {
            self.checkpoints.follow_deletions(&mut listing)?;
        }
        self.watch_deletions(&listing);
        self.checkpoints.observed.update(&listing, pids, false);
        let baseline = read_state(&self.checkpoints.store)?.baseline;
        self.checkpoints.open_files.observe(&listing, &baseline, SystemTime::now());
        self.has_active_database = listing.has_active_database();

        let age_ms = now_ms.saturating_sub(self.began_ms);
        let interval_ms = self.schedule.adapt(self.every_ms, age_ms, listing.bytes());
        self.checkpoints.quiet = super::quiet_time(interval_ms);
        if self.checkpoints.rank.is_some() {
            self.checkpoints.quiet = self.checkpoints.quiet.min(RANK_QUIET_MAX);
        }
        let outputs = self.checkpoints.poll_outputs(&listing, &writers)?;
        let review = self.checkpoints.review(&listing, SystemTime::now())?;
        let is_behind = self.checkpoints.note_behind(&listing)?;
        self.checkpoints.note_unsaved_outputs(&listing)?;
        let state = read_state(&self.checkpoints.store)?;
        self.outputs_warning.clone_from(&state.outputs.warning);

        let undecided: Vec<&Unfinished> =
            state.set_aside.iter().filter(|step| step.fate(&listing) == Fate::Unchanged).collect();
        let waiting = state.draft.iter().flat_map(|draft| &draft.unfinished);
        self.step_warning = waiting.chain(undecided.iter().copied()).find_map(step_warning);
        state.take_confirmed(&mut listing);
        undecided.iter().for_each(|step| step.set_aside(&mut listing));

        let is_urgent = is_behind || outputs.is_exposed || undecided.len() < state.set_aside.len();
        self.is_hastened &= is_urgent && !matches!(review, Review::Published);
        match review {
            Review::Waiting => return Ok(None),
            Review::Published if self.is_for_logs => self.schedule.found_idle(),
            Review::Published => self.schedule.finished(false, self.staged_ms),
            Review::Discarded => self.schedule.found_busy(self.staged_ms),
            Review::NoDraft => {}
        }
        // Ranks pack every save, so that all have the same one. Their node keeps to the interval. A step that was
        // set aside has had its wait.
        if is_urgent && !std::mem::replace(&mut self.is_hastened, true) {
            self.schedule.hasten(self.staged_ms);
        }
        self.is_for_logs = state.lacks_only_logs(&listing);
        let can_wait = self.is_for_logs && now_ms < self.staged_ms.saturating_add(self.every_ms);
        if can_wait || !state.lacks(&listing) {
            // A program loads its data and trains for a while before its first save.
            let is_late = age_ms >= self.every_ms.saturating_mul(2).max(3000);
            let why = self.why_empty(&listing).or_else(|| {
                // A restored database leaves the baseline empty.
                let has_checkpoint = state.latest.is_some() || state.baseline.exists() || state.restored.is_some();
                (!has_checkpoint).then(|| self.about("holds only the task's inputs"))
            });
            // Only rank 0 is expected to save.
            self.warning = why
                .filter(|_| is_late && !self.is_other_rank())
                .map(|why| format!("no checkpoint is being saved: {why}"));
            self.schedule.found_idle();
            return Ok(self.attempt_for_outputs(now_ms, &state, &listing));
        }
        self.warning = self.schedule.is_overdue(now_ms).then(|| {
            let busy = &self.busy;
            format!("no checkpoint is being saved: {busy:?} is always being written, or was left incomplete")
        });
        if outputs.must_wait {
            return Ok(None);
        }
        let Some(attempt) = self.schedule.attempt(now_ms) else {
            return Ok(self
                .early_attempt(now_ms, &listing)
                .or_else(|| self.attempt_for_outputs(now_ms, &state, &listing)));
        };
        let Some(busy) = self.checkpoints.busy(attempt, &listing) else { return Ok(Some(attempt)) };
        self.note_busy(busy);
        self.schedule.found_busy(now_ms);
        Ok(None)
    }

    fn watch_deletions(&mut self, listing: &Listing) {
        if self.checkpoints.rank.is_some_and(|rank| rank.number == 0) {
            self.steps.update(listing, &mut self.checkpoints.deleted_steps);
        }
    }

    /// Takes a finished save before the interval has passed. After a failed attempt, the schedule decides.
    fn early_attempt(&self, now_ms: u64, listing: &Listing) -> Option<Attempt> {
        let has_failed = self.error.is_some() || self.schedule.is_busy();
        let is_due = !has_failed && now_ms >= self.staged_ms.saturating_add(SPACING_MS);
        let has_save = listing.entries.iter().any(Entry::is_state);
        (is_due && has_save && self.checkpoints.busy(Attempt::Live, listing).is_none()).then_some(Attempt::Live)
    }

    /// Packs the outputs of a rank that follows, apart from the schedule of its saves.
    fn attempt_for_outputs(&mut self, now_ms: u64, state: &State, listing: &Listing) -> Option<Attempt> {
        if now_ms < self.outputs_due_ms || !self.checkpoints.lacks_only_outputs(state, listing) {
            return None;
        }

        self.for_outputs_ms = Some(now_ms);
        self.is_for_logs = true;
        Some(Attempt::Live)
    }

    /// A warning keeps naming one file, so that it is reported once.
    fn note_busy(&mut self, path: PathBuf) {
        if self.warning.is_none() {
            self.busy = path;
        }
    }

    fn is_other_rank(&self) -> bool {
        self.checkpoints.rank.is_some_and(|rank| rank.number > 0)
    }

    fn about(&self, fact: &str) -> String {
        format!("the checkpoint folder {:?} {fact}; check that the program saves there", self.checkpoints.path)
    }

    fn why_empty(&self, listing: &Listing) -> Option<String> {
        let fact = if listing.exists() { "is empty" } else { "does not exist" };
        listing.entries.iter().all(Entry::is_folder).then(|| self.about(fact))
    }

    /// Records the result of [`Checkpoints::stage`].
    pub fn attempt_ended(&mut self, result: io::Result<Option<PathBuf>>, now_ms: u64) {
        self.error = result.as_ref().err().map(failure);
        if let Some(began_ms) = self.for_outputs_ms.take() {
            let rest_ms = now_ms.saturating_sub(began_ms) * OUTPUTS_COST_FACTOR;
            self.outputs_due_ms = now_ms + rest_ms.max(OUTPUTS_SPACING_MS);
            return;
        }

        match result {
            Ok(None) => (self.staged_ms, self.warning) = (now_ms, None),
            Ok(Some(busy)) => {
                self.note_busy(busy);
                self.schedule.finished(true, now_ms);
            }
            Err(_) => self.schedule.finished(false, now_ms),
        }
    }

    /// Call this just before signalling the run's processes. `is_kill` means that their grace period is over.
    pub fn before_signal(&mut self, pids: &[i32], is_kill: bool) {
        self.checkpoints.before_signal(pids);
        let observed = &mut self.checkpoints.observed;
        if is_kill && !pids.is_empty() {
            observed.killed.get_or_insert_with(SystemTime::now);
        } else if observed.exited.is_none() {
            observed.terminated.get_or_insert_with(SystemTime::now);
        }
    }

    /// Call this when the main process has exited and no attempt is in progress.
    pub fn exited(&mut self, ago: Duration, has_succeeded: bool) {
        let observed = &mut self.checkpoints.observed;
        observed.exited = SystemTime::now().checked_sub(ago);
        self.has_succeeded = has_succeeded && observed.terminated.is_none();

        // The command has outlived its draft. One that looks incomplete needs the whole run to end well, and another rank
        // may still crash.
        let draft = read_state(&self.checkpoints.store).ok().and_then(|state| state.draft);
        let looks_whole = draft.is_some_and(|it| it.unfinished.is_empty() && it.hold.is_none_or(|it| !it.is_suspect));
        if self.has_succeeded && looks_whole {
            let _ = self.checkpoints.publish();
        }
    }

    /// Saves the folder after all the run's processes have ended. Blocks. Returns a line for
    /// the run's log if something was not saved.
    pub fn finish(&mut self, ending: Ending) -> Option<String> {
        let saved = self.checkpoints.list(&tree::Writers::new()).and_then(|listing| {
            self.checkpoints.observed.update(&listing, &[], false);
            self.watch_deletions(&listing);
            self.steps = StepWatch::default();
            self.checkpoints.note_behind(&listing)?;
            let finished = self.checkpoints.finish(ending)?;
            self.checkpoints.note_unsaved_outputs(&listing)?;
            self.checkpoints.note_behind(&listing)?;
            Ok((self.why_empty(&listing).filter(|_| !self.is_other_rank() && !self.has_succeeded), finished))
        });
        match saved {
            Ok((Some(why), _)) => Some(format!("no checkpoint was saved at the end: {why}")),
            Ok((_, (Outcome::Busy(path), _))) => {
                Some(format!("no checkpoint was saved at the end, because {path:?} may be incomplete"))
            }
            Ok((_, (_, left_out))) => {
                let outputs = || read_state(&self.checkpoints.store).ok()?.outputs.warning;
                let step =
                    left_out.map(|path| format!("the last checkpoint leaves out {path:?}, which may be incomplete"));
                step.or_else(|| outputs().filter(|_| !self.has_succeeded))
            }
            Err(error) => Some(failure(&error)),
        }
    }
}

fn step_warning(step: &Unfinished) -> Option<String> {
    (step.changed.elapsed().unwrap_or_default() >= SUSPECT_WINDOW).then(|| {
        format!(
            "{:?} looks smaller than the step before it, so it becomes a checkpoint only once a later step begins or \
             the run ends well",
            step.path
        )
    })
}

fn failure(error: &io::Error) -> String {
    format!("failed to save the checkpoint: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::job::RunCheckpoint;

    #[test]
    fn only_polls_that_are_always_slow_become_rare() {
        let store = tempfile::tempdir().unwrap();
        let checkpoint = RunCheckpoint { path: "ck".to_owned(), every_ms: 5000 };
        let mut monitor = Monitor::new(Checkpoints::new(store.path(), &checkpoint, store.path(), u64::MAX), false, 0);

        let pauses = [0, 3000, 0, 1000, 1000, 1000].map(|poll_ms| monitor.pause_after(poll_ms));
        assert_eq!(pauses, [0, 0, 0, 0, 0, 20_000]);
    }

    #[test]
    fn a_finished_save_does_not_wait_for_the_interval() {
        let store = tempfile::tempdir().unwrap();
        let root = store.path();
        let checkpoint = RunCheckpoint { path: "ck".to_owned(), every_ms: 1_800_000 };
        let mut monitor = Monitor::new(Checkpoints::new(root, &checkpoint, root, u64::MAX), false, 0);
        std::fs::create_dir(root.join("ck")).unwrap();
        std::fs::write(root.join("ck/model"), "1").unwrap();
        let mut listing = monitor.checkpoints.list(&tree::Writers::new()).unwrap();

        monitor.checkpoints.quiet = Duration::from_secs(3600);
        assert_eq!(monitor.early_attempt(SPACING_MS, &listing), None);

        listing.entries[0].changed -= Duration::from_secs(7200);
        assert_eq!(monitor.early_attempt(SPACING_MS - 1, &listing), None);
        assert_eq!(monitor.early_attempt(SPACING_MS, &listing), Some(Attempt::Live));

        monitor.attempt_ended(Err(io::ErrorKind::StorageFull.into()), SPACING_MS);
        assert_eq!(monitor.early_attempt(2 * SPACING_MS, &listing), None);
    }
}
