//! Saves a run's checkpoint folder as a tar archive, without files that are half written.
//!
//! An archive is kept only if no process had one of its files open for writing, and nothing changed while it was
//! packed. Logs (see `tree`) are exempt. The caller asks a [`Schedule`] when to try and whether to pause the run, calls
//! [`Checkpoints::save`], and calls [`Checkpoints::save_final`] if the run does not succeed.
//!
//! All state that outlives an attempt is in the store folder, so an attempt can run in a forked process.

mod schedule;
#[cfg(test)]
mod tests;
mod tree;

pub use schedule::{Attempt, Schedule};

use adapter_contract::job::{CheckpointFound, RunCheckpoint};
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tree::{Listing, Writers};

const STATE: &str = "checkpoint.json";
const DRAFT: &str = "checkpoint.draft";
/// A write this soon after a signal may have been the writer's last act before the signal ended it.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);
/// After a crash, a file that was written this recently may be incomplete.
const CRASH_WINDOW: Duration = Duration::from_secs(2);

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
}

/// The checkpoints of one run.
#[derive(Debug)]
pub struct Checkpoints {
    root: PathBuf,
    path: PathBuf,
    /// The checkpoint folder's absolute path as the run sees it.
    inside: PathBuf,
    store: PathBuf,
    bytes_max: u64,
    /// How long the folder must have been unchanged for an attempt that does not pause the run.
    quiet: Duration,
    /// The inodes that were open for writing when the run was signalled, with the time.
    interrupted: Vec<(u64, SystemTime)>,
}

impl Checkpoints {
    /// `root` is the run's folder. The archives go to the existing folder `store`, which the run must not be able to
    /// reach. A checkpoint whose files are longer than `bytes_max` in total is an error.
    pub fn new(root: &Path, checkpoint: &RunCheckpoint, store: &Path, bytes_max: u64) -> Self {
        Self {
            root: root.to_owned(),
            path: PathBuf::from(&checkpoint.path),
            inside: root.join(&checkpoint.path),
            store: store.to_owned(),
            bytes_max,
            quiet: Duration::from_millis((checkpoint.every_ms / 10).clamp(50, 5000)),
            interrupted: Vec::new(),
        }
    }

    /// Sets the path at which the run sees its folder. Absolute links into the checkpoint are saved as relative ones.
    #[must_use]
    pub fn mounted_at(mut self, root: &Path) -> Self {
        self.inside = root.join(&self.path);
        self
    }

    /// Treats the folder's present contents as saved. Call this before the command starts, so that a restored
    /// checkpoint is not copied again.
    pub fn skip_current(&self) -> io::Result<()> {
        let fingerprint = Some(self.list(&Writers::new())?.fingerprint(true));
        self.write_state(&State { fingerprint, ..read_state(&self.store)? })
    }

    /// Saves the folder if it has changed. Blocks. `pids` lists the run's processes.
    pub fn save(&self, attempt: Attempt, pids: &dyn Fn() -> Vec<i32>) -> io::Result<Outcome> {
        let list = || self.list(&tree::writers(&pids()));
        let busy = |listing: &Listing| match attempt {
            Attempt::Live => listing.being_written().next().or_else(|| listing.changed_within(self.quiet)).cloned(),
            Attempt::Paused => listing.being_written().next().cloned(),
            Attempt::Forced => None,
        };
        self.save_unless(&list, &|listing| busy(listing).map(|entry| entry.path))
    }

    /// Call this just before sending SIGTERM or SIGKILL to the run's processes.
    pub fn before_signal(&mut self, pids: &[i32]) {
        if let Ok(listing) = self.list(&tree::writers(pids)) {
            let now = SystemTime::now();
            self.interrupted.extend(listing.being_written().map(|entry| (entry.inode, now)));
        }
    }

    /// Saves the folder after all of the run's processes have ended, unless a signal cut off the writing of a file.
    /// `crashed` means that the kernel killed a process without warning, as it does for lack of memory.
    pub fn save_final(&self, crashed: bool) -> io::Result<Outcome> {
        let incomplete = |listing: &Listing| {
            let cut_off = listing.entries.iter().find(|entry| {
                self.interrupted.iter().any(|(inode, at)| *inode == entry.inode && entry.changed <= *at + SIGNAL_DELAY)
            });
            let recent = listing.changed_within(CRASH_WINDOW).filter(|_| crashed);
            cut_off.or(recent).map(|entry| entry.path.clone())
        };
        self.save_unless(&|| self.list(&Writers::new()), &incomplete)
    }

    fn save_unless(
        &self,
        list: &dyn Fn() -> io::Result<Listing>,
        busy: &dyn Fn(&Listing) -> Option<PathBuf>,
    ) -> io::Result<Outcome> {
        let (state, before) = (read_state(&self.store)?, list()?);
        let fingerprint = Some(before.fingerprint(true));
        if before.entries.is_empty() || fingerprint == state.fingerprint {
            return Ok(Outcome::Unchanged);
        }
        if let Some(path) = busy(&before) {
            return Ok(Outcome::Busy(path));
        }
        let bytes = before.bytes();
        if bytes > self.bytes_max {
            let text = format!("its files are {bytes} bytes long, and storage allows {}", self.bytes_max);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        }
        let draft = self.store.join(DRAFT);
        let packed = before.pack(&draft, &self.inside);
        let outcome = list().and_then(|after| {
            // Packing fails if a file is removed or truncated meanwhile, so check for changes first.
            if after.fingerprint(false) != before.fingerprint(false) {
                let newest = after.changed_within(Duration::MAX);
                return Ok(Outcome::Busy(newest.map(|entry| entry.path.clone()).unwrap_or_default()));
            }
            let (digest, size_bytes) = packed?;
            let sequence = state.latest.map_or(1, |latest| latest.sequence + 1);
            let found = CheckpointFound { sequence, source: self.archive(sequence), digest, size_bytes };
            std::fs::rename(&draft, &found.source)?;
            self.write_state(&State { latest: Some(found.clone()), fingerprint })?;
            // Keep the previous checkpoint, because a reader may just have been given its path.
            let _ = std::fs::remove_file(self.archive(sequence.saturating_sub(2)));
            Ok(Outcome::Saved(found))
        });
        let _ = std::fs::remove_file(&draft);
        outcome
    }

    fn list(&self, writers: &Writers) -> io::Result<Listing> {
        Listing::of(&self.root, &self.path, writers)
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

/// Returns the latest checkpoint in `store`.
pub fn latest(store: &Path) -> io::Result<Option<CheckpointFound>> {
    Ok(read_state(store)?.latest)
}

fn read_state(store: &Path) -> io::Result<State> {
    match std::fs::read(store.join(STATE)) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(State::default()),
        Err(error) => Err(error),
    }
}
