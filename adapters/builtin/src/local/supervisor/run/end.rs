//! Finishes a run: kills leftover processes, collects outputs and writes the result.

use super::{Supervision, notify_node};
use crate::local::folder::NoticeState;
use crate::local::group::RunGroup;
use crate::local::supervisor::sys;
use crate::local::{clock, folder, outputs};
use adapter_contract::contract::{RunEnd, Usage};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::{Signal, kill};
use nix::sys::time::TimeValLike as _;
use nix::sys::wait::{WaitStatus, waitpid};
use std::io;

impl Supervision<'_> {
    /// Call this after the main process has exited.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.reap();
        let all_dead = self.pids().kill_all();
        if let Some(init) = self.namespaces.close() {
            // Do not wait for a process that is stuck in the kernel.
            if all_dead {
                let _ = waitpid(init, None);
            }
            // As root of its user namespace, this process could collect outputs that the node cannot read.
            sys::drop_capabilities()?;
        }
        self.reap();
        for log in &mut self.logs {
            log.drain();
        }
        let end = self.end();
        let written = self.folder.write_end(&end);
        // Delete the cgroup before notifying the node, since a new run may then reuse the name.
        if let Some(group) = &self.group {
            group.delete();
        }
        notify_node(self.name, NoticeState::Ended);
        written
    }

    fn end(&self) -> RunEnd {
        let (exit_code, signal) = match self.status {
            Some(WaitStatus::Exited(_, code)) => (Some(code), None),
            Some(WaitStatus::Signaled(_, signal, _)) => (None, Some(signal)),
            _ => (None, None),
        };
        let request = &self.record.request;
        let (outputs, missing) =
            outputs::collect(&self.folder.path(folder::WORK), &request.outputs, self.scratch.bytes_max());
        let failed = exit_code != Some(0);
        let oom_kills = if failed { self.group.as_ref().map_or(0, RunGroup::oom_kills) } else { 0 };
        let reason = self.cause.clone().or_else(|| {
            if failed && oom_kills > 0 {
                Some(Reason::new(ReasonCode::Oom, format!("limit {} bytes", request.need.memory_bytes)))
            } else if let Some(signal) = signal {
                Some(Reason::new(ReasonCode::KilledBySignal, signal.as_str()))
            } else if failed {
                Some(Reason::new(ReasonCode::ExitNonzero, format!("exit code {}", exit_code.unwrap_or(-1))))
            } else if missing.is_empty() {
                None
            } else {
                Some(Reason::new(ReasonCode::OutputMissing, missing.join("; ")))
            }
        });
        let (cpu_ms, resident_peak) = children_usage();
        let memory_peak_bytes = self.group.as_ref().and_then(RunGroup::memory_peak).unwrap_or(resident_peak);
        let wall_ms = clock::boot_ms().saturating_sub(self.started_ms);
        let usage = Usage { wall_ms, cpu_ms, memory_peak_bytes };
        RunEnd { exit_code, signal: signal.map(|signal| signal as i32), reason, usage, outputs }
    }
}

impl Drop for Supervision<'_> {
    fn drop(&mut self) {
        if self.status.is_none() {
            // The supervisor itself failed; do not leave the run's processes unsupervised.
            let _ = kill(self.main, Signal::SIGKILL);
            self.pids().kill_all();
        }
    }
}

/// CPU time in ms and peak resident bytes of all reaped children.
fn children_usage() -> (u64, u64) {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_CHILDREN) else { return (0, 0) };
    let cpu = usage.user_time() + usage.system_time();
    let cpu_ms = u64::try_from(cpu.num_milliseconds()).unwrap_or(0);
    (cpu_ms, u64::try_from(usage.max_rss()).unwrap_or(0) * 1024)
}
