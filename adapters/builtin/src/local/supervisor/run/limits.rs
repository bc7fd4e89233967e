//! Enforces the limits that are polled, and reports what any limit did to a run: in its log, and in its reason if it
//! fails.

use super::{Step, Supervision};
use crate::command::load::ProcessLoad;
use crate::local::folder;
use crate::local::group::RunGroup;
use crate::local::memory::{Resident, system_v_bytes};
use crate::local::supervisor::LaunchSettings;
use crate::local::supervisor::child::open_files_max;
use crate::local::supervisor::pressure::DiskPressure;
use crate::local::supervisor::scratch::{SCAN_INTERVAL_MS, allowance, file_bytes_max};
use crate::local::supervisor::view;
use crate::local::supervisor::volumes::RunVolume;
use adapter_contract::contract::RunRequest;
use adapter_files::limits::{Limit, LimitHit, LimitsHit, SAVING_GRACE_MS, refused_write_advice};
use adapter_files::log::LogLimit;
use adapter_files::space::Ledger;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::signal::Signal;
use nix::sys::wait::WaitStatus;
use std::time::Duration;

/// Memory poll interval if no cgroup limits memory.
const MEMORY_POLL_MS: u64 = 200;
/// Interval between samples of the run's usage.
const SAMPLE_MS: u64 = 4000;
/// How long to search for a file that has reached the size limit, after a success and after a failure.
const SEARCH_BUDGETS: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(500)];
/// Half of the process ids that the kernel provides for each core by default.
const PROCESSES_PER_CORE: u64 = 512;
/// An operator who sets `processes_max` below this default wants a fixed limit.
const PROCESSES_DEFAULT: u32 = 4096;
/// The highest `processes_max` that can be configured.
const PROCESSES_MAX: u64 = 1_000_000;

/// A run's limit of processes and threads.
pub(super) fn processes_max(configured: u32, cpu_milli: u64) -> u32 {
    let by_cores = (cpu_milli / 1000 * PROCESSES_PER_CORE).min(PROCESSES_MAX) as u32;
    if configured < PROCESSES_DEFAULT { configured } else { configured.max(by_cores) }
}

/// The limit on a run's logs.
pub(super) fn log_limit(settings: &LaunchSettings, request: &RunRequest) -> LogLimit {
    let limit = LogLimit::new(settings.log_bytes_max, allowance(request));
    LogLimit { free_bytes_min: settings.region_free_bytes_min, ..limit }
}

/// The limits that a run has reached, and the times of the next polls.
pub(super) struct Limits {
    reached: LimitsHit,
    memory_poll_ms: u64,
    scan_ms: u64,
    sample_ms: u64,
    load: ProcessLoad,
    pressure: DiskPressure,
}

impl Limits {
    pub fn new(now_ms: u64) -> Self {
        Self {
            reached: LimitsHit::default(),
            memory_poll_ms: now_ms + MEMORY_POLL_MS,
            scan_ms: now_ms + SCAN_INTERVAL_MS,
            sample_ms: now_ms,
            load: ProcessLoad::default(),
            pressure: DiskPressure::default(),
        }
    }

    pub fn killed_for_memory(&self) -> bool {
        self.reached.contains(Limit::Memory)
    }

    /// Whether the kernel stopped a process without warning, perhaps in the middle of writing a file.
    pub fn interrupted_a_process(&self) -> bool {
        self.killed_for_memory() || self.reached.contains(Limit::FileSize)
    }

    pub fn hits(&self) -> Vec<LimitHit> {
        self.reached.hits()
    }

    /// Appends the limits to the detail of a failure.
    pub fn explain(&self, reason: Reason) -> Reason {
        self.reached.explain(reason)
    }
}

impl Supervision<'_> {
    pub(super) fn processes_max(&self) -> u32 {
        processes_max(self.launch.settings.processes_max, self.record.request.need.cpu_milli)
    }

    pub(super) fn time_limit_grace_ms(&self) -> u64 {
        let (options, default_ms) = (&self.record.options, self.launch.settings.time_limit_grace_ms);
        let saves = self.record.request.need.chip_milli > 0 || options.checkpoint.is_some();
        options.grace_ms.unwrap_or(if saves { default_ms.max(SAVING_GRACE_MS) } else { default_ms })
    }

    /// Call this for each order to stop, so that the advice after a kill knows whether the task's own time was granted.
    pub(super) fn note_asked_grace(&mut self, ordered_ms: u64) {
        let at_shutdown = || self.folder.path(folder::INTERRUPTED).exists().then_some(SAVING_GRACE_MS);
        let own_ms = self.record.options.grace_ms.or_else(at_shutdown).unwrap_or(0);

        self.limits.reached.note_asked_grace(ordered_ms.max(own_ms));
    }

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
            if self.memory_over(self.record.request.need.memory_bytes).is_some() {
                self.report(Limit::Memory);
                return self.stop(ReasonCode::Oom.into(), 0);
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
        if self.runs_workspace() {
            self.poll_folders(&pids);
        } else {
            self.stop_if_overfull(&pids);
        }
        self.logs.set_file_bytes(self.scratch.own_bytes(&self.record.request));
        if now_ms >= self.limits.sample_ms {
            self.limits.sample_ms = now_ms + SAMPLE_MS;
            self.write_sample(&pids);
        }
        if let Some(folder) = self.scratch.unread() {
            let (name, folder) = (self.name, folder.display());
            eprintln!("run-supervisor {name}: {folder} cannot be read and is not counted in the run's disk usage");
        }
        self.poll_disk_pressure();
        self.poll_inodes();
    }

    /// Performs one counting step in each folder.
    fn stop_if_overfull(&mut self, pids: &[i32]) {
        if let Some(why) = self.volumes.iter_mut().find_map(RunVolume::count_step).filter(|_| self.cause.is_none()) {
            // Unlike its storage, the run's volume may have been filled by another, so it may still save its work.
            self.stop(Reason::new(ReasonCode::KilledBySignal, why), self.time_limit_grace_ms());
        }
        if self.scratch.count_step(|| pids.to_vec()).is_some() {
            self.report(Limit::Storage);
            self.stop(Reason::new(ReasonCode::KilledBySignal, "SIGKILL"), 0);
        }
    }

    fn poll_disk_pressure(&mut self) {
        let floor = self.launch.settings.region_free_bytes_min;
        if floor == 0 || self.cause.is_some() {
            return;
        }
        let Ok(free_bytes) = Ledger::of(&self.launch.runs_dir).free_bytes() else { return };

        let used_bytes = self.scratch.counted_bytes().unwrap_or(0);
        if self.limits.pressure.poll(used_bytes, floor.saturating_sub(free_bytes)) {
            let why = "the run's files have filled the disk of the region's node, whose pool offers more storage than is free";
            self.stop(Reason::new(ReasonCode::DiskFull, why), self.time_limit_grace_ms());
        }
    }

    /// Writes what `Adapter::usage` returns, apart from the chips.
    fn write_sample(&mut self, pids: &[i32]) {
        let mut sample = self.limits.load.sample(pids);
        sample.memory_bytes = self.group.as_ref().and_then(RunGroup::memory_held).or(sample.memory_bytes);
        sample.disk_bytes = self.scratch.counted_bytes();
        let _ = folder::write_json(&self.folder.0, folder::USAGE, &sample);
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
        if self.logs.is_cut() {
            let is_cap = log_limit(&self.launch.settings, &self.record.request).is_cap();
            self.report(if is_cap { Limit::Log } else { Limit::LogStorage });
        }
        if failed {
            let mounts = self.record.options.mounts.iter().filter(|mount| !mount.writable);
            let paths: Vec<&str> = mounts.map(|mount| mount.path.as_str()).collect();
            if let Some(advice) = refused_write_advice(&self.logs.tails(), &paths) {
                self.logs.note(&advice);
            }

            let counted = self.group.is_some() && self.launch.controllers.limits_processes();
            for limit in Limit::suggested_by(&self.logs.tails()) {
                // What is measured needs no guess.
                let is_measured = limit == Limit::Storage || (limit == Limit::Processes && counted);
                if !is_measured {
                    self.report(limit);
                }
            }
        }
    }

    pub(super) fn report(&mut self, limit: Limit) {
        let request = &self.record.request;
        let value = match limit {
            Limit::Memory | Limit::SharedMemory => Some(request.need.memory_bytes),
            Limit::Storage | Limit::LogStorage => Some(allowance(request)),
            Limit::FileSize => Some(file_bytes_max(request)),
            Limit::Processes => Some(self.processes_max().into()),
            Limit::OpenFiles => Some(open_files_max()),
            Limit::Time => Some(request.max_runtime_ms),
            Limit::Log => Some(self.launch.settings.log_bytes_max),
            Limit::GracePeriod => Some(self.grace_ms),
            _ => None,
        };
        if let Some(line) = self.limits.reached.record(limit, value) {
            self.logs.note(&line);
        }
    }
}

/// The bytes in the `/dev/shm` of a process.
fn shm_bytes(pid: i32) -> Option<u64> {
    let usage = nix::sys::statvfs::statvfs(&*format!("/proc/{pid}/root{}", view::SHM)).ok()?;
    Some((usage.blocks() - usage.blocks_free()) * usage.fragment_size())
}

#[cfg(test)]
mod tests {
    use super::processes_max;

    #[test]
    fn the_process_limit_grows_with_the_cores_unless_the_operator_lowered_it() {
        let cases = [(4096, 100), (4096, 96_000), (100, 96_000), (4096, u64::MAX)];
        assert_eq!(cases.map(|(configured, milli)| processes_max(configured, milli)), [4096, 49_152, 100, 1_000_000]);
    }
}
