//! Runs the soak in network, mount and PID namespaces of its own, so that the kernel removes its interfaces, mounts and
//! processes however it ends. Only the runs' cgroups are outside them.

use anyhow::{Context as _, ensure};
use nix::sys::signal::{Signal, kill};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// Set inside the namespaces.
const MARKER: &str = "CAUSEWAY_SOAK_ISOLATED";
/// The shell's exit code for a missing program.
const COMMAND_NOT_FOUND: i32 = 127;

/// Whether this process was started by [`enter`].
pub fn is_inside() -> bool {
    std::env::var_os(MARKER).is_some()
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command
}

/// Why this process may not create the namespaces, or mounts and interfaces in them, if it may not. A missing program is
/// an error, so that it never passes for a lack of privilege.
pub async fn refusal() -> anyhow::Result<Option<String>> {
    let probe = "mount -t tmpfs tmpfs /tmp; ip link add probe type bridge; nft add table inet probe";
    let output = unshare().args(["sh", "-ec", probe]).output().await.context("starting unshare")?;
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(output.status.code() != Some(COMMAND_NOT_FOUND), "{message}; run `scripts/setup.sh soak`");
    Ok((!output.status.success()).then_some(message))
}

/// Runs this program again in new namespaces, with `extra` arguments. Returns `None` if a signal interrupted it.
pub async fn enter(extra: &[&std::ffi::OsStr]) -> anyhow::Result<Option<ExitStatus>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut hangup = signal(SignalKind::hangup())?;
    let temporary = tempfile::Builder::new().prefix("causeway-soak-").tempdir()?;
    // Runs with their own user IDs must be able to traverse the directory.
    std::fs::set_permissions(temporary.path(), std::os::unix::fs::PermissionsExt::from_mode(0o711))?;
    let mut command = unshare();
    // The shell stays as PID 1, to reap the supervisors of killed nodes.
    command.args(["sh", "-c", r#""$0" "$@"; exit $?"#]).arg(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).args(extra).env(MARKER, "1").env("TMPDIR", temporary.path());
    // The nodes' discovery files name PIDs and addresses that mean nothing outside.
    command.env("CAUSEWAY_NODES_DIR", temporary.path().join("nodes"));
    command.env("XDG_STATE_HOME", temporary.path().join("state"));
    let mut child = command.stdin(Stdio::piped()).process_group(0).spawn().context("starting unshare")?;
    let stdin = child.stdin.take();
    tokio::select! {
        status = child.wait() => return Ok(Some(status?)),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    drop(stdin);
    child.wait().await?;
    Ok(None)
}

/// Completes when the process that called [`enter`] is interrupted or killed.
pub async fn interrupted() {
    let (closed, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || closed.send(std::io::copy(&mut std::io::stdin(), &mut std::io::sink())));
    let _ = receiver.await;
}

fn folders_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).filter(|path| path.is_dir())
}

/// Kills the runs below the top-level cgroup `name` and removes it, on cgroup v1 or v2.
pub fn remove_cgroup(name: &str) {
    let root = Path::new("/sys/fs/cgroup");
    let parents: Vec<PathBuf> = folders_in(root).chain([root.to_owned()]).map(|mount| mount.join(name)).collect();
    for _ in 0..100 {
        for parent in &parents {
            for group in folders_in(parent) {
                // On v1, a frozen process does not die until it is thawed.
                let _ = std::fs::write(group.join("freezer.state"), "THAWED");
                let processes = std::fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
                // A process of another PID namespace is listed as 0.
                for pid in processes.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0) {
                    let _ = kill(nix::unistd::Pid::from_raw(pid), Signal::SIGKILL);
                }
                let _ = std::fs::remove_dir(group);
            }
            let _ = std::fs::remove_dir(parent);
        }
        if !parents.iter().any(|parent| parent.exists()) {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    eprintln!("soak: cannot remove the cgroup {name}");
}
