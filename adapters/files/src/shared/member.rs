//! The ranks' exchange of statuses through the shared file system.
//!
//! Each rank writes its status file before the gang's barrier, and reads the others' only after it. A file that is
//! missing then proves that the servers' folders are separate. Later, the files show rank 0 when another rank is writing,
//! and when and how the others have ended. They hold a counter, so no clocks are compared.

use super::SharedRun;
use super::writes::Writes;
use crate::checkpoint::Ending;
use cpi::reason::{Reason, ReasonCode};
use std::fs::File;
use std::io::{self, Write as _};
use std::time::{Duration, Instant, SystemTime};

const BEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a file system may take to show a file that another server has written.
const VISIBLE_WITHIN: Duration = Duration::from_secs(10);
/// Rank 0 does not wait for a rank whose file has not changed for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The other ranks' writes delay a checkpoint for at most this long.
const BUSY_MAX: Duration = Duration::from_secs(300);

/// The first byte of a status file.
const PREPARING: u8 = b'p';
const RUNNING: u8 = b'r';
const WRITING: u8 = b'w';
const ORDERLY: u8 = b'o';
const FAILED: u8 = b'f';
const CRASHED: u8 = b'c';

/// What was last read of another rank.
#[derive(Debug)]
struct Peer {
    rank: u32,
    /// Empty until its file has been read.
    content: Vec<u8>,
    changed_at: Instant,
}

impl Peer {
    fn status(&self) -> Option<u8> {
        self.content.first().copied()
    }

    fn is_silent(&self) -> bool {
        self.changed_at.elapsed() > SILENCE_MAX
    }

    fn ending(&self) -> Option<Ending> {
        match self.status() {
            Some(ORDERLY) => Some(Ending::Orderly),
            Some(FAILED) => Some(Ending::Failed),
            Some(CRASHED) => Some(Ending::Crashed),
            _ => self.is_silent().then_some(Ending::Crashed),
        }
    }
}

/// The ending after which a folder deserves less trust.
pub fn worse_ending(one: Ending, other: Ending) -> Ending {
    if matches!(one, Ending::Orderly) || matches!(other, Ending::Crashed) { other } else { one }
}

/// One rank's part in a shared folder. All methods that take `&mut self` block on the file system.
#[derive(Debug)]
pub struct Member {
    run: SharedRun,
    /// The task's `shared_folder`.
    path: String,
    rank: u32,
    status: u8,
    beats: u64,
    beat_at: Instant,
    writes: Writes,
    /// Rank 0 follows all other ranks, and they follow rank 0.
    peers: Vec<Peer>,
    released_at: Option<Instant>,
    busy_since: Option<Instant>,
}

impl Member {
    /// Call this before the gang's barrier.
    pub fn join(run: SharedRun, path: &str, rank: u32, ranks: u32) -> Result<Self, Reason> {
        let now = Instant::now();
        let followed = if rank == 0 { 1..ranks } else { 0..1 };
        let mut member = Self {
            run,
            path: path.to_owned(),
            rank,
            status: PREPARING,
            beats: 0,
            beat_at: now,
            writes: Writes::default(),
            peers: followed.map(|rank| Peer { rank, content: Vec::new(), changed_at: now }).collect(),
            released_at: None,
            busy_since: None,
        };

        let joined = member.run.create().and_then(|()| member.write_status());
        joined.map_err(|error| member.run.unusable(&error))?;
        Ok(member)
    }

    /// Whether this is rank 0.
    pub fn is_first(&self) -> bool {
        self.rank == 0
    }

    /// Call this repeatedly after the barrier, until it returns true. Rank 0 may start once it sees all other ranks, and
    /// they once it has [started](Self::set_running).
    pub fn may_start(&mut self) -> Result<bool, Reason> {
        let released_at = *self.released_at.get_or_insert_with(Instant::now);
        self.may_start_after(released_at.elapsed())
    }

    pub(super) fn may_start_after(&mut self, waited: Duration) -> Result<bool, Reason> {
        self.read_peers();
        let missing: Vec<String> =
            self.peers.iter().filter(|peer| peer.status().is_none()).map(|peer| peer.rank.to_string()).collect();

        if missing.is_empty() {
            return Ok(self.is_first() || self.peers.iter().all(|first| first.status() != Some(PREPARING)));
        }
        if waited < VISIBLE_WITHIN {
            return Ok(false);
        }

        let why = format!(
            "shared_folder: {} is not shared between the servers: rank {} does not see the file that rank {} wrote; \
             the operator must mount the same file system on all of them",
            self.run.0.parent().unwrap_or(&self.run.0).display(),
            self.rank,
            missing.join(", "),
        );
        Err(Reason::new(ReasonCode::BackendUnsupported, why))
    }

    /// Call this once the folder's contents have been recorded, just before the command starts.
    pub fn set_running(&mut self) {
        self.status = RUNNING;
        // The next beat tries again.
        let _ = self.write_status();
    }

    /// Call this when the rank has no processes left.
    pub fn set_ended(&mut self, ending: Ending) {
        // A rank 0 that never started must not release the others.
        if self.is_first() {
            return;
        }

        self.status = match ending {
            Ending::Orderly => ORDERLY,
            Ending::Failed => FAILED,
            Ending::Crashed => CRASHED,
        };
        let _ = self.write_status();
    }

    /// Call this at least every few seconds. `pids` lists the rank's processes.
    pub fn beat(&mut self, pids: &dyn Fn() -> Vec<i32>) {
        if self.beat_at.elapsed() < BEAT_INTERVAL {
            return;
        }
        self.beat_at = Instant::now();

        let is_running = matches!(self.status, RUNNING | WRITING);
        if is_running && !self.is_first() {
            self.status = if self.writes.poll(&pids(), &self.path) { WRITING } else { RUNNING };
        }
        let _ = self.write_status();
        if !self.is_first() {
            return;
        }

        // The folder's time keeps it from being swept.
        let _ = File::open(&self.run.0).and_then(|folder| folder.set_modified(SystemTime::now()));
        if is_running {
            self.read_peers();
            let is_busy = self.peers.iter().any(|peer| peer.status() == Some(WRITING) && !peer.is_silent());
            self.busy_since = is_busy.then(|| self.busy_since.unwrap_or(self.beat_at));
        }
    }

    /// Whether rank 0 should put off a checkpoint, because another rank was writing at the last beat.
    pub fn is_busy(&self) -> bool {
        self.busy_since.is_some_and(|since| since.elapsed() < BUSY_MAX)
    }

    /// For rank 0: the worst ending of the other ranks, once all have ended or are silent.
    pub fn others_ending(&mut self) -> Option<Ending> {
        self.read_peers();
        self.peers.iter().try_fold(Ending::Orderly, |worst, peer| Some(worse_ending(worst, peer.ending()?)))
    }

    /// Overwrites the file in place, because other NFS clients would go on finding a file that a rename has replaced.
    fn write_status(&mut self) -> io::Result<()> {
        self.beats += 1;
        let line = format!("{} {:020}\n", char::from(self.status), self.beats);

        let path = self.run.status_file(self.rank);
        File::options().write(true).create(true).truncate(false).open(path)?.write_all(line.as_bytes())
    }

    fn read_peers(&mut self) {
        for peer in &mut self.peers {
            let content = std::fs::read(self.run.status_file(peer.rank)).unwrap_or_default();
            if !content.is_empty() && content != peer.content {
                peer.content = content;
                peer.changed_at = Instant::now();
            }
        }
    }
}
