//! Kills the command shortly before its container runs out of memory.
//!
//! On cgroup v2 a kubelet sets `memory.oom.group`, so the kernel would kill the runner too, and with it the run's
//! outputs and its last checkpoint. Like earlyoom, the guard polls more often the less memory is left.

use crate::program::memory::count_guard_kill;
use crate::program::processes::pids;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The fastest growth that is sure to be noticed in time: 16 GiB/s.
const GROWTH_BYTES_PER_MS: u64 = 16 << 20;
const POLL_MS_MIN: u64 = 20;
const POLL_MS_MAX: u64 = 1000;
/// The most that is taken from a task's memory if its container has no more than that.
const MARGIN_BYTES_MAX: u64 = 1 << 30;

/// Watches the container's memory until it is dropped.
pub(super) struct OomGuard {
    _stop: mpsc::Sender<()>,
}

impl OomGuard {
    /// Returns `None` if the kernel would kill only one process.
    pub fn start(task_bytes: u64) -> Option<Self> {
        let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
        let group = groups.lines().find_map(|line| line.strip_prefix("0::"))?.to_owned();
        let read = move |name: &str| std::fs::read_to_string(format!("/sys/fs/cgroup{group}/{name}")).ok();
        if task_bytes == 0 || read("memory.oom.group")?.trim() != "1" {
            return None;
        }
        let container_bytes: u64 = read("memory.max")?.trim().parse().ok()?;
        let threshold = threshold_bytes(task_bytes, container_bytes);

        let (stop, stopped) = mpsc::channel();
        std::thread::spawn(move || {
            while let Some(used) = read("memory.stat").as_deref().map(unreclaimable_bytes) {
                if used > threshold {
                    count_guard_kill();
                    pids().kill_all();
                    return;
                }

                let pause_ms = ((container_bytes - used) / GROWTH_BYTES_PER_MS).clamp(POLL_MS_MIN, POLL_MS_MAX);
                if stopped.recv_timeout(Duration::from_millis(pause_ms)) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        Some(Self { _stop: stop })
    }
}

/// The use at which the command is killed. An eighth of what the container has beyond the task's is for the runner.
fn threshold_bytes(task_bytes: u64, container_bytes: u64) -> u64 {
    match container_bytes.saturating_sub(task_bytes) {
        0 => container_bytes - (container_bytes / 64).min(MARGIN_BYTES_MAX),
        allowance => task_bytes + allowance / 8,
    }
}

/// The memory in `memory.stat` that the kernel cannot take back without swap, unlike the page cache.
fn unreclaimable_bytes(stat: &str) -> u64 {
    const KINDS: [&str; 6] = ["anon", "shmem", "pagetables", "kernel_stack", "slab_unreclaimable", "sock"];
    let lines = stat.lines().filter_map(|line| line.split_once(' '));
    lines.filter(|(kind, _)| KINDS.contains(kind)).filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_memory_counts_and_the_page_cache_does_not() {
        assert_eq!(unreclaimable_bytes("anon 100\nfile 9020\nshmem 20\nanon_thp 50\npagetables 3\n"), 123);
    }

    #[test]
    fn the_command_is_killed_below_the_containers_limit() {
        assert_eq!(threshold_bytes(64 << 20, (64 + 1024) << 20), (64 + 128) << 20);
        assert_eq!(threshold_bytes(64 << 20, 64 << 20), 63 << 20);
        assert_eq!(threshold_bytes(2048 << 30, 2048 << 30), 2047 << 30);
    }
}
