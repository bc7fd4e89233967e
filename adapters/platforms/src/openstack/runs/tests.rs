//! Executes the scripts of runs, and reads their consoles as Nova would return them.

use super::{console, script};
use adapter_contract::contract::{RunKey, RunRequest, RunVolume};
use adapter_contract::role::RunRole;
use adapter_contract::ticket::RunnerTicket;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::{GIB, Quantity};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

const TOOLS: &str =
    "awk base64 cat chmod cut head mkdir mktemp mv rm rmdir seq sh sleep tail timeout touch tr uname wc";

/// Runs a script and returns its console. `PATH` holds only harmless tools and the stubs in `folder`, so the script can
/// neither touch a disk nor power this machine off.
fn boot(folder: &Path, script: &str) -> String {
    for tool in TOOLS.split(' ').filter(|tool| !folder.join(tool).exists()) {
        symlink(Path::new("/usr/bin").join(tool), folder.join(tool)).unwrap();
    }
    stub(folder, "poweroff", "");
    let console = folder.join("console");
    let output = std::process::Command::new("/bin/sh")
        .args(["-c", script])
        .env_clear()
        .envs([("PATH", folder), ("CAUSEWAY_CONSOLE", console.as_path())])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(std::fs::read_to_string(folder.join("done")).unwrap().ends_with("poweroff\n"));
    let bytes = std::fs::read(console).unwrap();
    let tail = &bytes[bytes.len().saturating_sub(100 << 10)..];
    tail.iter().map(|byte| if byte.is_ascii() { char::from(*byte) } else { char::REPLACEMENT_CHARACTER }).collect()
}

fn scratch(folder: &Path) -> String {
    folder.join("it's scratch").to_str().unwrap().to_owned()
}

/// Runs a shell command without a runner, and returns the console.
fn run(command: &str, max_runtime_ms: u64) -> String {
    let dir = tempfile::tempdir().unwrap();
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
    let request = RunRequest {
        key: RunKey { task: TaskId([1; 16]), fence },
        pool: String::new(),
        class: String::new(),
        need: Quantity::default(),
        ranks: 1,
        command: ["sh", "-c", command].map(str::to_owned).into(),
        image: None,
        env: [("own".to_owned(), "a task's variable".to_owned())].into(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms,
        lease_ttl_ms: 0,
        freeze_on_lapse: false,
        role: RunRole::Batch,
        first_task: None,
    };
    boot(dir.path(), &script::with_console("tag", &scratch(dir.path()), &request).replace(" -k 5 ", " -k 0.1 "))
}

fn ticket() -> RunnerTicket {
    let text = str::to_owned;
    RunnerTicket { run: text("r"), url: text("http://gateway"), token: text("t"), ca_pem: String::new(), linger_ms: 0 }
}

#[test]
fn a_run_works_in_the_given_folder_and_its_log_keeps_every_byte() {
    let text = run("printf '数据\\377'; pwd >&2; exit 3", 60_000);
    let log = console::log("tag", &text, 0, 1000);
    assert!(log.end && log.bytes.starts_with(&["数据".as_bytes(), &[255]].concat()), "{text}");
    assert!(String::from_utf8_lossy(&log.bytes).contains("/it's scratch/causeway."), "{text}");
    assert_eq!(console::end("tag", &text).map(|end| (end.exit_code, end.message)), Some((3, String::new())));
}

#[test]
fn offsets_stay_valid_when_the_console_loses_its_beginning() {
    let text = run("seq 60000", 60_000);
    let expected: String = (1..=60_000).map(|number| format!("{number}\n")).collect();
    let (mut offset, mut total) = (0, 0);
    loop {
        let chunk = console::log("tag", &text, offset, 5000);
        let start = usize::try_from(chunk.offset).unwrap();
        assert_eq!(chunk.bytes, &expected.as_bytes()[start..start + chunk.bytes.len()]);
        (offset, total) = (chunk.offset + chunk.bytes.len() as u64, total + chunk.bytes.len());
        if chunk.end {
            break;
        }
    }
    assert!(offset == expected.len() as u64 && total >= 64 << 10, "{total} bytes up to {offset}");
}

#[test]
fn only_the_time_limit_counts_as_a_timeout() {
    let end = |command, limit_ms| {
        let end = console::end("tag", &run(command, limit_ms)).unwrap();
        (end.exit_code, end.timed_out(Some(limit_ms)))
    };
    assert_eq!(end("sleep 60", 100), (124, true));
    assert_eq!(end("trap '' TERM; sleep 60", 1000), (137, true));
    assert_eq!(end("exit 124", 60_000), (124, false));
    assert_eq!(end("kill -9 $$", 60_000), (137, false));
}

#[test]
fn a_failed_download_of_the_runner_is_the_runs_result() {
    let dir = tempfile::tempdir().unwrap();
    let text =
        boot(dir.path(), &script::with_runner("tag", &scratch(dir.path()), "download", ticket().variables(), &[]));
    let end = console::end("tag", &text).unwrap();
    assert!(end.exit_code == 1 && end.message.starts_with("cannot download causeway-runner"), "{text}");
}

/// Installs a stub for a guest program. Each call appends a line to the file `done`.
fn stub(folder: &Path, name: &str, script: &str) {
    let path = folder.join(name);
    let text = format!("#!/bin/sh\necho {name} \"$@\" >> {}/done\n{script}\n", folder.display());
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn only_blank_disks_of_the_right_size_become_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path();
    let gib = |count: u64| count * GIB;
    let disks = [("vda", 10), ("vdb", 2), ("vdc", 1), ("vdd", 2), ("vde", 2), ("vdf", 2), ("vdg", 3)];
    let disks = disks.map(|(name, size)| format!("{name} disk {}", gib(size)));
    stub(folder, "lsblk", &format!("echo '{}'", disks.join("\n")));
    // vdb already has data, as does every disk once it is formatted.
    stub(folder, "blkid", &format!("[ \"$2\" != /dev/vdb ] && ! [ -e \"{}/${{2##*/}}\" ] && exit 2", folder.display()));
    stub(folder, "mkfs.ext4", &format!(": > \"{}/${{2##*/}}\"", folder.display()));
    // These two disks fail to mount.
    stub(folder, "mount", "case \"$1\" in /dev/vdd | /dev/vdg) exit 1 ;; esac");
    stub(folder, "runner", "");
    let volume = |name: &str, size_bytes| RunVolume { name: name.to_owned(), path: name.to_owned(), size_bytes };
    let volumes = [volume("one", gib(2)), volume("two", gib(1) + 1), volume("three", 5), volume("four", gib(3))];
    boot(folder, &script::with_runner("tag", &scratch(folder), "runner", ticket().variables(), &volumes));
    let done = std::fs::read_to_string(folder.join("done")).unwrap();
    let mounted: Vec<(&str, &str)> = done
        .lines()
        .filter_map(|line| line.strip_prefix("mount /dev/")?.split_once(' '))
        .map(|(disk, at)| (disk, at.rsplit('/').next().unwrap_or_default()))
        .collect();
    let expected = [("vdd", "one"), ("vde", "one"), ("vdf", "two"), ("vdc", "three"), ("vdg", "four")];
    assert_eq!(mounted, expected, "{done}");
    let folder_of = |disk: &str| done.lines().find_map(|line| line.strip_prefix(&format!("mount /dev/{disk} ")));
    assert!(Path::new(folder_of("vde").unwrap()).is_dir(), "{done}");
    assert!(!Path::new(folder_of("vdg").unwrap()).exists(), "the folder of a missing disk was not removed");
    assert!(done.ends_with("\nrunner\npoweroff\n"), "{done}");
}
