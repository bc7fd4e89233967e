//! Finds, signals and kills a run's processes: by cgroup, else by user id, else by ancestry.

use super::group::RunGroup;
use super::memory::Resident;
use adapter_contract::contract::RunKey;
use cpi::task::job::{CURRENT_TASK_VARIABLE, TASK_VARIABLE};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum rounds of listing and killing before giving up on unkillable processes.
const KILL_ROUNDS: usize = 50;

/// The ways to identify a run's processes.
pub struct RunPids<'a> {
    /// The run's cgroup, if it has one.
    pub group: Option<&'a RunGroup>,
    /// The run's own user id, if it has one.
    pub uid: Option<u32>,
    /// The fallback if there is neither.
    pub descent: Descent<'a>,
}

/// How to identify a run's processes without a cgroup or user id.
pub enum Descent<'a> {
    /// They descend from this supervisor, a subreaper.
    Of(i32),
    /// Like `Of`, without the supervisor's own helper processes.
    Except {
        /// The supervisor.
        supervisor: i32,
        /// Process 1 of the run's PID namespace. Its descendants belong to the run.
        init: Option<i32>,
        /// Processes whose descendants do not belong to the run either.
        helpers: [Option<i32>; 2],
    },
    /// Like `Of`, without the processes of a runner's sandbox.
    Sandboxed {
        /// The runner.
        runner: i32,
        /// Processes whose descendants belong to the run.
        parents: [Option<i32>; 3],
        /// A process whose descendants do not.
        uplink: Option<i32>,
    },
    /// The supervisor is dead: match the run's task and fence in each process's initial environment. Misses processes
    /// that were started without them.
    Marked(&'a RunKey),
}

impl RunPids<'_> {
    /// Lists the processes, using the cheapest method available.
    pub fn list(&self) -> Vec<i32> {
        if let Some(group) = self.group {
            return group.pids();
        }
        if let Some(uid) = self.uid {
            return by_uid(uid);
        }
        match self.descent {
            Descent::Of(supervisor) => descendants(supervisor),
            Descent::Except { supervisor, init, helpers } => except(descendants, supervisor, &[init], &helpers),
            Descent::Sandboxed { runner, parents, uplink } => except(descendants, runner, &parents, &[uplink]),
            Descent::Marked(key) => marked(key),
        }
    }

    /// A cheaper `list` for monitoring. With a live supervisor it follows child lists instead of scanning all
    /// processes, and may miss a process that starts or exits meanwhile.
    pub fn list_quickly(&self) -> Vec<i32> {
        let followed = |of| listed_descendants(of).unwrap_or_else(|| descendants(of));
        match (self.group, &self.descent) {
            (None, Descent::Of(supervisor)) if self.uid.is_none() => followed(*supervisor),
            (None, Descent::Except { supervisor, init, helpers }) => except(followed, *supervisor, &[*init], helpers),
            (None, Descent::Sandboxed { runner, parents, uplink }) => except(followed, *runner, parents, &[*uplink]),
            _ => self.list(),
        }
    }

    /// Sends `signal` to each process once.
    pub fn signal(&self, signal: Signal) {
        for pid in self.list() {
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Kills all the processes, including forks in progress. The caller must reap its own zombies. Returns whether
    /// none is left.
    pub fn kill_all(&self) -> bool {
        let Some(group) = self.group else {
            // A process in the middle of an exec shows no environment, so one empty list is not conclusive.
            let mut empty_lists = if matches!(self.descent, Descent::Marked(_)) { 5 } else { 1 };
            // SIGSTOP first, so that the processes cannot fork faster than they are listed.
            for _ in 0..KILL_ROUNDS {
                let living = self.list();
                if living.is_empty() {
                    empty_lists -= 1;
                    if empty_lists == 0 {
                        return true;
                    }
                }
                for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
                    for pid in &living {
                        let _ = kill(Pid::from_raw(*pid), signal);
                    }
                }
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
            return false;
        };
        if group.pids().is_empty() {
            return true;
        }
        group.close();
        group.kill();
        for _ in 0..KILL_ROUNDS {
            let living = group.pids();
            if living.is_empty() {
                return true;
            }
            for pid in living {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            group.thaw();
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        false
    }
}

/// Memory held by these processes, in bytes: anonymous and shared memory, but no cached files.
pub fn resident_bytes(pids: &[i32]) -> u64 {
    let resident = Resident::of(pids);
    resident.private + resident.shared
}

fn except(
    below: impl Fn(i32) -> Vec<i32>,
    supervisor: i32,
    parents: &[Option<i32>],
    helpers: &[Option<i32>],
) -> Vec<i32> {
    let mut pids = below(supervisor);
    let helpers = helpers.iter().flatten().flat_map(|helper| below(*helper).into_iter().chain([*helper]));
    let helpers: Vec<i32> = helpers.collect();
    pids.retain(|pid| !parents.contains(&Some(*pid)) && !helpers.contains(pid));
    pids
}

fn stats() -> impl Iterator<Item = (procfs::process::Process, procfs::process::Stat)> {
    procfs::process::all_processes().into_iter().flatten().flatten().filter_map(|process| {
        let stat = process.stat().ok()?;
        // Skip zombies.
        (stat.state != 'Z' && stat.state != 'X').then_some((process, stat))
    })
}

fn by_uid(uid: u32) -> Vec<i32> {
    stats().filter(|(process, _)| process.uid().is_ok_and(|owner| owner == uid)).map(|(_, stat)| stat.pid).collect()
}

fn descendants(of: i32) -> Vec<i32> {
    let parents: BTreeMap<i32, i32> = stats().map(|(_, stat)| (stat.pid, stat.ppid)).collect();
    let descends = |pid: &i32| {
        let mut at = *pid;
        for _ in 0..parents.len() {
            match parents.get(&at) {
                Some(parent) if *parent == of => return true,
                Some(parent) => at = *parent,
                None => return false,
            }
        }
        false
    };
    parents.keys().copied().filter(descends).collect()
}

/// Lists the descendants of `of` from the kernel's child lists; `None` if the kernel has none.
///
/// Source: `/proc/PID/task/TID/children` in proc(5), which says that a child that ends meanwhile may hide others.
fn listed_descendants(of: i32) -> Option<Vec<i32>> {
    let mut found = BTreeSet::new();
    let mut next = children(of)?;
    while let Some(pid) = next.pop() {
        if found.insert(pid) {
            // A process that has exited has no children.
            next.extend(children(pid).unwrap_or_default());
        }
    }
    Some(found.into_iter().collect())
}

fn children(of: i32) -> Option<Vec<i32>> {
    let mut found = None;
    for thread in std::fs::read_dir(format!("/proc/{of}/task")).ok()?.flatten() {
        if let Ok(pids) = std::fs::read_to_string(thread.path().join("children")) {
            let pids = pids.split_ascii_whitespace().filter_map(|pid| pid.parse::<i32>().ok());
            found.get_or_insert_with(Vec::new).extend(pids);
        }
    }
    found
}

fn marked(key: &RunKey) -> Vec<i32> {
    let (task, fence) = (key.task.to_string(), key.fence.to_string());
    let is_marked = |process: &procfs::process::Process| {
        let Ok(environ) = process.environ() else { return false };
        let value = |name: &str| environ.get(std::ffi::OsStr::new(name))?.to_str();

        // The tasks of a job share `CAUSEWAY_TASK`. The runs of a 0.5.0 supervisor have only that.
        let own_task = value(CURRENT_TASK_VARIABLE).or_else(|| value(TASK_VARIABLE));
        own_task == Some(task.as_str()) && value("CAUSEWAY_FENCE") == Some(fence.as_str())
    };
    stats().filter(|(process, _)| is_marked(process)).map(|(_, stat)| stat.pid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    #[test]
    fn quick_and_full_list_find_the_same_descendants() {
        // The child starts its own child; both exist by the time the PID is printed.
        let script = "sh -c 'sleep 600 & echo $!; wait' & wait";
        let mut child = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let last: i32 = line.trim().parse().unwrap();
        let top = i32::try_from(child.id()).unwrap();
        let pids = RunPids { group: None, uid: None, descent: Descent::Of(top) };
        let (quick, walk) = (pids.list_quickly(), pids.list());
        pids.kill_all();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(quick.len() == 2 && quick.contains(&last), "{quick:?}, {last}");
        assert_eq!(quick, walk);
    }
}
