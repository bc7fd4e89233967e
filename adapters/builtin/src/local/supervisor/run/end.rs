//! Finishes a run: collects outputs and writes the result.

use super::{Supervision, notify_node};
use crate::local::folder::NoticeState;
use crate::local::group::RunGroup;
use crate::local::supervisor::sys;
use crate::local::{clock, folder};
use adapter_contract::contract::{RunEnd, Usage};
use adapter_files::outputs::report::KEEP_UPLOADS_VARIABLE;
use adapter_files::outputs::{Collected, Ending, TemporaryFolder};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use nix::sys::wait::{WaitStatus, waitpid};
use std::io;

impl Supervision<'_> {
    /// Call this after the last step.
    pub(super) fn finish(&mut self, upload_failure: Option<Reason>) -> io::Result<()> {
        self.reap();
        for warning in self.volumes.iter().filter_map(|volume| volume.count_finally()) {
            self.logs.note(&warning);
        }
        if let Some(init) = self.namespaces.close() {
            // Do not wait for a process that is stuck in the kernel.
            if !self.stuck {
                let _ = waitpid(init, None);
            }
            // As root of its user namespace, this process could collect outputs that the node cannot read.
            sys::drop_capabilities()?;
        }
        let end = self.end(upload_failure);
        self.logs.drain();
        let written = self.folder.write_end(&end);
        // Delete the cgroup before notifying the node, since a new run may then reuse the name.
        if let Some(group) = &self.group {
            group.delete();
        }
        notify_node(self.name, NoticeState::Ended);
        written
    }

    pub(super) fn ending(&self) -> Ending {
        let (request, [work, archives]) =
            (&self.record.request, [folder::WORK, folder::OUTPUTS].map(|name| self.folder.path(name)));
        let mut ending = Ending::new(work, archives, request.outputs.clone(), &self.record.options);
        ending.rank = self.rank;
        ending.layers = self.layers.clone();
        ending.killed = self.leftovers.clone();
        ending.temporary = vec![
            TemporaryFolder::tmp(self.folder.path(folder::TMP)),
            TemporaryFolder::var_tmp(self.folder.path(folder::VAR_TMP)),
        ];
        ending.in_chunks = self.record.moves_chunks();
        ending.keeps_uploads = request.env.contains_key(KEEP_UPLOADS_VARIABLE);
        ending.volumes = request.volumes.iter().map(|volume| volume.path.clone()).collect();
        // A run may have overrun its storage before it was stopped, and links and overlapping outputs count twice.
        ending.file_bytes_max = self.scratch.bytes_max().saturating_mul(4);
        ending
    }

    fn end(&mut self, upload_failure: Option<Reason>) -> RunEnd {
        // Packing the checkpoint and the outputs is not charged. Zero would mean that the time is unknown.
        let charged_ms = clock::boot_ms().saturating_sub(self.started_ms + self.final_save_ms);
        let wall_ms = if self.status.is_some() { charged_ms.max(1) } else { 0 };

        let (exit_code, signal) = match self.status {
            Some(WaitStatus::Exited(_, code)) => (Some(code), None),
            Some(WaitStatus::Signaled(_, signal, _)) => (None, Some(signal as i32)),
            _ => (None, None),
        };
        let failure = self.cause.clone().or_else(|| self.command_failure());

        let collected = if self.status.is_some() {
            let mut ending = self.ending();
            (ending.failure, ending.limits) = (failure, self.limits.hits());
            (ending.upload_failure, ending.upload_events) = (upload_failure, std::mem::take(&mut self.upload_events));
            ending.collect()
        } else {
            Collected { failure, ..Collected::default() }
        };
        collected.warnings.iter().for_each(|warning| self.logs.note(warning));
        let reason = collected.failure.map(|reason| self.limits.explain(reason));
        let (cpu_ms, resident_peak) = children_usage();
        let memory_peak_bytes = self.group.as_ref().and_then(RunGroup::memory_peak).unwrap_or(resident_peak);
        let usage = Usage { wall_ms, cpu_ms, memory_peak_bytes };
        RunEnd { exit_code, signal, reason, usage, outputs: collected.found }
    }

    fn command_failure(&self) -> Option<Reason> {
        Some(match self.status? {
            WaitStatus::Exited(_, 0) => return None,
            _ if self.limits.killed_for_memory() => ReasonCode::Oom.into(),
            WaitStatus::Signaled(_, signal, _) => Reason::new(ReasonCode::KilledBySignal, signal.as_str()),
            WaitStatus::Exited(_, code) => {
                let hint = adapter_files::start::hint(code, &self.logs.tails()).map(|hint| format!("; {hint}"));
                Reason::new(ReasonCode::ExitNonzero, format!("exit code {code}{}", hint.unwrap_or_default()))
            }
            _ => return None,
        })
    }
}

impl Drop for Supervision<'_> {
    fn drop(&mut self) {
        if self.child.is_some() || (self.status.is_some() && !self.killed && self.step == super::Step::Command) {
            // The supervisor itself failed; do not leave the run's processes unsupervised.
            self.kill_all();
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
