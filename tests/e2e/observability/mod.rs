//! Traces, alert rules, the dashboard and the debug bundle.

mod alerts;
mod bundle;
mod monitoring;
mod traces;

use std::path::{Path, PathBuf};
use std::process::Command;

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Runs a command that must succeed, and returns its standard output.
fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    stdout
}

/// The program that `scripts/NAME.sh` fetches.
fn tool(name: &str) -> Command {
    Command::new(stdout_of(&mut Command::new(in_repository(&format!("scripts/{name}.sh")))).trim())
}
