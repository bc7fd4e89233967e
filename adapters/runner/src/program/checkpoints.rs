//! Saves the command's checkpoints, and cuts them into messages for the gateway.

use super::processes::pids;
use crate::{PIECE_BYTES_MAX, proto};
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::{CHECKPOINT_PATHS_VARIABLE, CheckpointFound, RunOptions};
use adapter_contract::sync::lock;
use adapter_files::checkpoint::{self, Attempt, Checkpoints, Ending, Monitor, Outputs, OutputsOfRun, Selection};
use adapter_files::ranks::Rank;
use adapter_files::store::Hasher;
use cpi::reason::Reason;
use nix::sys::signal::Signal;
use proto::runner_says::Says as ToGateway;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

fn selection(order: &proto::Order, options: &RunOptions) -> io::Result<Option<Selection>> {
    Selection::of_run(options, order.env.get(CHECKPOINT_PATHS_VARIABLE))
}

/// Puts a checkpoint of several paths in its places. Call this after the downloads. Blocking.
pub(super) fn prepare_paths(folder: &Path, order: &proto::Order, options: &RunOptions) -> io::Result<()> {
    selection(order, options)?.map_or(Ok(()), |selection| selection.prepare(&folder.join("work"), folder))
}

/// Restores the checkpoint's outputs, and follows them from now on. Also returns lines for the log. Blocking.
pub(super) fn begin_outputs(
    folder: &Path,
    order: &proto::Order,
    options: &RunOptions,
    rank: u32,
) -> Result<(Option<Outputs>, Vec<String>), Reason> {
    let work = folder.join("work");
    let declared = order.outputs.iter().map(|output| output.path.clone()).collect();
    let env = |name: &str| order.env.get(name).cloned();

    let (outputs, notes) =
        Outputs::begin(OutputsOfRun { work: &work, inside: &work, declared, options, env: &env, rank })?;
    outputs.iter().for_each(Outputs::notice_in_background);
    Ok((outputs, notes))
}

/// The checkpoint state of the command.
pub(super) struct Saver {
    folder: PathBuf,
    monitor: Arc<Mutex<Monitor>>,
    began: Instant,
    /// A poll or an attempt in progress. A poll returns the attempt that is due.
    step: Option<JoinHandle<Option<Attempt>>>,
    next: Option<Attempt>,
    has_stopped: bool,
    /// The step in progress notifies this once the stopped processes may continue.
    captured: Arc<Notify>,
    pub is_rank: bool,
}

/// The state after a step.
pub(super) struct SaverReport {
    pub latest: Option<CheckpointFound>,
    pub rank: Option<RankCheckpoint>,
    /// Why something was not saved.
    pub warning: Option<String>,
}

impl Saver {
    /// Call this just before the command starts. `root` has the checkpoint's path, and `folder` is the runner's.
    pub fn new(
        folder: &Path,
        root: &Path,
        order: &proto::Order,
        options: &RunOptions,
        rank: Option<Rank>,
        outputs: Option<Outputs>,
    ) -> Option<Self> {
        let checkpoints = Checkpoints::new(root, options.checkpoint.as_ref()?, folder, order.output_bytes_max)
            .with_outputs(outputs)
            .selecting(selection(order, options).unwrap_or_default())
            .in_chunks(order.env.contains_key(adapter_contract::chunks::CHUNKS_VARIABLE));
        let (checkpoints, is_rank) = (checkpoints.of_rank(rank), rank.is_some());
        let monitor = Monitor::new(checkpoints, checkpoint::restored_folder(options).is_some(), 0);
        let (folder, monitor) = (folder.to_owned(), Arc::new(Mutex::new(monitor)));
        Some(Self {
            folder,
            monitor,
            began: Instant::now(),
            step: None,
            next: None,
            has_stopped: false,
            captured: Arc::default(),
            is_rank,
        })
    }

    /// The time of the next step, unless one is in progress.
    pub fn due(&self) -> Option<Instant> {
        let due_ms = || if self.next.is_some() { 0 } else { lock(&self.monitor).due_ms() };
        self.step.is_none().then(|| self.began + Duration::from_millis(due_ms()))
    }

    /// Starts a step if one is due. It may stop the command's processes; [`Self::attempt_ended`] says when to resume them.
    pub fn begin_if_due(&mut self) {
        if self.due().is_none_or(|due| due > Instant::now()) {
            return;
        }
        let (monitor, began, attempt) = (Arc::clone(&self.monitor), self.began, self.next.take());
        self.has_stopped = attempt.is_some_and(|attempt| lock(&monitor).needs_pause(attempt));
        if self.has_stopped {
            pids().signal(Signal::SIGSTOP);
        }

        self.captured = Arc::default();
        let captured = self.has_stopped.then(|| Arc::clone(&self.captured));
        self.step = Some(tokio::task::spawn_blocking(move || {
            let now_ms = || began.elapsed().as_millis() as u64;
            let Some(attempt) = attempt else { return lock(&monitor).poll(now_ms(), &|| pids().list()) };
            // Packing is slow, and must not hold the lock.
            let checkpoints = lock(&monitor).checkpoints().clone();
            let result = match captured {
                Some(captured) => checkpoints.stage_paused(attempt, &|| pids().list(), &|| captured.notify_one()),
                None => checkpoints.stage(attempt, &|| pids().list()),
            };
            lock(&monitor).attempt_ended(result, now_ms());
            None
        }));
    }

    /// Waits until the step in progress has ended or needs the processes stopped no longer, or else forever. Also returns
    /// whether they must be resumed. Cancel safe.
    pub async fn attempt_ended(&mut self) -> (SaverReport, bool) {
        let Some(step) = &mut self.step else { return std::future::pending().await };
        let ended = tokio::select! {
            next = step => Some(next.ok().flatten()),
            () = self.captured.notified() => None,
        };
        if let Some(next) = ended {
            self.next = next;
            self.step = None;
        }

        let warning = lock(&self.monitor).warning().map(str::to_owned);
        (self.report(warning), std::mem::take(&mut self.has_stopped))
    }

    fn report(&self, warning: Option<String>) -> SaverReport {
        let rank = self.is_rank.then(|| checkpoint::of_rank(&self.folder).ok()).flatten();
        SaverReport { latest: checkpoint::latest(&self.folder).ok().flatten(), rank, warning }
    }

    /// Call this before asking the command to end, and before killing what it has left behind.
    pub fn before_signal(&mut self) {
        lock(&self.monitor).before_signal(&pids().list(), false);
    }

    /// Call this before killing a command whose grace period is over.
    pub fn before_kill(&mut self) {
        lock(&self.monitor).before_signal(&pids().list(), true);
    }

    /// Call this once the main process has exited, which it did `at` that time.
    pub async fn exited(&mut self, at: Instant, status: Option<ExitStatus>) -> SaverReport {
        while self.step.is_some() {
            self.attempt_ended().await;
        }
        lock(&self.monitor).exited(at.elapsed(), status.is_some_and(|status| status.success()));
        self.report(None)
    }

    /// Saves the folder after all processes have ended.
    pub async fn save_final(self, ending: Ending) -> SaverReport {
        let monitor = Arc::clone(&self.monitor);
        let note = tokio::task::spawn_blocking(move || lock(&monitor).finish(ending)).await;
        self.report(note.unwrap_or_else(|error| Some(format!("failed to save the checkpoint: {error}"))))
    }
}

/// A checkpoint that is being sent. The open file stays readable after newer checkpoints have replaced it.
pub(super) struct Outgoing {
    pub sequence: u64,
    file: File,
    offset: u64,
    hash: Hasher,
}

impl Outgoing {
    pub fn open(found: &CheckpointFound) -> io::Result<Self> {
        Ok(Self { sequence: found.sequence, file: File::open(&found.source)?, offset: 0, hash: Hasher::default() })
    }

    /// The next piece, or else the message that ends the checkpoint.
    pub fn next_message(&mut self) -> io::Result<ToGateway> {
        let mut bytes = Vec::with_capacity(PIECE_BYTES_MAX);
        (&self.file).take(PIECE_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        if bytes.is_empty() {
            let digest = std::mem::take(&mut self.hash).finish().0.to_vec();
            return Ok(ToGateway::CheckpointEnd(proto::CheckpointEnd { sequence: self.sequence, digest }));
        }
        self.hash.update(&bytes);
        let offset = self.offset;
        self.offset += bytes.len() as u64;
        Ok(ToGateway::Checkpoint(proto::CheckpointPiece { offset, bytes }))
    }
}
