//! The supervisor's event loop: logs, time limit, lease and control messages.

use super::{Step, Supervision, notify_node};
use crate::command::termination::{self, Termination};
use crate::local::clock;
use crate::local::folder::{Control, NoticeState};
use crate::local::pids::RunPids;
use adapter_files::checkpoint::Outputs;
use adapter_files::limits::FROZEN_MS_MAX;
use adapter_files::limits::Limit;
use cpi::reason::{Reason, ReasonCode};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::time::{TimeSpec, TimeValLike as _};
use nix::sys::timerfd::{Expiration, TimerSetTimeFlags};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::io;
use std::os::fd::AsFd;

/// The grace period of a transfer, in which it can abort a multipart upload.
const TRANSFER_GRACE_MS: u64 = 2000;

impl Supervision<'_> {
    /// Runs the event loop until the current step's process exits.
    pub(super) fn wait_for_child(&mut self) -> io::Result<WaitStatus> {
        loop {
            self.reap();
            if let Some(status) = self.exited.take() {
                return Ok(status);
            }
            self.turn(None)?;
        }
    }

    /// Waits for the next event, at most until `until_ms`, and handles it.
    pub(super) fn turn(&mut self, until_ms: Option<u64>) -> io::Result<()> {
        let outputs = self.followed_outputs().cloned();
        let rest = outputs.as_ref().map(Outputs::rest).filter(|rest| !rest.is_zero());
        let rested_ms = rest.map(|rest| clock::boot_ms() + rest.as_millis() as u64 + 1);
        let outputs = outputs.filter(|_| rest.is_none());
        self.arm(until_ms.into_iter().chain(rested_ms).min())?;

        let own = [self.signals.as_fd(), self.control.as_fd(), self.timer.as_fd()];
        let sources = own.into_iter().chain(self.logs.sources()).chain(self.reports.iter().map(AsFd::as_fd));
        let sources = sources.chain(outputs.iter().filter_map(Outputs::descriptor).map(AsFd::as_fd));
        let mut fds: Vec<_> = sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        drop(fds);
        outputs.iter().for_each(Outputs::notice);
        while let Ok(Some(_)) = self.signals.read_signal() {}
        let _ = self.timer.wait();
        if self.logs.pump() {
            self.output_ms = clock::boot_ms();
        }
        self.read_reports();
        self.beat_shared_folder();
        self.bind_sockets_if_due()?;
        self.handle_control();
        self.reap();
        if self.exited.is_none() {
            self.handle_time();
        }
        Ok(())
    }

    fn arm(&self, until_ms: Option<u64>) -> io::Result<()> {
        let lease = (self.record.request.freeze_on_lapse && !self.lapsed).then_some(self.lease_until_ms);
        // Nothing else matters once a kill is scheduled.
        let next = self.kill_at_ms.unwrap_or_else(|| {
            let optional = lease.into_iter().chain(self.checkpoint_due_ms());
            optional.fold(self.time_limit_ms.min(self.limits_due_ms()), u64::min)
        });
        let is_terminating = self.kill_at_ms.is_some() && !self.termination.is_over();
        let next = if is_terminating { next.min(clock::boot_ms() + termination::POLL_MS) } else { next };
        let next = next.min(self.bind_at_ms.unwrap_or(u64::MAX));
        let at = next.min(until_ms.unwrap_or(u64::MAX)).clamp(1, i64::MAX.unsigned_abs() / 2_000_000);
        let at = TimeSpec::milliseconds(at.cast_signed());
        Ok(self.timer.set(Expiration::OneShot(at), TimerSetTimeFlags::TFD_TIMER_ABSTIME)?)
    }

    fn handle_time(&mut self) {
        let now = clock::boot_ms();
        if let Some(at) = self.kill_at_ms {
            if now < at {
                let mut termination = std::mem::take(&mut self.termination);
                termination.advance(|| self.interrupt_checkpoints());
                self.termination = termination;
            } else {
                if self.step == Step::Command && self.grace_ms > 0 && self.termination.is_waiting() {
                    self.report(Limit::GracePeriod);
                }
                self.kill_all();
                // Any survivors are stuck in the kernel; retry after a delay.
                self.kill_at_ms = Some(now + 100);
            }
        } else if now >= self.time_limit_ms {
            let step = match self.step {
                Step::Download => "while it fetched its inputs",
                Step::Command => "",
                Step::Upload => "while it sent its outputs",
            };
            self.report(Limit::Time);
            self.stop(Reason::new(ReasonCode::TimeLimit, step), self.time_limit_grace_ms());
        } else {
            if self.record.request.freeze_on_lapse && now >= self.lease_until_ms {
                self.set_lapsed(true);
            }
            self.poll_limits(now);
            self.checkpoint_if_due(now);
        }
    }

    /// Handles pending control messages from the node.
    pub(super) fn handle_control(&mut self) {
        let mut buffer = [0; 256];
        while let Ok(count) = self.control.recv(&mut buffer) {
            if let Ok(control) = serde_json::from_slice(&buffer[..count]) {
                self.apply(control);
            }
        }
    }

    pub(super) fn apply(&mut self, control: Control) {
        match control {
            Control::Renew { ttl_ms } => {
                self.lease_until_ms = clock::boot_ms().saturating_add(ttl_ms);
                self.set_lapsed(false);
            }
            Control::Cancel { grace_ms } => {
                self.cancelled = true;
                self.stop(Reason::new(ReasonCode::Cancelled, "by its owner"), grace_ms);
            }
            Control::Extend { limit_ms } => self.raise_time_limit(limit_ms),
            Control::Release => {}
        }
    }

    pub(super) fn pids(&self) -> RunPids<'_> {
        // The ranks of a shared folder have one user id, and their workers may share a machine.
        let uid = self.record.uid.filter(|_| !adapter_contract::has_shared_folder(&self.record.request));
        RunPids { group: self.group.as_ref(), uid, descent: self.namespaces.descent(self.packer()) }
    }

    fn set_lapsed(&mut self, lapsed: bool) {
        if lapsed == self.lapsed {
            return;
        }
        // Frozen time does not count towards the time limit, which still ends a run that is never renewed.
        if lapsed {
            self.frozen_until_ms = clock::boot_ms() + FROZEN_MS_MAX;
            self.time_limit_ms = self.time_limit_ms.saturating_add(FROZEN_MS_MAX);
        } else {
            self.time_limit_ms -= self.frozen_until_ms.saturating_sub(clock::boot_ms());
        }
        self.hold(lapsed, self.paused);
        // A node that is down misses the notice, and would charge for the time until it renews the lease.
        let marker = self.folder.path(crate::local::folder::LAPSED);
        let _ = if lapsed { std::fs::write(marker, "") } else { std::fs::remove_file(marker) };
        // Until the command starts, the run's state stays `starting`.
        if self.step != Step::Download {
            notify_node(self.name, if lapsed { NoticeState::Frozen } else { NoticeState::Running });
        }
    }

    /// Keeps the run's processes frozen while its lease has lapsed or it is paused for a checkpoint.
    pub(super) fn hold(&mut self, lapsed: bool, paused: bool) {
        let was_frozen = self.lapsed || self.paused;
        (self.lapsed, self.paused) = (lapsed, paused);
        match (was_frozen, lapsed || paused) {
            (false, true) => {
                self.stopped = self.group.as_mut().is_none_or(|group| group.freeze().is_err());
                if self.stopped {
                    self.pids().signal(Signal::SIGSTOP);
                }
            }
            (true, false) if self.stopped => self.pids().signal(Signal::SIGCONT),
            (true, false) => self.group.iter().for_each(|group| group.thaw()),
            _ => {}
        }
    }

    /// Sends SIGTERM, then SIGKILL after `grace_ms`. The first cause is kept.
    pub(super) fn stop(&mut self, cause: Reason, grace_ms: u64) {
        self.note_asked_grace(grace_ms);

        let grace_ms = if self.step == Step::Command { grace_ms } else { grace_ms.min(TRANSFER_GRACE_MS) };
        let at = clock::boot_ms().saturating_add(grace_ms);
        if self.kill_at_ms.is_none_or(|earlier| at < earlier) {
            self.grace_ms = grace_ms;
        }
        if let Some(earlier) = self.kill_at_ms {
            self.kill_at_ms = Some(earlier.min(at));
            return;
        }
        self.cause.get_or_insert(cause);
        self.kill_at_ms = Some(at);
        if grace_ms == 0 {
            return self.kill_all();
        }
        self.interrupt_checkpoints();
        self.termination = Termination::begin(&self.pids().list());
        self.hold(false, false);
    }

    /// Kills the run's processes.
    pub(super) fn kill_all(&mut self) {
        self.read_counters();
        self.interrupt_checkpoints();
        // A transfer process may not have joined the cgroup yet.
        if let Some(child) = self.child {
            let _ = kill(child, Signal::SIGKILL);
        }
        self.killed = true;
        self.stuck = !self.pids().kill_all();
        self.hold(false, false);
    }

    /// Lets the next step start processes after those of the previous one were stopped.
    pub(super) fn reopen(&mut self) {
        if let Some(group) = self.group.as_ref().filter(|_| self.killed) {
            group.reopen(self.processes_max());
        }
        (self.killed, self.kill_at_ms, self.termination) = (false, None, Termination::default());
    }

    pub(super) fn reap(&mut self) {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(status @ (WaitStatus::Exited(pid, _) | WaitStatus::Signaled(pid, ..))) => {
                    if Some(pid) == self.child {
                        (self.child, self.exited) = (None, Some(status));
                    } else if Some(pid) == self.packer() {
                        self.packer_exited(status);
                    }
                }
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(_) => {}
            }
        }
    }
}
