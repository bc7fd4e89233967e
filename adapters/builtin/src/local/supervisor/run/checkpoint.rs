//! Saves a run's checkpoints. Periodic ones are packed by a child process, so that the supervisor stays responsive.

use super::{Step, Supervision};
use crate::local::supervisor::{sys, view};
use crate::local::{clock, folder};
use adapter_files::checkpoint::{Attempt, Checkpoints, Outcome, Schedule};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use std::io::{self, PipeReader, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

/// The packer's exit code if the folder is being written.
const BUSY: i32 = 2;

/// The checkpoint state of a run.
pub(super) struct Saver {
    checkpoints: Checkpoints,
    schedule: Schedule,
    /// The process of the current attempt, and the pipe to which it writes an error.
    packer: Option<(Pid, PipeReader)>,
    /// The last attempt's error, so that a lasting one is logged once.
    error: String,
}

impl Supervision<'_> {
    /// Call this just before the command starts.
    pub(super) fn begin_checkpoints(&mut self) {
        let Some(checkpoint) = &self.record.options.checkpoint else { return };
        let work = self.folder.path(folder::WORK);
        let inside = if self.launch.sandbox.has_namespaces() { Path::new(view::WORK) } else { &work };
        let checkpoints =
            Checkpoints::new(&work, checkpoint, &self.folder.0, self.scratch.bytes_max()).mounted_at(inside);
        // The first attempt reports the same error.
        let _ = checkpoints.skip_current();
        let schedule = Schedule::new(checkpoint.every_ms, clock::boot_ms());
        self.saver = Some(Saver { checkpoints, schedule, packer: None, error: String::new() });
    }

    pub(super) fn packer(&self) -> Option<Pid> {
        self.saver.as_ref()?.packer.as_ref().map(|(pid, _)| *pid)
    }

    /// The time of the next attempt, unless one is in progress or the command is ending.
    pub(super) fn checkpoint_due_ms(&self) -> Option<u64> {
        let running = self.step == Step::Command && self.child.is_some() && self.kill_at_ms.is_none();
        self.saver.as_ref().filter(|saver| running && saver.packer.is_none()).map(|saver| saver.schedule.due_ms())
    }

    pub(super) fn checkpoint_if_due(&mut self, now_ms: u64) {
        let due = self.checkpoint_due_ms().and(self.saver.as_ref());
        let Some(attempt) = due.and_then(|saver| saver.schedule.attempt(now_ms)) else { return };
        self.hold(self.lapsed, attempt != Attempt::Live);
        match (self.fork_packer(attempt), &mut self.saver) {
            (Ok(packer), Some(saver)) => saver.packer = Some(packer),
            (result, _) => self.attempt_ended(false, result.err().map(|error| error.to_string()).unwrap_or_default()),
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
                    saver.checkpoints.save(attempt, &|| pids.list())
                });
                match saved {
                    Ok(Outcome::Busy(_)) => BUSY,
                    Ok(_) => 0,
                    Err(error) => {
                        let _ = theirs.write_all(error.to_string().as_bytes());
                        1
                    }
                }
            })
        };
        Ok((pid, errors))
    }

    /// Call this when the packer has been reaped.
    pub(super) fn packer_exited(&mut self, status: WaitStatus) {
        let Some((_, mut errors)) = self.saver.as_mut().and_then(|saver| saver.packer.take()) else { return };
        let mut error = String::new();
        let _ = errors.read_to_string(&mut error);
        if let WaitStatus::Signaled(_, signal, _) = status {
            error = format!("the process that packs it got {signal}");
        }
        self.attempt_ended(matches!(status, WaitStatus::Exited(_, BUSY)), error);
    }

    fn attempt_ended(&mut self, busy: bool, error: String) {
        self.hold(self.lapsed, false);
        let Some(saver) = &mut self.saver else { return };
        saver.schedule.finished(busy, clock::boot_ms());
        if !error.is_empty() && error != saver.error {
            self.logs.note(&format!("failed to save the checkpoint: {error}"));
        }
        saver.error = error;
    }

    /// Call this before signalling the run's processes. Abandons the current attempt, and notes the files that the
    /// signal may leave incomplete.
    pub(super) fn interrupt_checkpoints(&mut self) {
        let Some(mut saver) = self.saver.take() else { return };
        if let Some((packer, _)) = saver.packer.take() {
            let _ = kill(packer, Signal::SIGKILL);
            let _ = waitpid(packer, None);
        }
        saver.checkpoints.before_signal(&self.pids().list());
        self.saver = Some(saver);
    }

    /// Call this if the run did not succeed, after all its processes have ended.
    pub(super) fn save_final_checkpoint(&mut self) {
        let Some(saver) = self.saver.as_ref().filter(|_| self.status.is_some()) else { return };
        // If the supervisor ended the run, it has noted which files were open.
        match saver.checkpoints.save_final(self.cause.is_none() && self.limits.interrupted_a_process()) {
            Ok(Outcome::Busy(path)) => {
                self.logs.note(&format!("no checkpoint was saved at the end, because {path:?} may be incomplete"));
            }
            Ok(_) => {}
            Err(error) => self.logs.note(&format!("failed to save the checkpoint: {error}")),
        }
    }
}
