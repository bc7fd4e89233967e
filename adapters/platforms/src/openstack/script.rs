//! Builds a run's user data script and parses its console output.
//!
//! The script runs the command, writes its output to the console between two marker lines, and powers the server off.
//! The second marker carries the exit code and the elapsed time. The console can carry nothing more: inputs and outputs
//! need the runner, which connects to the node.

use adapter_contract::contract::{RunRequest, RunVolume, Usage, chips};
use adapter_contract::ticket::{RunnerTicket, VOLUMES_VARIABLE};
use cpi::resource::GIB;
use std::fmt::Write as _;

/// Exit code of `timeout` when the time limit is reached.
const TIMED_OUT: i32 = 124;
/// Seconds between SIGTERM and SIGKILL at the time limit.
const GRACE_S: u32 = 5;

/// A run's result, as read from its console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConsoleEnd {
    pub(super) exit_code: i32,
    pub(super) timed_out: bool,
    pub(super) usage: Usage,
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A deterministic marker that will not appear in a run's output by chance.
fn word(tag: &str) -> String {
    use sha2::Digest as _;
    let digest = sha2::Sha256::digest(format!("causeway console {tag}"));
    data_encoding::HEXLOWER.encode(&digest[..8])
}

/// The script for `request`.
pub(super) fn user_data(tag: &str, request: &RunRequest) -> String {
    let word = word(tag);
    let mut script = format!("#!/bin/sh\n# Causeway's run {tag}. The server switches itself off at the end.\n");
    let own = [
        ("CAUSEWAY_TASK", request.key.task.to_string()),
        ("CAUSEWAY_FENCE", request.key.fence.to_string()),
        ("CAUSEWAY_CHIPS", chips(request.need.chip_milli)),
    ];
    for (name, value) in request.env.iter().map(|(name, value)| (name.as_str(), value.clone())).chain(own) {
        let _ = writeln!(script, "export {name}={}", quoted(&value));
    }
    let command: Vec<String> = request.command.iter().map(|part| quoted(part)).collect();
    let seconds = format!("{}.{:03}", request.max_runtime_ms / 1000, request.max_runtime_ms % 1000);
    let _ = write!(
        script,
        r#"tty=${{CAUSEWAY_CONSOLE:-/dev/console}}
folder=$(mktemp -d) && cd "$folder" || exit 1
now() {{ cut -d ' ' -f 1 /proc/uptime | tr -d .; }}
begun=$(now)
printf '\ncauseway-begin {word}\n' >>"$tty"
timeout -k {GRACE_S} {seconds} {command} >>"$tty" 2>&1
code=$?
printf '\ncauseway-end {word} %s %s\n' "$code" "$(( ($(now) - begun) * 10 ))" >>"$tty"
poweroff
"#,
        command = command.join(" "),
    );
    script
}

/// Shell function that formats and mounts the first blank disk of the given size in bytes. Scratch volumes of equal
/// size are interchangeable, and disks with data are skipped. If mounting fails, the directory is removed so that the
/// run cannot fill the server's own disk.
const VOLUME: &str = r#"volume() {
  for disk in $(lsblk -bdnro NAME,TYPE,SIZE | awk -v size="$1" '$2 == "disk" && $3 == size { print $1 }'); do
    blkid -p "/dev/$disk" >/dev/null
    [ $? = 2 ] || continue
    mkfs.ext4 -q "/dev/$disk" && mkdir "$2" || continue
    mount "/dev/$disk" "$2" && return
    rmdir "$2"
  done
}
"#;

/// The script for a run with a runner. It contains only the runner gateway ticket and the volumes to mount. The runner
/// reports any missing volume.
pub(super) fn runner_data(tag: &str, runner: &str, ticket: &RunnerTicket, volumes: &[RunVolume]) -> String {
    let mut script = format!("#!/bin/sh\n# Causeway's run {tag}. The server switches itself off at the end.\n");
    for (name, value) in ticket.variables() {
        let _ = writeln!(script, "export {name}={}", quoted(&value));
    }
    if !volumes.is_empty() {
        let _ = writeln!(script, "{VOLUME}{VOLUMES_VARIABLE}=$(mktemp -d) && export {VOLUMES_VARIABLE}");
    }
    for volume in volumes {
        // Round up to whole GiB, as the rules do for Cinder.
        let bytes = volume.size_bytes.div_ceil(GIB).saturating_mul(GIB);
        let _ = writeln!(script, "volume {bytes} \"${VOLUMES_VARIABLE}/{}\"", volume.name);
    }
    let _ = write!(
        script,
        r#"CAUSEWAY_RUN_DIR=$(mktemp -d) && export CAUSEWAY_RUN_DIR && cd "$CAUSEWAY_RUN_DIR" || exit 1
{runner} >>"${{CAUSEWAY_CONSOLE:-/dev/console}}" 2>&1
poweroff
"#,
        runner = quoted(runner),
    );
    script
}

/// Extracts the run's output and result from the console. Returns `None` if the run has not started.
pub(super) fn read_console<'a>(tag: &str, console: &'a str) -> Option<(&'a str, Option<ConsoleEnd>)> {
    let word = word(tag);
    let begin = format!("causeway-begin {word}\n");
    // The console keeps only its tail. If the begin marker is lost, use everything that remains.
    let start = console.find(&begin).map(|at| at + begin.len());
    let end = format!("\ncauseway-end {word} ");
    let Some(at) = console.rfind(&end) else {
        return start.map(|start| (&console[start..], None));
    };
    let output = &console[start.unwrap_or(0).min(at)..at];
    let mut numbers = console[at + end.len()..].split_whitespace();
    let exit_code = numbers.next().and_then(|code| code.parse().ok());
    let wall_ms = numbers.next().and_then(|wall| wall.parse().ok());
    let end = exit_code.zip(wall_ms).map(|(exit_code, wall_ms)| ConsoleEnd {
        exit_code,
        // Exit code 137, from the subsequent SIGKILL, is not counted as a timeout.
        timed_out: exit_code == TIMED_OUT,
        usage: Usage { wall_ms, ..Usage::default() },
    });
    Some((output, end))
}
