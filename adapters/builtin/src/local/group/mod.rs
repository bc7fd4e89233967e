//! A run's cgroup, on v1 or v2: limits, the OOM kill count, and the list of the run's processes.

mod cgroupfs;

use super::Warning;
use adapter_machine::{Grant, cgroup as devices};
use cgroupfs::{Cgroup, FREEZER};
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

impl Controllers {
    /// Detects which of memory, cpu and pids are usable under `parent`, by creating a trial cgroup for each.
    pub fn detect(parent: &str) -> Self {
        let v2 = cgroupfs::is_v2();
        let trial_path = format!("{parent}/.trial-{}", std::process::id());

        let mut names = Vec::new();
        for name in ["memory", "cpu", "pids"] {
            let trial = Cgroup::locate(v2, &trial_path, &[name]);

            // On v2 the folder can be created even if the controller is not delegated.
            let file = if v2 { format!("{name}.max") } else { "cgroup.procs".to_owned() };
            if trial.create().is_ok() && trial.folder(name).is_some_and(|folder| folder.path.join(file).exists()) {
                names.push(name.to_owned());
            }
            trial.remove();
        }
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
        let mut names: Vec<&str> = controllers.names.iter().map(String::as_str).collect();
        if controllers.v2 {
            names.push(FREEZER);
        }
        let group = Cgroup::locate(controllers.v2, &path, &names);
        Self { path, v2: controllers.v2, group, freezer: None }
    }

    /// Makes the group and sets its limits. A group left by a dead supervisor is taken over.
    pub fn create(&self, controllers: &Controllers, need: &Quantity, processes_max: u32) -> io::Result<()> {
        self.create_unlimited(controllers)?;

        if let Some(memory) = self.group.folder("memory") {
            let bytes = need.memory_bytes.clamp(1 << 20, i64::MAX.unsigned_abs()).to_string();
            memory.write(if self.v2 { "memory.max" } else { "memory.limit_in_bytes" }, &bytes)?;

            // The file is missing if swap accounting is off; then only memory is limited.
            let _ = if self.v2 {
                memory.write("memory.swap.max", "0")
            } else {
                memory.write("memory.memsw.limit_in_bytes", &bytes)
            };
        }

        if let Some(cpu) = self.group.folder("cpu") {
            let quota = (need.cpu_milli.saturating_mul(CPU_PERIOD_US) / 1000).max(CPU_QUOTA_US_MIN);
            if self.v2 {
                cpu.write("cpu.max", &format!("{quota} {CPU_PERIOD_US}"))?;
            } else {
                cpu.write("cpu.cfs_quota_us", &quota.to_string())?;
                cpu.write("cpu.cfs_period_us", &CPU_PERIOD_US.to_string())?;
            }
        }

        self.limit_processes(processes_max)
    }

    /// Makes the group without limits.
    pub fn create_unlimited(&self, controllers: &Controllers) -> io::Result<()> {
        // A hierarchy that was unmounted after its detection has no folder.
        if controllers.names.iter().any(|name| self.group.folder(name).is_none()) {
            return Err(io::Error::other(format!("a controller is no longer mounted ({})", controllers.describe())));
        }
        self.group.create()
    }

    fn limit_processes(&self, processes_max: u32) -> io::Result<()> {
        self.group.folder("pids").map_or(Ok(()), |pids| pids.write("pids.max", &processes_max.to_string()))
    }

    /// Moves a process into the group.
    pub fn add(&self, pid: i32) -> io::Result<()> {
        self.group.add(pid)
    }

    /// Moves this process, which must have one thread, into the group.
    pub(crate) fn enter(&self) -> io::Result<()> {
        if self.v2 {
            return self.add(nix::unistd::getpid().as_raw());
        }
        // A thread that moves only itself needs no lock against all forks on the machine, which waits for RCU.
        self.group.folders.iter().try_for_each(|folder| folder.write("tasks", "0"))
    }

    /// Keeps this process and its children from the accelerators that `grant` lacks, where cgroup v1 can.
    pub(crate) fn restrict_devices(&self, grant: &Grant) -> io::Result<()> {
        devices::enter(&self.path, grant)
    }

    /// Files into which a process writes its id to enter the group.
    pub fn procs_files(&self) -> Vec<PathBuf> {
        self.group.folders.iter().map(|folder| folder.path.join("cgroup.procs")).collect()
    }

    /// The processes in the group.
    pub fn pids(&self) -> Vec<i32> {
        let listed = self.group.folders.first().and_then(|folder| folder.read("cgroup.procs").ok());
        listed.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Allows no new process, so that a kill is final.
    pub fn close(&self) {
        let _ = self.limit_processes(0);
    }

    /// Undoes [`Self::close`].
    pub fn reopen(&self, processes_max: u32) {
        let _ = self.limit_processes(processes_max);
    }

    /// The number of processes and threads that the group's limit has refused.
    pub fn refused_forks(&self) -> u64 {
        let events = self.group.folder("pids").and_then(|pids| pids.read("pids.events").ok());
        events.and_then(|text| counter(&text, "max")).unwrap_or(0)
    }

    /// The group's folder in each hierarchy, with that hierarchy's mount point.
    pub(crate) fn folders(&self) -> Vec<(PathBuf, PathBuf)> {
        let mut folders: Vec<_> =
            self.group.folders.iter().map(|folder| (folder.path.clone(), folder.root.clone())).collect();
        folders.sort();
        folders.dedup();
        folders
    }

    /// Atomically kills all processes in the group. Does nothing on v1.
    pub fn kill(&self) {
        if self.v2
            && let Some(folder) = self.group.folders.first()
        {
            let _ = folder.write("cgroup.kill", "1");
        }
    }

    /// Stops everything in the group. On v1 the run's processes are moved into a frozen group, until none is left outside.
    pub fn freeze(&mut self) -> io::Result<()> {
        if self.v2 {
            return self.group.folder(FREEZER).ok_or(io::ErrorKind::Unsupported)?.write("cgroup.freeze", "1");
        }

        let cgroup = Cgroup::locate(false, &self.path, &[FREEZER]);
        cgroup.create()?;
        cgroup.folder(FREEZER).ok_or(io::ErrorKind::Unsupported)?.write("freezer.state", "FROZEN")?;

        let mut moved = std::collections::BTreeSet::new();
        loop {
            let fresh: Vec<i32> = self.pids().into_iter().filter(|pid| moved.insert(*pid)).collect();
            if fresh.is_empty() {
                break;
            }
            for pid in fresh {
                // it may have ended meanwhile
                let _ = cgroup.add(pid);
            }
        }
        self.freezer = Some(cgroup);
        Ok(())
    }

    /// Resumes all processes in the group.
    pub fn thaw(&self) {
        let cgroup = self.freezer.as_ref().unwrap_or(&self.group);
        if let Some(freezer) = cgroup.folder(FREEZER) {
            let _ =
                if self.v2 { freezer.write("cgroup.freeze", "0") } else { freezer.write("freezer.state", "THAWED") };
        }
    }

    fn memory_file(&self, name: &str) -> Option<String> {
        self.group.folder("memory")?.read(name).ok()
    }

    /// The number of OOM kills in the group.
    pub fn oom_kills(&self) -> u64 {
        let events = self.memory_file(if self.v2 { "memory.events" } else { "memory.oom_control" });
        events.and_then(|text| counter(&text, "oom_kill")).unwrap_or(0)
    }

    /// The memory in use, without cached files.
    pub(crate) fn memory_held(&self) -> Option<u64> {
        let text = self.memory_file("memory.stat")?;
        Some(counter(&text, if self.v2 { "anon" } else { "rss" })? + counter(&text, "shmem").unwrap_or(0))
    }

    /// Peak memory use, in bytes.
    pub fn memory_peak(&self) -> Option<u64> {
        self.memory_file(if self.v2 { "memory.peak" } else { "memory.max_usage_in_bytes" })?.trim().parse().ok()
    }

    /// Removes the group, which must be empty. Retries briefly while the kernel releases exited processes.
    pub fn delete(&self) {
        for cgroup in self.freezer.iter().chain([&self.group]) {
            for _ in 0..50 {
                if cgroup.remove() {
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
            let cgroup = Cgroup::locate(false, &self.path, &[FREEZER]);
            if cgroup.folder(FREEZER).is_some_and(|folder| folder.path.exists()) {
                self.freezer = Some(cgroup);
            }
        }
    }
}

/// The value of `key` in a file whose lines are `KEY VALUE`.
fn counter(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.parse().ok())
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
