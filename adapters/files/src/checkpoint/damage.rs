//! Decides whether a save was cut short, from the files, from who had them open, and from how the command ended.
//!
//! A *torn* file is never saved. A *suspect* one is saved once the command has outlived it by [`SUSPECT_WINDOW`].

use super::baseline::Baseline;
use super::formats::Content;
use super::tree::{Entry, Listing};
use super::unfinished::{StepReview, Unfinished};
use crate::ranks::series_of;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// A write this soon after a signal may have been the writer's last act before the signal ended it.
pub(super) const SIGNAL_DELAY: Duration = Duration::from_millis(100);
/// After a crash, any file that was written this recently may be incomplete.
pub(super) const CRASH_WINDOW: Duration = Duration::from_secs(2);
/// The time from a worker's failure to its launcher's exit. `torchrun` gives the other workers 30 seconds.
pub(super) const SUSPECT_WINDOW: Duration = Duration::from_secs(40);
/// A torn file that is this much older than the newest was abandoned by a program that has recovered.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(15 * 60);
/// What interpreters and shells print about a crash that they turn into an ordinary exit code.
const CRASH_REPORTS: [&str; 6] =
    ["Traceback (most recent call last)", "\n  File \"", "panicked at", "Segmentation fault", "Killed", "Aborted"];

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// With exit code 0, or with 75, which requests a retry.
    Orderly,
    /// With another exit code, or by SIGTERM.
    Failed,
    /// By another signal or an exception, also in a child.
    Crashed,
}

impl Ending {
    /// Classifies an exit status. `output` is the end of the command's log.
    pub fn of(exit_code: Option<i32>, signal: Option<i32>, output: &str) -> Self {
        match exit_code.or(signal.map(|signal| 128 + signal)) {
            Some(0 | 75) => Self::Orderly,
            Some(143) => Self::Failed,
            None | Some(129..=192) => Self::Crashed,
            _ if CRASH_REPORTS.iter().any(|report| output.contains(report)) => Self::Crashed,
            _ => Self::Failed,
        }
    }
}

/// The last time that a file was seen open for writing.
#[derive(Debug, Clone)]
struct OpenFile {
    at: SystemTime,
    /// The writer, until the next observation.
    writer: Option<i32>,
    /// The writer ended while it had the file open, or just after.
    is_orphaned: bool,
    is_signalled: bool,
    /// It had not changed for long, as with a database or a writer that hangs.
    is_idle: bool,
}

/// What was observed of a run's processes.
#[derive(Debug, Clone, Default)]
pub(super) struct Observations {
    /// By inode.
    open: BTreeMap<u64, OpenFile>,
    /// When SIGTERM was sent.
    pub terminated: Option<SystemTime>,
    /// When the command was killed, as at the end of its grace period.
    pub killed: Option<SystemTime>,
    /// When the main process exited.
    pub exited: Option<SystemTime>,
}

impl Observations {
    pub fn update(&mut self, listing: &Listing, pids: &[i32], is_signalled: bool) {
        let (at, mut before) = (SystemTime::now(), std::mem::take(&mut self.open));
        for entry in &listing.entries {
            if let Some(mut open) = before.remove(&entry.inode) {
                open.is_orphaned |= open.writer.take().is_some_and(|writer| !pids.contains(&writer));
                self.open.insert(entry.inode, open);
            }
        }
        for entry in listing.entries.iter().filter(|entry| entry.writer.is_some() && !entry.is_log) {
            let (writer, is_idle) = (entry.writer, entry.is_idle());
            self.open.insert(entry.inode, OpenFile { at, writer, is_orphaned: false, is_signalled, is_idle });
        }
    }

    /// Whether the way in which the command ended shows that it had finished `step`.
    pub fn vouches_for(&self, step: &Unfinished, ending: Ending) -> bool {
        let ending = if self.killed.is_some() { Ending::Crashed } else { ending };
        let Some(signal) = self.terminated else { return ending == Ending::Orderly };

        // A handler that merely exits does not finish a save that hangs. File times lag the clock by up to a tick.
        let is_after_signal = |at: SystemTime| at + Duration::from_millis(10) >= signal;
        match ending {
            Ending::Orderly => is_after_signal(step.changed),
            Ending::Failed => is_after_signal(step.began),
            Ending::Crashed => false,
        }
    }

    /// When an entry was last written or open.
    fn active(&self, entry: &Entry) -> SystemTime {
        self.open.get(&entry.inode).map_or(entry.changed, |open| open.at.max(entry.changed))
    }
}

/// The entries that changed since the last checkpoint and may be incomplete.
pub(super) struct Damage<'a> {
    listing: &'a Listing,
    observed: &'a Observations,
    has_checkpoint: bool,
    pub newest: Option<&'a Entry>,
    pub torn: Vec<&'a Entry>,
    pub suspect: Vec<&'a Entry>,
    /// When most of the checkpoint's files were deleted.
    deleted: Option<SystemTime>,
}

impl<'a> Damage<'a> {
    pub fn of(listing: &'a Listing, baseline: &Baseline, observed: &'a Observations, steps: &StepReview<'_>) -> Self {
        let changed = || listing.entries.iter().filter(|entry| !entry.is_log && Some(entry.changed) > baseline.changed);
        let newest = changed().filter(|entry| entry.is_state()).max_by_key(|entry| entry.changed);
        let substitute = newest.filter(|_| !baseline.exists()).map(|newest| Baseline::before(listing, newest));
        let (mut torn, mut suspect) = (Vec::new(), Vec::new());
        for entry in changed().filter(|entry| newest.is_none_or(|new| new.changed < entry.changed + ABANDONED_AFTER)) {
            let (content, open) = (listing.content(entry), observed.open.get(&entry.inode));
            let has_shrunk = substitute.as_ref().unwrap_or(baseline).has_shrunk(entry);
            let is_short =
                content == Content::Unterminated || (has_shrunk && !steps.cleared.contains(entry.path.as_path()));
            if content == Content::Complete || (content == Content::Closed && !is_short) {
                continue;
            }
            let open = open.filter(|open| is_short || !open.is_idle);
            let is_cut_off = open.is_some_and(|open| open.is_signalled && entry.changed <= open.at + SIGNAL_DELAY);
            let is_orphaned = open.is_some_and(|open| open.is_orphaned && entry.changed + SIGNAL_DELAY < open.at);
            if content == Content::Truncated || is_cut_off || (is_orphaned && is_short) {
                torn.push(entry);
            } else if is_short || is_orphaned {
                suspect.push(entry);
            }
        }
        let deleted = listing.last_change().filter(|_| baseline.is_mostly_deleted(listing));
        Self { listing, observed, has_checkpoint: baseline.exists(), newest, torn, suspect, deleted }
    }

    /// A folder that seems to be waiting for more files.
    pub fn unfinished_folder(&self) -> Option<PathBuf> {
        let is_recent = |at: SystemTime| at + SUSPECT_WINDOW > SystemTime::now();
        let folder = self.suspect.iter().find(|entry| !entry.is_state() && is_recent(entry.changed));
        folder.map(|entry| entry.path.clone()).or_else(|| self.deleted.is_some_and(is_recent).then(|| ".".into()))
    }

    /// The suspect file that was written last, and the time until which the command must last to clear it.
    pub fn last_suspect(&self) -> Option<(&'a Entry, SystemTime)> {
        let files = self.suspect.iter().filter(|entry| entry.is_state());
        files.map(|entry| (*entry, self.observed.active(entry) + SUSPECT_WINDOW)).max_by_key(|(_, until)| *until)
    }

    /// The paths that must not be saved after the command has ended.
    pub fn at_end(&self, ending: Ending) -> Vec<PathBuf> {
        let Observations { terminated, killed, exited, .. } = *self.observed;
        let ending = if killed.is_some() { Ending::Crashed } else { ending };
        let ended = killed.or(exited).unwrap_or_else(SystemTime::now);
        // File times lag the clock by up to a tick.
        let is_by_handler = |at: SystemTime| terminated.is_some_and(|signal| at + Duration::from_millis(10) >= signal);
        let counts = |at: SystemTime, was_open: bool| {
            let is_deliberate =
                if terminated.is_some() { is_by_handler(at) && !was_open } else { ending == Ending::Orderly };
            at + SUSPECT_WINDOW > ended && (ending == Ending::Crashed || !is_deliberate)
        };
        let suspect = self.suspect.iter().filter(|entry| {
            let was_open = self.observed.open.get(&entry.inode).is_some_and(|open| open.is_signalled);
            counts(self.observed.active(entry), was_open)
        });
        // Launchers report even a clean termination as an exception.
        let is_crash = ending == Ending::Crashed && (terminated.is_none() || killed.is_some());
        let recent = self.newest.filter(|newest| {
            is_crash
                && self.has_checkpoint
                && self.observed.active(newest) + CRASH_WINDOW > ended
                && !self.is_whole_save(newest)
        });
        let paths = self.torn.iter().chain(suspect).chain(&recent).map(|entry| entry.path.clone());
        paths.chain(self.deleted.filter(|at| counts(*at, false)).map(|_| ".".into())).collect()
    }

    /// Whether a file is intact, and no other file of its type may have been next.
    fn is_whole_save(&self, entry: &Entry) -> bool {
        let is_companion = |other: &Entry| {
            other.path.extension() == entry.path.extension() && series_of(&other.path) != series_of(&entry.path)
        };
        matches!(self.listing.content(entry), Content::Complete | Content::Closed)
            && !self.listing.entries.iter().any(is_companion)
    }
}
