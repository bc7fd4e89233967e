//! Saves a rank's outputs with each checkpoint, as they were when the program made that save, and restores them.
//!
//! A checkpoint is packed seconds or minutes after the save, and the program writes on meanwhile. `timeline` therefore
//! follows the outputs, `burst` decides which changes came after the save, and `packing` undoes those.
//!
//! The other ranks of a gang may not know when rank 0 saves. They *follow*: they pack their outputs whenever those have
//! changed, with the list of changes, and `restore` undoes the later ones. The gang's checkpoint waits until each has
//! packed all that it had written at the save.
//!
//! ```text
//! .causeway-outputs/          in the checkpoint, and never in a run's folder
//!   RANK/files/PATH           an output, by its path in the run's folder
//!   RANK/record.json          a `Record`, unless that is empty
//!   RANK.json                 in a gang, a `Stamp`; every rank gets these
//! ```

mod burst;
mod packing;
mod places;
mod restore;
#[cfg(test)]
mod tests;
mod timeline;
mod version;
mod watch;

pub(super) use packing::{AddOutputs, Moment, SavedBefore, Sink};

use super::Selection;
use super::damage::Observations;
use super::schedule::BYTES_PER_MS;
use super::tree::{Entry, Listing, Writers, is_log_name};
use crate::archive::ENTRIES_MAX;
pub(crate) use crate::folder::SAVED_OUTPUTS;
use crate::outputs::report::{LEFT_BEHIND_OUTPUT, REPORT_OUTPUT};
use adapter_contract::SHARED_FOLDER_VARIABLE;
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::job::{CHECKPOINT_PATHS_VARIABLE, RunOptions};
use adapter_contract::sync::lock;
use burst::{Change, Period};
use cpi::reason::{Reason, ReasonCode};
use nix::poll::{PollFd, PollFlags, poll};
use places::{Places, Reach};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use timeline::Timeline;
use watch::Watch;

const FILES: &str = "files";
const RECORD: &str = "record.json";
const OVERWRITTEN: &str = "these outputs were overwritten right after the save, so the checkpoint has another version";
const POSITION_WORDS: [&str; 6] = ["done", "completed", "finished", "processed", "position", "seen"];
/// A scan is followed by a pause this many times as long.
const SCAN_COST_FACTOR: u32 = 20;
/// How often the thread that waits for changes checks whether it is still needed.
const IDLE_CHECK_MS: u16 = 10_000;
/// A checkpoint waits this long for the rest of a burst, and for as long again as the checkpoint takes to write.
const BURST_WAIT: Duration = Duration::from_secs(30);
const BURST_WAIT_MAX: Duration = Duration::from_secs(600);

/// What a restore needs besides the files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The inputs that the program had deleted.
    removed: Vec<PathBuf>,
    /// The changes that led to the files, if the rank follows.
    changes: Vec<Change>,
    period: Period,
    /// For the log of the run that restores it.
    notes: Vec<String>,
}

impl Record {
    fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.changes.is_empty() && self.notes.is_empty()
    }
}

/// When a part's files were written and read.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stamp {
    /// The end of the rank's latest save, if it has made one in this run.
    pub saved_at: Option<SystemTime>,
    /// How many it has made.
    pub saves: u64,
    /// The part has all changes of the outputs that were noticed until then.
    pub read_at: Option<SystemTime>,
}

#[derive(Debug)]
struct State {
    timeline: Timeline,
    watch: Option<Watch>,
    scan_at: Instant,
    /// The last change of the checkpoint folder before the command started.
    restored_at: Option<SystemTime>,
    /// The save for which files were copied, and whether some were too large.
    copied: Option<(SystemTime, bool)>,
    /// Since when a checkpoint has been waiting for a burst.
    waiting_since: Option<Instant>,
    open_at_signal: HashSet<PathBuf>,
    has_ended: bool,
}

/// The run that [`Outputs`] follows.
pub struct OutputsOfRun<'a> {
    /// The run's folder, and the path at which the run sees it.
    pub work: &'a Path,
    pub inside: &'a Path,
    /// The paths and patterns of the run's outputs, without its uploads.
    pub declared: Vec<String>,
    pub options: &'a RunOptions,
    /// Looks up a variable of the run's `env`.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    pub rank: u32,
}

/// The outputs of a run that saves checkpoints. Clones share their state.
#[derive(Debug, Clone)]
pub struct Outputs {
    state: Arc<Mutex<State>>,
    descriptor: Option<Arc<OwnedFd>>,
    inside: PathBuf,
    rank: u32,
    ranks: u32,
}

/// What a poll has found.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Poll {
    /// The save's burst may not be over, so it is too early to pack.
    pub must_wait: bool,
    /// The program could overwrite an output of the save, which should therefore be packed soon.
    pub is_exposed: bool,
}

/// The rank whose output or record has this path in a checkpoint.
pub(crate) fn rank_of(path: &Path) -> Option<u32> {
    path.strip_prefix(SAVED_OUTPUTS).ok()?.iter().next()?.to_str()?.parse().ok()
}

/// The path in the run's folder of an output that has this path in a checkpoint.
pub(crate) fn place_of(path: &Path) -> Option<&Path> {
    let mut names = path.strip_prefix(SAVED_OUTPUTS).ok()?.iter();
    names.next();
    names.as_path().strip_prefix(FILES).ok()
}

/// Whether a file that is appended to lists the work that is done, so that each of its lines is a save.
fn is_position(entry: &Entry) -> bool {
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| POSITION_WORDS.contains(&word))
}

/// When the checkpoint folder's state was last written. If it has no other files, those that are appended to are the state.
fn last_write(listing: &Listing) -> Option<SystemTime> {
    let files = || listing.entries.iter().filter(|entry| !entry.is_folder() && !entry.is_set_aside);
    let changed = |entry: &Entry| entry.changed;
    let is_named_log = |entry: &Entry| is_log_name(&entry.path.file_name().unwrap_or_default().to_string_lossy());

    let state = files().filter(|entry| listing.is_progress(entry) || is_position(entry)).map(changed).max();
    state.or_else(|| files().filter(|entry| !is_named_log(entry)).map(changed).max())
}

impl Outputs {
    /// Restores the outputs of the checkpoint that the run starts from, and begins to follow them. Also returns lines for
    /// the run's log. `None` if nothing is to be saved besides the checkpoint's own paths. Blocking.
    ///
    /// Call this after [`crate::ranks::Rank::begin`] and after the inputs have been recorded, so that the restored files
    /// count as written by this rank.
    pub fn begin(run: OutputsOfRun<'_>) -> Result<(Option<Self>, Vec<String>), Reason> {
        Self::restore(run).map_err(|error| {
            let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
            let code = if is_full { ReasonCode::DiskFull } else { ReasonCode::StartFailed };
            Reason::new(code, format!("failed to restore the checkpoint's outputs: {error}"))
        })
    }

    fn restore(run: OutputsOfRun<'_>) -> io::Result<(Option<Self>, Vec<String>)> {
        let OutputsOfRun { work, inside, mut declared, options, env, rank } = run;
        let Some(checkpoint) = &options.checkpoint else { return Ok((None, Vec::new())) };
        let ranks = env(RANKS_VARIABLE).and_then(|ranks| ranks.parse().ok()).unwrap_or(1_u32).max(rank + 1);

        declared.retain(|path| ![REPORT_OUTPUT, LEFT_BEHIND_OUTPUT].contains(&path.as_str()));
        declared.extend(options.uploads.iter().map(|upload| upload.path.clone()));
        let selection = Selection::of_run(options, env(CHECKPOINT_PATHS_VARIABLE).as_ref())?;
        let mut excluded = selection.map_or_else(|| vec![PathBuf::from(&checkpoint.path)], |it| it.saved_paths());
        excluded.extend(options.mounts.iter().map(|mount| PathBuf::from(&mount.path)));
        excluded.extend(env(SHARED_FOLDER_VARIABLE).filter(|_| rank > 0).map(PathBuf::from));

        let entries_max = (ENTRIES_MAX / 2 / u64::from(ranks)) as usize;
        let places = Places::new(work.to_owned(), declared, &excluded, entries_max);
        let mut timeline = Timeline::of_inputs(places);

        let mut notes = Vec::new();
        if super::restored_folder(options).is_some() {
            notes = restore::restore(work, Path::new(&checkpoint.path), rank, ranks)?;
        }
        if timeline.places.is_empty() {
            return Ok((None, notes));
        }

        let folders = timeline.begin();
        let mut watch = Watch::new();
        watch.iter_mut().for_each(|watch| watch.add(&timeline.places, &folders));

        let descriptor = watch.as_ref().map(|watch| Arc::clone(&watch.descriptor));
        let state = State {
            timeline,
            watch,
            scan_at: Instant::now(),
            restored_at: None,
            copied: None,
            waiting_since: None,
            open_at_signal: HashSet::new(),
            has_ended: false,
        };
        let state = Arc::new(Mutex::new(state));
        Ok((Some(Self { state, descriptor, inside: inside.to_owned(), rank, ranks }), notes))
    }

    /// Becomes readable when [`Self::notice`] has something to do.
    pub fn descriptor(&self) -> Option<&OwnedFd> {
        self.descriptor.as_deref()
    }

    /// How long to leave [`Self::descriptor`] alone, because the program writes without a break.
    pub fn rest(&self) -> Duration {
        lock(&self.state).rest()
    }

    /// Records the changes that the kernel has reported. The sooner this is called, the more exact the saved lengths are.
    pub fn notice(&self) {
        lock(&self.state).notice();
    }

    /// Calls [`Self::notice`] from a thread of its own, for a process that may have threads. It ends with the outputs.
    pub fn notice_in_background(&self) {
        let Some(descriptor) = self.descriptor.clone() else { return };
        let state = Arc::downgrade(&self.state);

        // Without the thread, the polls still find every change.
        let _ = std::thread::Builder::new().spawn(move || {
            loop {
                let _ = poll(&mut [PollFd::new(descriptor.as_fd(), PollFlags::POLLIN)], IDLE_CHECK_MS);
                let Some(state) = state.upgrade() else { return };

                lock(&state).notice();
                let rest = lock(&state).rest();
                std::thread::sleep(rest);
            }
        });
    }

    /// Call this with the checkpoint folder as it is before the command starts.
    pub(super) fn skip(&self, listing: &Listing) {
        lock(&self.state).restored_at = listing.entries.iter().map(|entry| entry.changed).max();
    }

    /// The end of the latest save in `listing`, if this run has made one.
    pub(super) fn saved_at(&self, listing: &Listing) -> Option<SystemTime> {
        last_write(listing).filter(|at| Some(*at) > lock(&self.state).restored_at)
    }

    /// Whether the rank packs its outputs as they are now, and not as they were at its own save.
    pub(super) fn follows(&self, listing: &Listing) -> bool {
        self.ranks > 1 && (self.rank > 0 || self.saved_at(listing).is_none())
    }

    /// Whether the run has written or restored any.
    pub(super) fn exist(&self) -> bool {
        lock(&self.state).timeline.has_changed()
    }

    /// For a rank that follows: the time of the first change that a part with this stamp lacks.
    pub(super) fn first_unsaved(&self, packed: Stamp) -> Option<SystemTime> {
        lock(&self.state).timeline.first_change_after(packed.read_at)
    }

    /// Examines the outputs. `packed` is the stamp of the latest part, or of its draft.
    pub(super) fn poll(&self, listing: &Listing, writers: &Writers, packed: Stamp) -> Poll {
        let saved_at = self.saved_at(listing);
        let follows = self.follows(listing);
        let mut state = lock(&self.state);
        state.notice();
        state.scan_if_due(writers);

        let period = state.period();
        let saves = if follows { Vec::new() } else { vec![packed.saved_at, saved_at] };
        state.timeline.trim(&saves, period);

        let Some(saved_at) = saved_at.filter(|at| !follows && Some(*at) != packed.saved_at) else {
            state.waiting_since = None;
            return Poll::default();
        };

        let is_undecided = state.timeline.later_than(Some(saved_at), period).is_undecided;
        let limit = (BURST_WAIT + Duration::from_millis(listing.bytes() / BYTES_PER_MS)).min(BURST_WAIT_MAX);
        let must_wait = is_undecided && state.waiting_since.get_or_insert_with(Instant::now).elapsed() < limit;

        // The files of a burst are copied once it is over.
        let is_exposed = match state.copied {
            Some((copied_for, is_exposed)) if copied_for == saved_at => is_exposed,
            _ => state.timeline.copy_files(packed.read_at),
        };
        state.copied = (!is_undecided).then_some((saved_at, is_exposed));
        Poll { must_wait, is_exposed }
    }

    /// Call this just before signalling the run's processes.
    pub(super) fn before_signal(&self, writers: &Writers) {
        let mut state = lock(&self.state);
        state.notice();
        state.scan_if_due(writers);
        state.open_at_signal = state.timeline.open_paths();
    }

    /// Call this after all the run's processes have ended.
    pub(super) fn end(&self, observed: &Observations) {
        let state = &mut *lock(&self.state);
        state.notice();
        state.timeline.scan(&Writers::new());
        state.has_ended = true;

        let signalled = observed.killed.or(observed.terminated);
        let exited = observed.exited.filter(|_| observed.killed.is_none());
        state.timeline.period.until = signalled;
        state.timeline.period.stopping = observed.terminated.zip(exited);

        // A program that wrote the file again after the signal has survived that.
        let cut_at = signalled.map(|at| at + super::damage::SIGNAL_DELAY);
        let open = &state.open_at_signal;
        state.timeline.mark_cut_off(&|it| open.contains(&it.entry.path) && Some(it.entry.changed) < cut_at);
    }

    /// Records all changes. Does not use the watch, whose descriptor a forked process lacks.
    pub(super) fn scan(&self, writers: &Writers) {
        lock(&self.state).timeline.scan(writers);
    }

    /// The outputs that belong to the checkpoint folder's `listing`, which is the rank's save number `saves`. They must
    /// have been scanned since `read_at`.
    pub(super) fn moment(&self, listing: &Listing, saves: u64, read_at: SystemTime) -> Moment {
        let stamp = Stamp { saved_at: self.saved_at(listing), saves, read_at: Some(read_at) };
        let follows = self.follows(listing);

        let state = lock(&self.state);
        let timeline = &state.timeline;
        let earlier = if follows { Default::default() } else { timeline.earlier(stamp.saved_at, state.period()) };
        let (versions, mut removed) = timeline.state_with(&earlier);

        // JSON has no other names.
        removed.retain(|path| path.to_str().is_some());
        let mut record = Record { removed, period: timeline.period, ..Record::default() };
        if follows {
            record.changes = timeline.changes().into_iter().filter(|it| it.path.to_str().is_some()).cloned().collect();
        }
        Moment { outputs: self.clone(), versions, record, stamp }
    }
}

impl State {
    fn period(&self) -> Period {
        let period = self.timeline.period;
        if self.has_ended { period } else { Period { until: Some(SystemTime::now()), ..period } }
    }

    fn rest(&self) -> Duration {
        self.watch.as_ref().map_or(Duration::ZERO, Watch::rest)
    }

    fn notice(&mut self) {
        let Some(events) = self.watch.as_mut().map(Watch::read).filter(|_| !self.has_ended) else { return };
        for (path, is_open) in &events.paths {
            if self.timeline.places.reach(path, false) == Reach::Inside {
                self.timeline.refresh(path, *is_open);
            }
        }

        // A new folder may have files already. Until the next poll, those that were open stay so.
        if events.folders.iter().any(|path| self.timeline.places.reach(path, true) != Reach::Outside) {
            let open = self.timeline.open_paths();
            self.scan_if_due_with(&mut |timeline| timeline.scan_with(&Writers::new(), &open));
        }
    }

    fn scan_if_due(&mut self, writers: &Writers) {
        self.scan_if_due_with(&mut |timeline| timeline.scan(writers));
    }

    fn scan_if_due_with(&mut self, scan: &mut dyn FnMut(&mut Timeline) -> Vec<PathBuf>) {
        let began = Instant::now();
        if began < self.scan_at {
            return;
        }

        let folders = scan(&mut self.timeline);
        self.watch.iter_mut().for_each(|watch| watch.add(&self.timeline.places, &folders));
        self.scan_at = began + began.elapsed() * SCAN_COST_FACTOR;
    }
}
