//! Measures the command's memory use, and reads the OOM kill count of the job's cgroup.

use adapter_builtin::local::pids::{RunPids, resident_bytes};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Bounds of the interval between process scans. It doubles while the set of processes is unchanged.
const WALK_MIN: Duration = Duration::from_millis(500);
const WALK_MAX: Duration = Duration::from_secs(8);

/// How often the OOM guard has killed the command in the kernel's place.
static GUARD_KILLS: AtomicU64 = AtomicU64::new(0);

/// Monitors the memory of a command's processes.
///
/// If the kernel provides no child lists, finding descendants means scanning every process, which hundreds of runners
/// on one machine cannot do twice a second. So each poll measures the known processes, and scans for new ones back off.
pub(super) struct MemoryMonitor {
    known: Vec<i32>,
    walk_at: Instant,
    walk_every: Duration,
}

impl MemoryMonitor {
    /// Begins with the command's first process.
    pub fn new(main: Option<u32>) -> Self {
        let known = main.and_then(|pid| i32::try_from(pid).ok()).into_iter().collect();
        Self { known, walk_at: Instant::now() + WALK_MIN, walk_every: WALK_MIN }
    }

    /// Returns the resident bytes if they exceed `limit_bytes`.
    pub fn over(&mut self, limit_bytes: u64, pids: &RunPids<'_>) -> Option<u64> {
        let walks = Instant::now() >= self.walk_at;
        if walks {
            self.walk(pids);
        }
        // Proportional sizes count the pages that forked workers share once, but take a walk of the page tables.
        if self.known.iter().filter_map(|pid| mapped_bytes(*pid)).sum::<u64>() <= limit_bytes
            || resident_bytes(&self.known) <= limit_bytes
        {
            return None;
        }
        if !walks {
            // PIDs may have been reused; rescan first.
            self.walk(pids);
        }
        let held = resident_bytes(&self.known);
        (held > limit_bytes).then_some(held)
    }

    fn walk(&mut self, pids: &RunPids<'_>) {
        let found = pids.list_quickly();
        self.walk_every = if found == self.known { (self.walk_every * 2).min(WALK_MAX) } else { WALK_MIN };
        self.known = found;
        self.walk_at = Instant::now() + self.walk_every;
    }
}

/// All resident pages of a process, including those that it shares.
fn mapped_bytes(pid: i32) -> Option<u64> {
    let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? << 10)
}

pub(super) fn count_guard_kill() {
    GUARD_KILLS.fetch_add(1, Ordering::SeqCst);
}

/// OOM kills since the cgroup was created, including the guard's; 0 if unavailable.
pub(super) fn oom_kills() -> u64 {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let by_kernel = files(&groups).iter().find_map(|file| kills(&std::fs::read_to_string(file).ok()?));
    by_kernel.unwrap_or(0) + GUARD_KILLS.load(Ordering::SeqCst)
}

/// Candidate files for the count, best first, from the `NUMBER:CONTROLLERS:PATH` lines of `/proc/self/cgroup`.
fn files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (root, name) = if controllers.is_empty() {
            ("/sys/fs/cgroup", "memory.events")
        } else if controllers.split(',').any(|one| one == "memory") {
            ("/sys/fs/cgroup/memory", "memory.oom_control")
        } else {
            continue;
        };
        let root = Path::new(root);
        files.push(root.join(path.trim_start_matches('/')).join(name));
        // A container may have its own cgroup mounted as the root while `/proc` shows the host's path.
        files.push(root.join(name));
    }
    files
}

fn kills(text: &str) -> Option<u64> {
    let count = text.lines().filter_map(|line| line.split_once(' ')).find(|(key, _)| *key == "oom_kill");
    count?.1.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oom_count_is_found_in_cgroup_v1_and_v2() {
        let paths = |groups: &str| files(groups).iter().map(|file| file.display().to_string()).collect::<Vec<_>>();
        assert_eq!(
            paths("5:cpu,cpuacct:/a\n4:memory:/pods/x\n"),
            ["/sys/fs/cgroup/memory/pods/x/memory.oom_control", "/sys/fs/cgroup/memory/memory.oom_control"]
        );
        assert_eq!(
            paths("0::/system.slice/job\n"),
            ["/sys/fs/cgroup/system.slice/job/memory.events", "/sys/fs/cgroup/memory.events"]
        );
        assert_eq!(kills("oom_kill_disable 0\nunder_oom 0\noom_kill 3\n"), Some(3));
        assert_eq!(kills("low 0\noom 1\noom_kill 1\noom_group_kill 0\n"), Some(1));
        assert_eq!(kills("oom_kill_disable 0\n"), None);
    }
}
