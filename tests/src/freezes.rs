//! Asks the kernel whether runs are frozen. A task's events are not enough: the report of a freeze can be lost in the
//! outage that caused it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The PIDs of the runs in this PID namespace, by their task's id.
pub fn processes_by_task() -> BTreeMap<String, Vec<u32>> {
    let mut tasks = BTreeMap::<String, Vec<u32>>::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse() else { continue };
        let variables = std::fs::read(entry.path().join("environ")).unwrap_or_default();
        let variables = String::from_utf8_lossy(&variables);

        if let Some(task) = variables.split('\0').find_map(|pair| pair.strip_prefix("CAUSEWAY_TASK=")) {
            tasks.entry(task.to_owned()).or_default().push(pid);
        }
    }
    tasks
}

/// Polls processes on a thread of its own, until it is finished or dropped.
pub struct FreezeMonitor {
    stop: Sender<()>,
    thread: JoinHandle<BTreeSet<String>>,
}

impl FreezeMonitor {
    /// Monitors these entries of [`processes_by_task`].
    pub fn start(processes: BTreeMap<String, Vec<u32>>) -> Self {
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut frozen = BTreeSet::new();
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let found = processes.iter().filter(|(_, pids)| pids.iter().copied().any(is_frozen));
                frozen.extend(found.map(|(task, _)| task.clone()));
            }
            frozen
        });
        Self { stop, thread }
    }

    /// Returns the ids of the tasks that were seen frozen.
    pub fn finish(self) -> anyhow::Result<BTreeSet<String>> {
        drop(self.stop);
        self.thread.join().map_err(|_| anyhow::anyhow!("the monitor of freezes panicked"))
    }
}

/// A supervisor uses the freezer of cgroup v1 or v2, or else SIGSTOP.
fn is_frozen(pid: u32) -> bool {
    let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();

    let is_in_frozen_group = read(format!("/proc/{pid}/cgroup")).lines().any(|line| {
        if let Some((_, group)) = line.split_once(":freezer:") {
            return read(format!("/sys/fs/cgroup/freezer{group}/freezer.state")).trim() == "FROZEN";
        }
        line.strip_prefix("0::").is_some_and(|group| read(format!("/sys/fs/cgroup{group}/cgroup.freeze")).trim() == "1")
    });
    is_in_frozen_group || read(format!("/proc/{pid}/stat")).contains(") T ")
}
