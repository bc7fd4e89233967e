//! Saves a run's checkpoints. Periodic ones are packed by a child process, so that the supervisor stays responsive.

use super::{Step, Supervision};
use crate::local::supervisor::{sys, view};
use crate::local::{clock, folder};
use adapter_contract::job::CHECKPOINT_PATHS_VARIABLE;
use adapter_files::checkpoint::{
    Attempt, Checkpoints, Ending, Monitor, Outputs, OutputsOfRun, Selection, restored_folder,
};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use std::io::{self, PipeReader, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The packer's exit code if the folder is being written.
const BUSY: i32 = 2;
/// The packer creates this file in the run's folder once a paused run may continue.
const CAPTURED: &str = "checkpoint.captured";
const CAPTURED_POLL_MS: u64 = 20;

/// The checkpoint state of a run.
pub(super) struct Saver {
    monitor: Monitor,
    outputs: Option<Outputs>,
    /// The process of the current attempt, and the pipe to which it writes an error or the busy file.
    packer: Option<(Pid, PipeReader)>,
    /// The warning that the run's progress shows.
    warning: Option<String>,
    /// While the run is paused for the packer: when to check for [`CAPTURED`].
    resume_check_ms: u64,
}

impl Supervision<'_> {
    fn checkpoint_selection(&self) -> io::Result<Option<Selection>> {
        Selection::of_run(&self.record.options, self.record.request.env.get(CHECKPOINT_PATHS_VARIABLE))
    }

    /// Puts a checkpoint of several paths in its places. Call this after the downloads. A failure becomes the `cause`.
    pub(super) fn prepare_checkpoint_paths(&mut self) {
        if self.cause.is_some() {
            return;
        }

        let prepare = |selection: Selection| selection.prepare(&self.folder.path(folder::WORK), &self.folder.0);
        if let Err(error) = self.checkpoint_selection().and_then(|selection| selection.map(prepare).transpose()) {
            let why = format!("failed to prepare the checkpoint's paths: {error}");
            self.cause = Some(Reason::new(ReasonCode::StartFailed, why));
        }
    }

    /// Restores the checkpoint's outputs. Call this just before the command starts.
    pub(super) fn begin_checkpoints(&mut self) -> Result<(), Reason> {
        let Some(checkpoint) = &self.record.options.checkpoint else { return Ok(()) };
        let work = self.folder.path(folder::WORK);
        let inside = if self.launch.sandbox.has_namespaces() { Path::new(view::WORK) } else { &work };

        let request = &self.record.request;
        let (outputs, notes) = Outputs::begin(OutputsOfRun {
            work: &work,
            inside,
            declared: request.outputs.iter().map(|output| output.path.clone()).collect(),
            options: &self.record.options,
            env: &|name| request.env.get(name).cloned(),
            rank: self.record.rank().unwrap_or(0),
        })?;
        notes.iter().for_each(|note| self.logs.note(note));

        let checkpoints = Checkpoints::new(&work, checkpoint, &self.folder.0, self.scratch.bytes_max())
            .mounted_at(inside)
            .with_outputs(outputs.clone())
            .selecting(self.checkpoint_selection().unwrap_or_default())
            .in_chunks(self.record.moves_chunks())
            .of_rank(self.rank);
        let monitor = Monitor::new(checkpoints, restored_folder(&self.record.options).is_some(), clock::boot_ms());
        self.saver = Some(Saver { monitor, outputs, packer: None, warning: None, resume_check_ms: 0 });
        Ok(())
    }

    /// The outputs that are saved with the checkpoints, while the command may change them.
    pub(super) fn followed_outputs(&self) -> Option<&Outputs> {
        self.saver.as_ref()?.outputs.as_ref().filter(|_| self.step == Step::Command && self.child.is_some())
    }

    pub(super) fn packer(&self) -> Option<Pid> {
        self.saver.as_ref()?.packer.as_ref().map(|(pid, _)| *pid)
    }

    /// The time of the next poll, unless the command is ending. During an attempt, only a paused run is polled.
    pub(super) fn checkpoint_due_ms(&self) -> Option<u64> {
        if self.paused && self.packer().is_some() {
            return self.saver.as_ref().map(|saver| saver.resume_check_ms);
        }

        let running = self.step == Step::Command && self.child.is_some() && self.kill_at_ms.is_none();
        let running = running && !self.is_shared_checkpoint_busy();
        self.saver.as_ref().filter(|saver| running && saver.packer.is_none()).map(|saver| saver.monitor.due_ms())
    }

    pub(super) fn checkpoint_if_due(&mut self, now_ms: u64) {
        let is_due = self.checkpoint_due_ms().is_some_and(|due_ms| now_ms >= due_ms);
        let Some(mut saver) = self.saver.take_if(|_| is_due) else { return };
        saver.resume_check_ms = now_ms + CAPTURED_POLL_MS;
        if saver.packer.is_some() {
            self.saver = Some(saver);
            return self.hold(self.lapsed, !self.folder.path(CAPTURED).exists());
        }

        let attempt = saver.monitor.poll(now_ms, &|| self.pids().list());
        let needs_pause = attempt.is_some_and(|attempt| saver.monitor.needs_pause(attempt));
        let warning = saver.monitor.warning().map(str::to_owned);
        if warning != saver.warning {
            self.set_progress(warning.as_deref());
            warning.iter().for_each(|warning| self.logs.note(warning));
        }
        self.saver = Some(Saver { warning, ..saver });
        let Some(attempt) = attempt else { return };
        let _ = std::fs::remove_file(self.folder.path(CAPTURED));
        self.hold(self.lapsed, needs_pause);
        match (self.fork_packer(attempt), &mut self.saver) {
            (Ok(packer), Some(saver)) => saver.packer = Some(packer),
            (result, _) => self.attempt_ended(result.map(|_| None)),
        }
    }

    fn fork_packer(&self, attempt: Attempt) -> io::Result<(Pid, PipeReader)> {
        let saver = self.saver.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let ((errors, mut theirs), pids) = (io::pipe()?, self.pids());
        let Some(pid) = sys::fork()? else {
            sys::exit_after(|| {
                let saved = sys::close_all_but(theirs.as_raw_fd()).and_then(|()| {
                    // Without root, this process is in the run's PID namespace.
                    nix::sys::prctl::set_dumpable(false)?;
                    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;

                    let checkpoints = saver.monitor.checkpoints();
                    if !self.paused {
                        return checkpoints.stage(attempt, &|| pids.list());
                    }
                    // If this fails, the run continues when the packer has exited.
                    let resume = || drop(std::fs::write(self.folder.path(CAPTURED), ""));
                    checkpoints.stage_paused(attempt, &|| pids.list(), &resume)
                });
                let (code, text) = match saved {
                    Ok(None) => return 0,
                    Ok(Some(busy)) => (BUSY, busy.display().to_string()),
                    Err(error) => (1, error.to_string()),
                };
                let _ = theirs.write_all(text.as_bytes());
                code
            })
        };
        Ok((pid, errors))
    }

    /// Call this when the packer has been reaped.
    pub(super) fn packer_exited(&mut self, status: WaitStatus) {
        let Some((_, mut errors)) = self.saver.as_mut().and_then(|saver| saver.packer.take()) else { return };
        let mut text = String::new();
        let _ = errors.read_to_string(&mut text);
        self.attempt_ended(match status {
            WaitStatus::Exited(_, 0) => Ok(None),
            WaitStatus::Exited(_, BUSY) => Ok(Some(text.into())),
            WaitStatus::Signaled(_, signal, _) => {
                Err(io::Error::other(format!("the process that packs it got {signal}")))
            }
            _ => Err(io::Error::other(text)),
        });
    }

    fn attempt_ended(&mut self, result: io::Result<Option<PathBuf>>) {
        self.hold(self.lapsed, false);
        if let Some(saver) = &mut self.saver {
            saver.monitor.attempt_ended(result, clock::boot_ms());
        }
    }

    fn abandon_attempt(&mut self) {
        if let Some((packer, _)) = self.saver.as_mut().and_then(|saver| saver.packer.take()) {
            let _ = kill(packer, Signal::SIGKILL);
            let _ = waitpid(packer, None);
        }
    }

    /// Call this before signalling the run's processes. Abandons the current attempt, and notes the files that the
    /// signal may leave incomplete.
    pub(super) fn interrupt_checkpoints(&mut self) {
        self.abandon_attempt();
        let Some(mut saver) = self.saver.take_if(|_| self.step == Step::Command) else { return };
        saver.monitor.before_signal(&self.pids().list(), self.kill_at_ms.is_some_and(|at| clock::boot_ms() >= at));
        self.saver = Some(saver);
    }

    /// Call this as soon as the main process has exited.
    pub(super) fn end_periodic_checkpoints(&mut self) {
        self.abandon_attempt();
        let Some(saver) = &mut self.saver else { return };
        saver.monitor.exited(Duration::ZERO, matches!(self.status, Some(WaitStatus::Exited(_, 0))));
        self.hold(self.lapsed, false);
        self.set_progress(None);
    }

    /// Call this after all the run's processes have ended. `others` is the ending of the ranks that share the folder.
    pub(super) fn save_final_checkpoint(&mut self, others: Ending) {
        let ending = match self.status {
            Some(_) if self.cause.is_none() && self.limits.interrupted_a_process() => Ending::Crashed,
            Some(WaitStatus::Exited(_, code)) => Ending::of(Some(code), None, &self.logs.tails()),
            Some(WaitStatus::Signaled(_, signal, _)) => Ending::of(None, Some(signal as i32), ""),
            _ => return,
        };
        let ending = adapter_files::shared::worse_ending(ending, others);

        let began_ms = clock::boot_ms();
        if let Some(note) = self.saver.as_mut().and_then(|saver| saver.monitor.finish(ending)) {
            self.logs.note(&note);
        }
        self.final_save_ms = clock::boot_ms() - began_ms;
    }
}
