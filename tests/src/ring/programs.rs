//! Finds and runs workspace binaries, and cleans up their leftover processes.

use anyhow::Context as _;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Processes whose working directory or command line is in `folder`: nodes, supervisors and runs.
pub fn processes_below(folder: &Path) -> Vec<i32> {
    let pids = all_pids();
    pids.filter(|pid| {
        let inside = std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder));
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let named = String::from_utf8_lossy(&line).contains(&*folder.to_string_lossy());
        (inside || named) && *pid != std::process::id() as i32
    })
    .collect()
}

fn all_pids() -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn parent_of(pid: i32) -> Option<i32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(1)?.parse().ok()
}

/// A sandboxed command sees other paths than we do, so only its ancestry shows where it belongs.
pub(crate) fn with_descendants(mut pids: Vec<i32>) -> Vec<i32> {
    let parents: Vec<(i32, i32)> = all_pids().filter_map(|pid| Some((pid, parent_of(pid)?))).collect();

    let mut next = 0;
    while let Some(&pid) = pids.get(next) {
        pids.extend(parents.iter().filter(|(_, parent)| *parent == pid).map(|(child, _)| *child));
        next += 1;
    }
    pids
}

/// On cgroup v1, a frozen process does not die until it is thawed.
fn thaw(pid: i32) -> Option<()> {
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    let (_, group) = groups.lines().find_map(|line| line.split_once(":freezer:"))?;

    let state = format!("/sys/fs/cgroup/freezer{group}/freezer.state");
    if std::fs::read_to_string(&state).ok()?.trim() != "THAWED" {
        std::fs::write(state, "THAWED").ok()?;
    }
    Some(())
}

/// Kills the supervisors and runs that a killed node left, so that a test leaks no processes.
pub fn kill_runs_below(folder: &Path) {
    // A process may fork between the scan and the signal, so scan until there is no new one.
    let mut killed = BTreeSet::new();
    loop {
        let mut found = with_descendants(processes_below(folder));
        found.retain(|pid| killed.insert(*pid));
        if found.is_empty() {
            return;
        }

        for &pid in &found {
            let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL);
        }
        for pid in found {
            thaw(pid);
        }
    }
}

/// Finds a workspace binary in cargo's target directory.
pub fn binary(name: &str) -> anyhow::Result<PathBuf> {
    let me = std::env::current_exe()?;
    let found = me.ancestors().skip(1).map(|folder| folder.join(name)).find(|path| path.is_file());
    found.with_context(|| format!("{name} is not built: run `make build` first"))
}

/// Runs the CLI against a data directory and returns its output.
pub fn causeway(data_dir: &Path, arguments: &[&str]) -> anyhow::Result<std::process::Output> {
    Ok(command(data_dir, arguments)?.output()?)
}

/// Builds a CLI command for a data directory without starting it.
pub fn command(data_dir: &Path, arguments: &[&str]) -> anyhow::Result<Command> {
    let mut command = Command::new(binary("causeway")?);
    command.arg("--data-dir").arg(data_dir).args(arguments);
    // Keep the developer's saved contexts out of the test.
    command.env("XDG_CONFIG_HOME", data_dir);
    // Keeps tickets out of the home folder, and those of different nodes apart.
    command.env("XDG_STATE_HOME", data_dir.with_extension("state"));
    command.env("XDG_CACHE_HOME", data_dir.with_extension("cache"));
    for name in ["CAUSEWAY_ADDR", "CAUSEWAY_TOKEN", "CAUSEWAY_CONTEXT"] {
        command.env_remove(name);
    }
    Ok(command)
}
