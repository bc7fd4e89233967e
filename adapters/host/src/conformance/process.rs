//! Fault injection for a plugin that runs as a child process of this program.

use super::Disturbances;
use crate::PluginHost;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout for all threads to stop, which happens some time after SIGSTOP is sent.
const STOPS_WITHIN: Duration = Duration::from_secs(20);

impl Disturbances {
    /// Injectors that kill and suspend the process of the plugin `name` in `host`.
    pub fn of_process(host: &Arc<PluginHost>, name: &str) -> Self {
        let (killed, killed_name) = (Arc::clone(host), name.to_owned());
        let (stalled, stalled_name) = (Arc::clone(host), name.to_owned());
        Self {
            kill: Some(Box::new(move || {
                if let Some(pid) = process(&killed, &killed_name) {
                    let _ = kill(pid, Signal::SIGKILL);
                }
            })),
            stall: Some(Box::new(move |stall| {
                if let Some(pid) = process(&stalled, &stalled_name) {
                    let _ = kill(pid, if stall { Signal::SIGSTOP } else { Signal::SIGCONT });
                    let until = Instant::now() + STOPS_WITHIN;
                    while stall && !is_stopped(pid) && Instant::now() < until {
                        std::thread::yield_now();
                    }
                }
            })),
            ..Self::default()
        }
    }
}

/// The plugin's PID; `None` if it has no local process.
fn process(host: &PluginHost, name: &str) -> Option<Pid> {
    let view = host.show(name).ok()?;
    // Signalling PID 0 would reach this program too.
    i32::try_from(view.instances.first()?.pid).ok().filter(|pid| *pid > 0).map(Pid::from_raw)
}

/// Whether all threads of a process are stopped.
fn is_stopped(pid: Pid) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let stat = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
    threads.map(stat).all(|stat| stat.rsplit_once(')').is_none_or(|(_, rest)| rest.trim_start().starts_with('T')))
}
