//! Enforces the limits that are polled, and reports what any limit did to a run: in its log, and in its reason if it
//! fails.

use super::{Step, Supervision};
use crate::local::group::RunGroup;
use crate::local::memory::{Resident, system_v_bytes};
use crate::local::supervisor::child::open_files_max;
use crate::local::supervisor::scratch::{SCAN_INTERVAL_MS, allowance};
use crate::local::supervisor::view;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::signal::Signal;
use nix::sys::wait::WaitStatus;
use std::collections::BTreeMap;
use std::time::Duration;

/// Memory poll interval if no cgroup limits memory.
const MEMORY_POLL_MS: u64 = 200;
/// How long to search for a file that has reached the size limit, after a success and after a failure.
const SEARCH_BUDGETS: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(500)];
/// What programs print when a system call fails because of a limit. The kernel counts none of these.
const SYMPTOMS: [(Limit, &[&str]); 3] = [
    (Limit::FileSize, &["file too large", "file size limit exceeded"]),
    (Limit::OpenFiles, &["too many open files"]),
    (Limit::Processes, &["cannot fork", "fork: retry", "can't start new thread", "unable to create native thread"]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Limit {
    Memory,
    FileSize,
    Processes,
    OpenFiles,
}

/// The limits that a run has reached, each with its report, and the times of the next polls.
pub(super) struct Limits {
    reached: BTreeMap<Limit, String>,
    memory_poll_ms: u64,
    scan_ms: u64,
}

impl Limits {
    pub fn new(now_ms: u64) -> Self {
        Self { reached: BTreeMap::new(), memory_poll_ms: now_ms + MEMORY_POLL_MS, scan_ms: now_ms + SCAN_INTERVAL_MS }
    }

    pub fn killed_for_memory(&self) -> bool {
        self.reached.contains_key(&Limit::Memory)
    }

    /// Whether the kernel stopped a process without warning, perhaps in the middle of writing a file.
    pub fn interrupted_a_process(&self) -> bool {
        self.killed_for_memory() || self.reached.contains_key(&Limit::FileSize)
    }

    /// Appends the reports to the detail of a failure, unless its code says the same.
    pub fn explain(&self, reason: Reason) -> Reason {
        let reports =
            self.reached.iter().filter(|(limit, _)| (**limit, reason.code) != (Limit::Memory, ReasonCode::Oom));
        Reason::new(reason.code, reports.fold(reason.detail.clone(), |detail, (_, report)| detail + "; " + report))
    }
}

impl Supervision<'_> {
    fn polls_memory(&self) -> bool {
        self.record.request.need.memory_bytes > 0 && !(self.group.is_some() && self.launch.controllers.limits_memory())
    }

    /// The time at which [`Self::poll_limits`] next has work.
    pub(super) fn limits_due_ms(&self) -> u64 {
        if self.polls_memory() { self.limits.scan_ms.min(self.limits.memory_poll_ms) } else { self.limits.scan_ms }
    }

    pub(super) fn poll_limits(&mut self, now_ms: u64) {
        if self.polls_memory() && now_ms >= self.limits.memory_poll_ms {
            self.limits.memory_poll_ms = now_ms + MEMORY_POLL_MS;
            let memory_bytes = self.record.request.need.memory_bytes;
            if let Some(held) = self.memory_over(memory_bytes) {
                return self.stop(Reason::new(ReasonCode::Oom, format!("{held} bytes of {memory_bytes}")), 0);
            }
        }
        if now_ms < self.limits.scan_ms {
            return;
        }
        self.limits.scan_ms = now_ms + SCAN_INTERVAL_MS;
        // An upload writes nothing, and must be possible after the command has filled its storage.
        if self.step == Step::Upload {
            return;
        }
        self.read_counters();
        let pids = self.pids().list_quickly();
        let found = self.scratch.count_step(|| pids.clone());
        if let Some(folder) = self.scratch.unread() {
            let (name, folder) = (self.name, folder.display());
            eprintln!("run-supervisor {name}: {folder} cannot be read and is not counted in the run's disk usage");
        }
        if let Some(bytes) = found {
            let asked = self.record.request.need.storage_bytes;
            let detail =
                format!("SIGKILL: {bytes} bytes on the disk with its inputs and /tmp, storage is {asked} bytes");
            self.stop(Reason::new(ReasonCode::KilledBySignal, detail), 0);
        }
    }

    /// Returns the memory that the run holds, if it is more than `limit`.
    fn memory_over(&mut self, limit: u64) -> Option<u64> {
        let pids = self.pids().list_quickly();
        let mut named = self.scratch.take_memory_files();
        // Without namespaces, or while a transfer enters them, these would be the whole machine's.
        if self.launch.sandbox.has_namespaces() && self.step == Step::Command {
            named += system_v_bytes() + pids.iter().find_map(|pid| shm_bytes(*pid)).unwrap_or(0);
        }
        // Segments and memory files may be mapped as well, and must not count twice.
        let over = |Resident { private, shared }| Some(private + shared.max(named)).filter(|held| *held > limit);
        over(Resident::at_most(&pids))?;
        // A fork or exit during one measurement can make it count a page twice.
        over(Resident::of(&pids))?;
        over(Resident::of(&self.pids().list_quickly()))
    }

    pub(super) fn oom_kills(&self) -> u64 {
        self.group.as_ref().map_or(0, RunGroup::oom_kills)
    }

    /// Reads the cgroup's counters. Call this before killing the run, which sets its process limit to 0.
    pub(super) fn read_counters(&mut self) {
        if self.step != Step::Command || self.killed {
            return;
        }
        if self.oom_kills() > 0 {
            self.report(Limit::Memory);
        }
        if self.group.as_ref().is_some_and(|group| group.refused_forks() > 0) {
            self.report(Limit::Processes);
        }
    }

    /// Looks for the traces of limits after the command has ended.
    pub(super) fn examine_limits(&mut self) {
        const SHELL_XFSZ: i32 = 128 + Signal::SIGXFSZ as i32;
        let failed = !matches!(self.status, Some(WaitStatus::Exited(_, 0)));
        if matches!(self.status, Some(WaitStatus::Signaled(_, Signal::SIGXFSZ, _) | WaitStatus::Exited(_, SHELL_XFSZ)))
            || self.scratch.has_full_file(&self.record.request, SEARCH_BUDGETS[usize::from(failed)])
        {
            self.report(Limit::FileSize);
        }
        if failed {
            let output = self.logs.tails().to_lowercase();
            let counted = self.group.is_some() && self.launch.controllers.limits_processes();
            for (limit, texts) in SYMPTOMS {
                if !(limit == Limit::Processes && counted) && texts.iter().any(|text| output.contains(text)) {
                    self.report(limit);
                }
            }
        }
    }

    fn report(&mut self, limit: Limit) {
        if self.limits.reached.contains_key(&limit) {
            return;
        }
        let request = &self.record.request;
        let report = match limit {
            Limit::Memory => format!(
                "a process was killed at the `memory` limit of {} bytes, which includes /dev/shm",
                request.need.memory_bytes
            ),
            Limit::FileSize => format!("a file reached the `storage` limit of {} bytes", allowance(request)),
            Limit::Processes => {
                format!("the run reached the limit of {} processes and threads", self.launch.settings.processes_max)
            }
            Limit::OpenFiles => format!("a process ran out of open files; the region allows {}", open_files_max()),
        };
        self.logs.note(&report);
        self.limits.reached.insert(limit, report);
    }
}

/// The bytes in the `/dev/shm` of a process.
fn shm_bytes(pid: i32) -> Option<u64> {
    let usage = nix::sys::statvfs::statvfs(&*format!("/proc/{pid}/root{}", view::SHM)).ok()?;
    Some((usage.blocks() - usage.blocks_free()) * usage.fragment_size())
}
