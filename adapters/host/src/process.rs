//! Runs a plugin as a child process: spawning its private copy, applying limits, and reaping it.

use crate::client::{Client, client_of};
use crate::config::{Limits, ProgramSpec};
use crate::container::out_of_memory;
use crate::group::Confined;
use crate::life::{Lifecycle, StartFailed};
use crate::output::Output;
use crate::program;
use crate::setting::Setting;
use adapter_protocol::wire::SOCKET_VARIABLE;
use hyper_util::rt::TokioIo;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tonic::transport::Endpoint;

/// Time between SIGTERM and SIGKILL.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// Poll interval while a process starts.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Heartbeats over which processor time is averaged.
const CPU_WINDOW: usize = 10;
/// Maximum spawn retries after `ETXTBSY`.
const BUSY_TRIES_MAX: u32 = 50;

/// Starts the process and returns its PID and socket path.
pub(super) async fn start(
    setting: &Setting,
    program: &ProgramSpec,
    number: u64,
) -> Result<(u32, PathBuf, Arc<Lifecycle>), StartFailed> {
    let (from, folder) = (program.clone(), setting.programs_dir.clone());
    let copy = tokio::task::spawn_blocking(move || program::secure(&from, &folder))
        .await
        .map_err(|error| StartFailed::passing(error.to_string()))?
        .map_err(StartFailed::permanent)?;
    let socket = setting.sockets_dir.join(format!("{}-{number}", setting.spec.name));
    let (child, lifecycle) = spawn(setting, program, &copy, &socket, number).await?;
    let pid = child.id().unwrap_or_default();
    limit_files(pid, setting.spec.limits);
    tokio::spawn(reap(child, Arc::clone(&lifecycle), socket.clone(), setting.spec.limits));
    Ok((pid, socket, lifecycle))
}

async fn spawn(
    setting: &Setting,
    program: &ProgramSpec,
    copy: &Path,
    socket: &Path,
    number: u64,
) -> Result<(Child, Arc<Lifecycle>), StartFailed> {
    let mut command = Command::new(copy);
    command
        .arg0(&program.path)
        .args(&program.args)
        .env_clear()
        .env(SOCKET_VARIABLE, socket)
        .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        .env("LANG", "C.UTF-8")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Keep Ctrl-C at the node's terminal from reaching the plugin.
        .process_group(0)
        .kill_on_drop(true);
    let mut tries = 0;
    let mut child = loop {
        match command.spawn() {
            // A child that another thread has just forked may briefly hold the new copy open for writing.
            Err(error) if error.kind() == std::io::ErrorKind::ExecutableFileBusy && tries < BUSY_TRIES_MAX => {
                tries += 1;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            spawned => {
                break spawned.map_err(|error| {
                    StartFailed::passing(format!("{} cannot be run: {error}", program.path.display()))
                })?;
            }
        }
    };
    if let Some(stream) = child.stdout.take() {
        tokio::spawn(Arc::clone(&setting.output).follow(format!("#{number} stdout"), stream));
    }
    if let Some(stream) = child.stderr.take() {
        tokio::spawn(Arc::clone(&setting.output).follow(format!("#{number} stderr"), stream));
    }
    Ok((child, Lifecycle::new()))
}

fn limit_files(pid: u32, limits: Limits) {
    let pid = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw);
    let set = |resource, limit| {
        let limit = rustix::process::Rlimit { current: Some(limit), maximum: Some(limit) };
        if let Err(error) = rustix::process::prlimit(pid, resource, limit) {
            tracing::warn!(%error, ?resource, "failed to set a plugin resource limit");
        }
    };
    if pid.is_some() {
        // A core dump would hold credentials. A limit of 1 also disables dumps that are piped to a handler.
        set(rustix::process::Resource::Core, 1);
        if limits.files > 0 {
            set(rustix::process::Resource::Nofile, limits.files);
        }
    }
}

/// Waits for the process to exit, or stops it on request.
async fn reap(mut child: Child, lifecycle: Arc<Lifecycle>, socket: PathBuf, limits: Limits) {
    // `wait` closes the child's stdin, which the plugin would take as the node's exit.
    let lifeline = child.stdin.take();
    let status = tokio::select! {
        biased;
        status = child.wait() => status,
        () = lifecycle.kill.cancelled() => {
            let _ = child.start_kill();
            child.wait().await
        }
        () = lifecycle.stop.cancelled() => {
            drop(lifeline);
            if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
                let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM);
            }
            tokio::select! {
                status = child.wait() => status,
                () = async { tokio::time::sleep(STOP_GRACE).await; } => {
                    let _ = child.start_kill();
                    child.wait().await
                }
            }
        }
    };
    let starved = lifecycle.group.get().is_some_and(Confined::ran_out_of_memory);
    let ended = match status {
        Ok(status) if starved && !status.success() => out_of_memory(limits),
        Ok(status) => format!("its process ended: {status}"),
        Err(error) => format!("failed to wait for the process: {error}"),
    };
    let _ = lifecycle.why.set(ended);
    lifecycle.gone.cancel();
    tokio::task::spawn_blocking(move || lifecycle.group.get().map(Confined::remove));
    let _ = std::fs::remove_file(socket);
}

/// Waits for the socket and connects to it with HTTP/2.
pub(super) async fn connect(socket: &Path, lifecycle: &Lifecycle, output: &Output) -> Result<Client, StartFailed> {
    let endpoint = Endpoint::from_static("http://plugin.invalid");
    loop {
        let path = socket.to_owned();
        let connector = tower::service_fn(move |_| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        if socket.exists()
            && let Ok(channel) = endpoint.connect_with_connector(connector).await
        {
            return Ok(client_of(channel));
        }
        if lifecycle.gone.is_cancelled() {
            return Err(StartFailed::passing(lifecycle.exit_reason(output)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Moves a process into its own cgroup, if available. Children that it has already started stay outside.
pub(super) async fn confine(setting: &Setting, number: u64, pid: u32, lifecycle: &Lifecycle) {
    let Some(groups) = setting.groups.clone() else { return };
    let (name, limits) = (setting.spec.name.clone(), setting.spec.limits);
    match tokio::task::spawn_blocking(move || groups.confine(&name, number, pid, limits)).await {
        Ok(Ok(confined)) => drop(lifecycle.group.set(confined)),
        Ok(Err(error)) => tracing::warn!(adapter = %setting.spec.name, %error, "failed to move a plugin into a cgroup"),
        Err(error) => tracing::error!(%error, "failed to move a plugin into a cgroup"),
    }
}

/// Describes the limit that the process exceeds, if any.
pub(super) fn over_limits(
    pid: u32,
    limits: Limits,
    used: &mut std::collections::VecDeque<(Instant, u64)>,
) -> Option<String> {
    let process = procfs::process::Process::new(i32::try_from(pid).ok()?).ok()?;
    let stat = process.stat().ok()?;
    let resident = stat.rss.saturating_mul(procfs::page_size());
    if limits.memory_bytes > 0 && resident > limits.memory_bytes {
        return Some(format!(
            "it uses {} MiB of memory, and limits.memory_bytes allows {} MiB",
            resident >> 20,
            limits.memory_bytes >> 20
        ));
    }
    let cpu_ms = (stat.utime + stat.stime).saturating_mul(1000) / procfs::ticks_per_second().max(1);
    used.push_back((Instant::now(), cpu_ms));
    if used.len() <= CPU_WINDOW {
        return None;
    }
    let (since, before) = used.pop_front()?;
    let elapsed = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
    let milli = cpu_ms.saturating_sub(before).saturating_mul(1000) / elapsed;
    (limits.cpu_milli > 0 && milli > limits.cpu_milli)
        .then(|| format!("it used {milli} thousandths of a core, and limits.cpu_milli allows {}", limits.cpu_milli))
}
