//! The supervisor's event loop: logs, time limit, lease, memory and disk limits, and control messages.

use super::{Supervision, notify_node};
use crate::local::folder::{Control, NoticeState};
use crate::local::memory::{Resident, system_v_bytes};
use crate::local::pids::RunPids;
use crate::local::supervisor::logs::LogPump;
use crate::local::supervisor::scratch::SCAN_INTERVAL_MS;
use crate::local::{clock, folder};
use cpi::reason::{Reason, ReasonCode};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::time::{TimeSpec, TimeValLike as _};
use nix::sys::timerfd::{Expiration, TimerSetTimeFlags};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::io;
use std::os::fd::AsFd as _;

/// Memory poll interval if no cgroup limits memory.
const MEMORY_POLL_MS: u64 = 200;

impl Supervision<'_> {
    /// Runs the event loop until the main process exits.
    pub(super) fn watch(&mut self) -> io::Result<()> {
        // A cancellation may have arrived between checking the file and binding the socket.
        if let Ok(Control::Cancel { grace_ms }) = folder::read_json(&self.folder.path(folder::CANCEL)) {
            self.stop(ReasonCode::Cancelled, "by its owner", grace_ms);
        }
        self.reap();
        while self.status.is_none() {
            self.arm()?;
            let mut fds = vec![
                PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
                PollFd::new(self.control.as_fd(), PollFlags::POLLIN),
                PollFd::new(self.timer.as_fd(), PollFlags::POLLIN),
            ];
            fds.extend(self.logs.iter().filter_map(LogPump::source).map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
            match poll(&mut fds, PollTimeout::NONE) {
                Ok(_) | Err(nix::errno::Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
            drop(fds);
            while let Ok(Some(_)) = self.signals.read_signal() {}
            let _ = self.timer.wait();
            for log in &mut self.logs {
                log.pump();
            }
            self.handle_control();
            self.reap();
            if self.status.is_none() {
                self.judge_time();
            }
        }
        Ok(())
    }

    fn arm(&self) -> io::Result<()> {
        let lease = (self.record.request.freeze_on_lapse && !self.frozen).then_some(self.lease_until_ms);
        // The time limit no longer matters once a kill is scheduled.
        let limit = self.kill_at_ms.is_none().then_some(self.time_limit_ms);
        let memory_poll = (!self.limits_memory()).then(|| clock::boot_ms() + MEMORY_POLL_MS);
        let scratch = self.kill_at_ms.is_none().then_some(self.scratch_check_ms);
        let next = [lease, limit, self.kill_at_ms, memory_poll, scratch].into_iter().flatten().min();
        match next {
            Some(at) => {
                let at = TimeSpec::milliseconds(i64::try_from(at.max(1)).unwrap_or(i64::MAX / 2_000_000));
                self.timer.set(Expiration::OneShot(at), TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
            }
            None => self.timer.unset()?,
        }
        Ok(())
    }

    fn limits_memory(&self) -> bool {
        self.group.is_some() && self.launch.controllers.limits_memory()
    }

    fn memory_held(&mut self) -> u64 {
        let Resident { private, shared } = Resident::of(&self.pids().list_quickly());
        // Without an IPC namespace, the segments would be those of the whole machine.
        let segments = if self.launch.sandbox.has_namespaces() { system_v_bytes() } else { 0 };
        // Segments and memory files may be mapped as well, and must not count twice.
        private + shared.max(segments + self.scratch.take_memory_files())
    }

    fn judge_time(&mut self) {
        let now = clock::boot_ms();
        if self.kill_at_ms.is_some_and(|at| now >= at) {
            self.pids().kill_all();
            // Any survivors are stuck in the kernel; retry after a delay.
            self.kill_at_ms = Some(now + 100);
        } else if self.kill_at_ms.is_none() && now >= self.time_limit_ms {
            let detail = format!("{} ms", self.record.request.max_runtime_ms);
            self.stop(ReasonCode::TimeLimit, &detail, self.launch.settings.time_limit_grace_ms);
        } else if self.record.request.freeze_on_lapse && !self.frozen && now >= self.lease_until_ms {
            self.freeze();
        }
        let memory_bytes = self.record.request.need.memory_bytes;
        if !self.limits_memory() && memory_bytes > 0 && self.kill_at_ms.is_none() {
            let held = self.memory_held();
            if held > memory_bytes {
                self.cause = Some(Reason::new(ReasonCode::Oom, format!("{held} bytes of {memory_bytes}")));
                self.kill_at_ms = Some(now);
                self.pids().kill_all();
            }
        }
        if self.kill_at_ms.is_none() && now >= self.scratch_check_ms {
            self.scratch_check_ms = now + SCAN_INTERVAL_MS;
            let pids = RunPids { group: self.group.as_ref(), uid: self.record.uid, descent: self.namespaces.descent() };
            let found = self.scratch.count_step(|| pids.list_quickly());
            if let Some(folder) = self.scratch.unread() {
                let folder = folder.display();
                eprintln!(
                    "run-supervisor {}: {folder} cannot be read and is not counted in the run's disk usage",
                    self.name
                );
            }
            if let Some(bytes) = found {
                let asked = self.record.request.need.storage_bytes;
                let detail = format!("SIGKILL: {bytes} bytes on the disk with its inputs, storage is {asked} bytes");
                self.stop(ReasonCode::KilledBySignal, &detail, 0);
            }
        }
    }

    /// Handles pending control messages from the node.
    fn handle_control(&mut self) {
        let mut buffer = [0; 256];
        while let Ok(count) = self.control.recv(&mut buffer) {
            match serde_json::from_slice(&buffer[..count]) {
                Ok(Control::Renew { ttl_ms }) => {
                    self.lease_until_ms = clock::boot_ms().saturating_add(ttl_ms);
                    self.thaw(true);
                }
                Ok(Control::Cancel { grace_ms }) => self.stop(ReasonCode::Cancelled, "by its owner", grace_ms),
                Err(_) => {}
            }
        }
    }

    pub(super) fn pids(&self) -> RunPids<'_> {
        RunPids { group: self.group.as_ref(), uid: self.record.uid, descent: self.namespaces.descent() }
    }

    fn freeze(&mut self) {
        if let Some(group) = &mut self.group {
            self.stopped = group.freeze().is_err();
        } else {
            self.stopped = true;
        }
        if self.stopped {
            self.pids().signal(Signal::SIGSTOP);
        }
        self.frozen = true;
        notify_node(self.name, NoticeState::Frozen);
    }

    fn thaw(&mut self, notify: bool) {
        if !self.frozen {
            return;
        }
        if self.stopped {
            self.pids().signal(Signal::SIGCONT);
        } else if let Some(group) = &self.group {
            group.thaw();
        }
        self.frozen = false;
        self.stopped = false;
        if notify {
            notify_node(self.name, NoticeState::Running);
        }
    }

    /// Sends SIGTERM, then SIGKILL after `grace_ms`. The first cause is kept.
    fn stop(&mut self, code: ReasonCode, detail: &str, grace_ms: u64) {
        let at = clock::boot_ms().saturating_add(grace_ms);
        if self.cause.is_some() {
            self.kill_at_ms = self.kill_at_ms.map(|earlier| earlier.min(at));
            return;
        }
        self.cause = Some(Reason::new(code, detail));
        self.kill_at_ms = Some(at);
        if grace_ms > 0 {
            self.pids().signal(Signal::SIGTERM);
        } else {
            self.pids().kill_all();
        }
        self.thaw(false);
        // Do not freeze the run again while it exits.
        self.lease_until_ms = u64::MAX;
    }

    pub(super) fn reap(&mut self) {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(status) if status.pid() == Some(self.main) => {
                    if matches!(status, WaitStatus::Exited(..) | WaitStatus::Signaled(..)) {
                        self.status = Some(status);
                    }
                }
                Ok(_) => {}
            }
        }
    }
}
