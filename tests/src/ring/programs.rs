//! Finds and runs workspace binaries, and cleans up their leftover processes.

use anyhow::Context as _;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Processes whose working directory or command line is in `folder`: nodes, supervisors and runs.
pub fn processes_below(folder: &Path) -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| {
        let inside = std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder));
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let named = String::from_utf8_lossy(&line).contains(&*folder.to_string_lossy());
        (inside || named) && *pid != std::process::id() as i32
    })
    .collect()
}

/// Kills the supervisors and runs that a killed node left, so that a test leaks no processes.
pub fn kill_runs_below(folder: &Path) {
    // A process may fork between the scan and the signal, so scan until there is no new one.
    let mut killed = BTreeSet::new();
    loop {
        let found: Vec<i32> = processes_below(folder).into_iter().filter(|pid| killed.insert(*pid)).collect();
        if found.is_empty() {
            return;
        }

        for pid in found {
            let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL);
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
    for name in ["CAUSEWAY_ADDR", "CAUSEWAY_TOKEN", "CAUSEWAY_CONTEXT"] {
        command.env_remove(name);
    }
    Ok(command)
}
