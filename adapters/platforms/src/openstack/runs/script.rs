//! Builds a run's user data script, which starts the runner or the command and then powers the server off.

use super::console::marker;
use adapter_contract::bootstrap::fetch_runner_function;
use adapter_contract::contract::{RunRequest, RunVolume};
use adapter_contract::ticket::{DIR_VARIABLE, VOLUMES_VARIABLE};
use cpi::resource::GIB;
use cpi::text::shell_quote;
use std::fmt::Write as _;

/// The value of `runner` that makes a server download the runner from the gateway.
const DOWNLOAD: &str = "download";
/// Seconds between SIGTERM and SIGKILL at the time limit.
const GRACE_S: u32 = 5;

/// Shell function that copies new output to the console as base64 with its offset, because Nova returns only ASCII and
/// only the last 100 KiB. Of a longer backlog it sends the 64 KiB that fit.
const SEND_LOG: &str = r#"send_log() {
  size=$(wc -c <"$own/log")
  [ $((size - sent)) -le 65536 ] || sent=$((size - 65536))
  while [ $sent -lt "$size" ]; do
    count=$((size - sent))
    [ $count -le 1536 ] || count=1536
    text=$(tail -c +$((sent + 1)) "$own/log" | head -c $count | base64 | tr -d '\n')
    printf '\ncauseway-log %s %s %s .\n' "$marker" $sent "$text" >>"$tty"
    sent=$((sent + count))
  done
}
"#;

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

/// The start of every script. It creates the folder `$own` in `folder`, and defines `finish CODE [MESSAGE]`, which
/// writes the result to the console and exits.
fn preamble(tag: &str, folder: &str) -> String {
    format!(
        r#"#!/bin/sh
# Causeway's run {tag}. The server powers itself off at the end.
trap poweroff EXIT
tty=${{CAUSEWAY_CONSOLE:-/dev/console}} marker={marker} ended=
now() {{ cut -d ' ' -f 1 /proc/uptime | tr -d .; }}
begun=$(now)
finish() {{
  printf '\ncauseway-end %s %s %s %s\n' $marker "$1" $(( (${{ended:-$(now)}} - begun) * 10 )) "${{2:-}}" >>"$tty"
  exit 0
}}
own=$({{ mkdir -p {folder} && mktemp -d {folder}/causeway.XXXXXX; }} 2>&1) || finish 126 "$own"
"#,
        marker = marker(tag),
        folder = shell_quote(folder),
    )
}

/// The script for a run without a runner. Its output and exit code go to the console.
pub(super) fn with_console(tag: &str, folder: &str, request: &RunRequest) -> String {
    let mut script = preamble(tag, folder) + SEND_LOG;
    script.push_str(
        r#"mkdir "$own/run" && cd "$own/run" && : >"$own/log" || finish 126 "cannot write in $own"
(sent=0; until [ -e "$own/done" ] || [ ! -d "$own" ]; do send_log; sleep 0.2; done; send_log) &
begun=$(now)
(
exec >>"$own/log" 2>&1
"#,
    );
    // The subshell keeps the task's variables, such as PATH, away from the rest of the script.
    script.push_str("set -- \"$(command -v timeout)\"\n");
    for (name, value) in request.env.clone().into_iter().chain(request.own_variables()) {
        let _ = writeln!(script, "export {name}={}", shell_quote(&value));
    }
    let command: Vec<String> = request.command.iter().map(|part| shell_quote(part)).collect();
    let seconds = format!("{}.{:03}", request.max_runtime_ms / 1000, request.max_runtime_ms % 1000);
    let _ = write!(
        script,
        r#"exec "$1" -k {GRACE_S} {seconds} {command}
)
code=$?
ended=$(now)
touch "$own/done" && wait
finish $code
"#,
        command = command.join(" "),
    );
    script
}

/// The script for a run with a runner. It contains only the runner gateway ticket and the volumes to mount. The runner
/// reports any missing volume.
pub(super) fn with_runner(
    tag: &str,
    folder: &str,
    runner: &str,
    ticket: Vec<(String, String)>,
    volumes: &[RunVolume],
) -> String {
    let mut script = preamble(tag, folder);
    for (name, value) in ticket {
        let _ = writeln!(script, "export {name}={}", shell_quote(&value));
    }
    if !volumes.is_empty() {
        let _ = writeln!(script, "{VOLUME}export {VOLUMES_VARIABLE}=\"$own/volumes\"; mkdir \"$own/volumes\"");
    }
    for volume in volumes {
        // Round up to whole GiB, as the rules do for Cinder.
        let bytes = volume.size_bytes.div_ceil(GIB).saturating_mul(GIB);
        let _ = writeln!(script, "volume {bytes} \"${VOLUMES_VARIABLE}/{}\"", volume.name);
    }
    let start = if runner == DOWNLOAD {
        script.push_str(&fetch_runner_function());
        r#"causeway_fetch_runner "$own/causeway-runner" && "$own/causeway-runner""#.to_owned()
    } else {
        shell_quote(runner)
    };
    let _ = write!(
        script,
        r#"export {DIR_VARIABLE}="$own"
cd "$own" && {{ {start}; }} >"$own/runner.log" 2>&1
code=$?
tail -c 16384 "$own/runner.log" >>"$tty"
finish $code "$(tail -n 1 "$own/runner.log")"
"#,
    );
    script
}
