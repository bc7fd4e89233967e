//! A run's cgroup, on v1 or v2: limits, the OOM kill count, and the list of the run's processes.

use super::Warning;
use adapter_machine::internal::{Grant, cgroup as devices};
use cgroups_rs::CgroupPid;
use cgroups_rs::fs::hierarchies;
use cgroups_rs::fs::{Cgroup, Controller, MaxValue};
use cgroups_rs::fs::{cpu::CpuController, freezer::FreezerController, memory::MemController, pid::PidController};
use cpi::resource::Quantity;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The CFS bandwidth period, in us.
const CPU_PERIOD_US: u64 = 100_000;
/// The shortest quota that the kernel takes, in us.
const CPU_QUOTA_US_MIN: u64 = 1_000;

/// Which controllers can be used here.
#[derive(Debug, Clone)]
pub struct Controllers {
    parent: String,
    v2: bool,
    names: Vec<String>,
}

fn io_error(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

impl Controllers {
    /// Detects which of memory, cpu and pids are usable under `parent`, by creating a trial cgroup for each.
    pub fn detect(parent: &str) -> Self {
        let v2 = hierarchies::auto().v2();
        let names = ["memory", "cpu", "pids"]
            .iter()
            .map(|name| (*name).to_owned())
            .filter(|name| {
                let trial = format!("{parent}/.trial-{}", std::process::id());
                let made =
                    Cgroup::new_with_specified_controllers(hierarchies::auto(), &trial, Some(vec![name.clone()]));
                // v1 silently omits a controller that is not mounted; v2 may not delegate it.
                made.is_ok_and(|group| {
                    let usable = group.exists()
                        && group.subsystems().iter().all(|sub| {
                            let path = sub.to_controller().path().to_owned();
                            path.join(if v2 { format!("{name}.max") } else { "cgroup.procs".to_owned() }).exists()
                        });
                    let _ = group.delete();
                    usable
                })
            })
            .collect();
        Self { parent: parent.to_owned(), v2, names }
    }

    /// Whether a run can have a group at all.
    pub fn is_usable(&self) -> bool {
        !self.names.is_empty()
    }

    /// Whether memory is limited by the kernel.
    pub fn limits_memory(&self) -> bool {
        self.names.iter().any(|name| name == "memory")
    }

    /// Whether processor time is limited by the kernel.
    pub fn limits_cpu(&self) -> bool {
        self.names.iter().any(|name| name == "cpu")
    }

    /// Whether the number of processes is limited by the cgroup.
    pub fn limits_processes(&self) -> bool {
        self.names.iter().any(|name| name == "pids")
    }

    /// A one-line summary for health notes.
    pub fn describe(&self) -> String {
        if self.is_usable() {
            format!("cgroup v{}: {}", if self.v2 { 2 } else { 1 }, self.names.join(", "))
        } else {
            "no cgroup is writable: limits are enforced by rlimits and by polling memory".to_owned()
        }
    }

    /// The limits that the kernel cannot enforce here, if any.
    pub(crate) fn gap(&self) -> Option<Warning> {
        let problem = match (self.limits_cpu(), self.limits_memory()) {
            (true, true) => return None,
            (false, true) => "runs can exceed their CPU limit: no cpu cgroup is writable",
            (true, false) => "runs can exceed their memory limit, which is only polled: no memory cgroup is writable",
            (false, false) => {
                "runs can exceed their CPU limit, and their memory limit, which is only polled: no cpu or memory cgroup \
                is writable"
            }
        };
        let fix = if nix::unistd::geteuid().is_root() {
            "mount /sys/fs/cgroup writable with the cpu and memory controllers, and check `adapters.local.cgroup`"
        } else if self.v2 {
            "run the node as root, as the packaged service does; or set Delegate=yes and DelegateSubgroup=node in its \
            systemd unit, and `adapters.local.cgroup` to \"system.slice/causeway.service/runs\""
        } else {
            "run the node as root, as the packaged service does; or give its user the cgroup `adapters.local.cgroup` \
            under /sys/fs/cgroup/{cpu,memory,pids,freezer} (on cgroup v2, Delegate=yes in its systemd unit)"
        };
        Some(Warning::new(problem, fix))
    }

    /// A handle to the cgroup of `run`, which need not exist yet.
    pub fn group_of(&self, run: &str) -> Option<RunGroup> {
        self.is_usable().then(|| RunGroup::load(self, run))
    }
}

/// The group of one run.
#[derive(Debug)]
pub struct RunGroup {
    path: String,
    v2: bool,
    group: Cgroup,
    /// v1 only: made when first needed, because few runs are ever frozen.
    freezer: Option<Cgroup>,
}

impl RunGroup {
    fn load(controllers: &Controllers, run: &str) -> Self {
        let path = format!("{}/{run}", controllers.parent);
        let mut names = controllers.names.clone();
        if controllers.v2 {
            names.push("freezer".to_owned());
        }
        let group = Cgroup::load_with_specified_controllers(hierarchies::auto(), &path, names);
        Self { path, v2: controllers.v2, group, freezer: None }
    }

    /// Makes the group and sets its limits. A group left by a dead supervisor is taken over.
    pub fn create(&self, controllers: &Controllers, need: &Quantity, processes_max: u32) -> io::Result<()> {
        // A hierarchy that was unmounted after its detection is left out without an error.
        if self.group.subsystems().len() < controllers.names.len() {
            return Err(io::Error::other(format!("a controller is no longer mounted ({})", controllers.describe())));
        }
        self.create_unlimited(controllers)?;
        if let Some(memory) = self.group.controller_of::<MemController>() {
            let bytes = i64::try_from(need.memory_bytes.max(1 << 20)).unwrap_or(i64::MAX);
            memory.set_limit(bytes).map_err(io_error)?;
            // The file is missing if swap accounting is off; then only memory is limited.
            let _ = memory.set_memswap_limit(if self.v2 { 0 } else { bytes });
        }
        if let Some(cpu) = self.group.controller_of::<CpuController>() {
            let quota = (need.cpu_milli.saturating_mul(CPU_PERIOD_US) / 1000).max(CPU_QUOTA_US_MIN);
            let quota = i64::try_from(quota).unwrap_or(i64::MAX / 1000);
            cpu.set_cfs_quota_and_period(Some(quota), Some(CPU_PERIOD_US)).map_err(io_error)?;
        }
        if let Some(pids) = self.group.controller_of::<PidController>() {
            pids.set_pid_max(MaxValue::Value(i64::from(processes_max))).map_err(io_error)?;
        }
        Ok(())
    }

    /// Makes the group without limits.
    pub fn create_unlimited(&self, controllers: &Controllers) -> io::Result<()> {
        if !self.v2 {
            return self.group.create().map_err(io_error);
        }
        // `freezer` is not a controller in v2 and must not be requested.
        Cgroup::new_with_specified_controllers(hierarchies::auto(), &self.path, Some(controllers.names.clone()))
            .map(drop)
            .map_err(io_error)
    }

    /// Moves a process into the group.
    pub fn add(&self, pid: i32) -> io::Result<()> {
        self.group.add_task_by_tgid(CgroupPid::from(u64::from(pid.unsigned_abs()))).map_err(io_error)
    }

    /// Moves this process, which must have one thread, into the group.
    pub(crate) fn enter(&self) -> io::Result<()> {
        if self.v2 {
            return self.add(nix::unistd::getpid().as_raw());
        }
        // A thread that moves only itself needs no lock against all forks on the machine, which waits for RCU.
        let mut folders = self.group.subsystems().iter().map(|sub| sub.to_controller().path());
        folders.try_for_each(|folder| std::fs::write(folder.join("tasks"), "0"))
    }

    /// Keeps this process and its children from the accelerators that `grant` lacks, where cgroup v1 can.
    pub(crate) fn restrict_devices(&self, grant: &Grant) -> io::Result<()> {
        devices::enter(&self.path, grant)
    }

    /// Files into which a process writes its id to enter the group.
    pub fn procs_files(&self) -> Vec<PathBuf> {
        self.group.subsystems().iter().map(|sub| sub.to_controller().path().join("cgroup.procs")).collect()
    }

    /// The processes in the group.
    pub fn pids(&self) -> Vec<i32> {
        let Some(sub) = self.group.subsystems().first() else { return Vec::new() };
        sub.to_controller().procs().iter().filter_map(|pid| i32::try_from(pid.pid).ok()).collect()
    }

    /// Allows no new process, so that a kill is final.
    pub fn close(&self) {
        if let Some(pids) = self.group.controller_of::<PidController>() {
            let _ = pids.set_pid_max(MaxValue::Value(0));
        }
    }

    /// Undoes [`Self::close`].
    pub fn reopen(&self, processes_max: u32) {
        if let Some(pids) = self.group.controller_of::<PidController>() {
            let _ = pids.set_pid_max(MaxValue::Value(i64::from(processes_max)));
        }
    }

    /// The number of processes and threads that the group's limit has refused.
    pub fn refused_forks(&self) -> u64 {
        self.group.controller_of::<PidController>().and_then(|pids| pids.get_pid_events().ok()).unwrap_or(0)
    }

    /// The group's folder in each hierarchy, with that hierarchy's mount point.
    pub(crate) fn folders(&self) -> Vec<(PathBuf, PathBuf)> {
        let depth = std::path::Path::new(self.path.trim_start_matches('/')).components().count();
        let folders = self.group.subsystems().iter().map(|sub| sub.to_controller().path());
        let mut folders: Vec<_> =
            folders.filter_map(|folder| Some((folder.to_owned(), folder.ancestors().nth(depth)?.to_owned()))).collect();
        folders.sort();
        folders.dedup();
        folders
    }

    /// Atomically kills all processes in the group. Does nothing on v1.
    pub fn kill(&self) {
        if self.v2 {
            let _ = self.group.kill();
        }
    }

    /// Stops everything in the group. On v1 the run's processes are moved into a frozen group, until none is left outside.
    pub fn freeze(&mut self) -> io::Result<()> {
        if self.v2 {
            let freezer = self.group.controller_of::<FreezerController>().ok_or(io::ErrorKind::Unsupported)?;
            return freezer.freeze().map_err(io_error);
        }
        let cgroup =
            Cgroup::new_with_specified_controllers(hierarchies::auto(), &self.path, Some(vec!["freezer".to_owned()]))
                .map_err(io_error)?;
        let freezer = cgroup.controller_of::<FreezerController>().ok_or(io::ErrorKind::Unsupported)?;
        freezer.freeze().map_err(io_error)?;
        let mut moved = std::collections::BTreeSet::new();
        loop {
            let fresh: Vec<i32> = self.pids().into_iter().filter(|pid| moved.insert(*pid)).collect();
            if fresh.is_empty() {
                break;
            }
            for pid in fresh {
                // it may have ended meanwhile
                let _ = cgroup.add_task_by_tgid(CgroupPid::from(u64::from(pid.unsigned_abs())));
            }
        }
        self.freezer = Some(cgroup);
        Ok(())
    }

    /// Resumes all processes in the group.
    pub fn thaw(&self) {
        let cgroup = self.freezer.as_ref().unwrap_or(&self.group);
        if let Some(freezer) = cgroup.controller_of::<FreezerController>() {
            let _ = freezer.thaw();
        }
    }

    fn memory_file(&self, name: &str) -> Option<String> {
        let memory = self.group.controller_of::<MemController>()?;
        std::fs::read_to_string(Controller::path(memory).join(name)).ok()
    }

    /// The number of OOM kills in the group.
    pub fn oom_kills(&self) -> u64 {
        let Some(text) = self.memory_file(if self.v2 { "memory.events" } else { "memory.oom_control" }) else {
            return 0;
        };
        text.lines()
            .filter_map(|line| line.split_once(' '))
            .find(|(key, _)| *key == "oom_kill")
            .and_then(|(_, count)| count.trim().parse().ok())
            .unwrap_or(0)
    }

    /// The memory in use, without cached files.
    pub(crate) fn memory_held(&self) -> Option<u64> {
        let text = self.memory_file("memory.stat")?;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        Some(field(if self.v2 { "anon " } else { "rss " })? + field("shmem ").unwrap_or(0))
    }

    /// Peak memory use, in bytes.
    pub fn memory_peak(&self) -> Option<u64> {
        self.memory_file(if self.v2 { "memory.peak" } else { "memory.max_usage_in_bytes" })?.trim().parse().ok()
    }

    /// Removes the group, which must be empty. Retries briefly while the kernel releases exited processes.
    pub fn delete(&self) {
        for cgroup in self.freezer.iter().chain([&self.group]) {
            for _ in 0..50 {
                let gone: Vec<PathBuf> = cgroup
                    .subsystems()
                    .iter()
                    .map(|sub| sub.to_controller().path().to_owned())
                    .filter(|path| path.exists() && std::fs::remove_dir(path).is_err() && path.exists())
                    .collect();
                if gone.is_empty() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(2));
            }
        }
        let _ = std::fs::remove_dir(devices::folder(&self.path));
    }

    /// Adopts a freezer group created by an earlier process, so that it is also thawed and removed.
    pub fn adopt_freezer(&mut self) {
        if !self.v2 {
            let cgroup =
                Cgroup::load_with_specified_controllers(hierarchies::auto(), &self.path, vec!["freezer".to_owned()]);
            if cgroup.exists() {
                self.freezer = Some(cgroup);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_refused_if_its_controllers_have_vanished() {
        let controllers = Controllers { parent: "causeway".to_owned(), v2: false, names: vec!["vanished".to_owned()] };
        let error = controllers.group_of("run").unwrap().create(&controllers, &Quantity::default(), 1).unwrap_err();
        assert!(error.to_string().contains("no longer mounted"), "{error}");
    }
}
