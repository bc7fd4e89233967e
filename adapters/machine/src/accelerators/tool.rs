//! Runs a vendor's tool or a container engine for its output, in bounded time and memory.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{AccessFlags, Pid, access};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

/// `nvidia-smi -q` takes several seconds on a large machine without persistence mode.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The time between SIGTERM and SIGKILL for an operator's command. `dcgmi diag` waits up to 25 s for its tests to stop.
const STOP_TIME: Duration = Duration::from_secs(30);
const OUTPUT_BYTES_MAX: u64 = 4 << 20;
/// Searched after `PATH`, which a service often lacks.
const USUAL_DIRS: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/opt/rocm/bin", "/usr/local/Ascend/driver/tools"];

/// Finds a program in `dir`, or in `PATH` and the usual folders if `dir` is empty.
pub fn find(name: &str, dir: &Path) -> Option<PathBuf> {
    let dirs: Vec<PathBuf> = if dir.as_os_str().is_empty() {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).filter(|dir| dir.is_absolute()).chain(USUAL_DIRS.map(PathBuf::from)).collect()
    } else {
        vec![std::path::absolute(dir).ok()?]
    };
    dirs.iter().map(|dir| dir.join(name)).find(|path| path.is_file() && access(path, AccessFlags::X_OK).is_ok())
}

/// Kills a process group when dropped, so that a script's children do not outlive a timeout.
struct Group(Option<Pid>);

impl Group {
    /// Sends SIGTERM, and waits until all of its processes have ended. A script usually ends before its children.
    async fn terminate(&self, leader: &mut Child) {
        let Some(group) = self.0 else { return };
        let _ = killpg(group, Signal::SIGTERM);
        let _ = leader.wait().await;

        while killpg(group, None).is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.0.map(|group| killpg(group, Signal::SIGKILL));
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the program's standard output. The error completes a sentence that begins with the program's name.
pub async fn output(program: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(arguments).env("LC_ALL", "C").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("cannot be started: {error}"))?;
    let mut group = Group(child.id().map(|pid| Pid::from_raw(pid.cast_signed())));
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let finished = async {
        let (stdout, stderr) = tokio::try_join!(read(stdout), read(stderr))?;
        io::Result::Ok((stdout, stderr, child.wait().await?))
    };
    let (stdout, stderr, status) = tokio::time::timeout(TIMEOUT, finished)
        .await
        .map_err(|_| format!("did not respond within {} s", TIMEOUT.as_secs()))?
        .map_err(|error| format!("cannot be read: {error}"))?;
    // Its id may be reused from now on.
    group.0 = None;
    if status.success() {
        return Ok(stdout);
    }
    let cause = stderr.lines().chain(stdout.lines()).map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    Err(format!("failed ({status}): {}", cause.chars().take(200).collect::<String>()))
}

/// Why an operator's command did not pass. The message completes a sentence that begins with the command's name.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// It was not started, or its end was not seen.
    #[error("cannot be run: {program}: {source}")]
    Io {
        /// The command's first word.
        program: String,
        /// The cause.
        source: io::Error,
    },
    /// It was stopped at its time limit.
    #[error("did not end within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The caller stopped it.
    #[error("was interrupted")]
    Interrupted,
    /// It ended without success.
    #[error("failed ({status}): {line:.200}")]
    Failed {
        /// How it ended.
        status: ExitStatus,
        /// The line of its output that most likely has the cause.
        line: String,
    },
}

/// Runs an operator's command with its output in the file `log`, and then kills what it has left behind.
///
/// At `timeout` or `interrupt` it gets SIGTERM first. `dcgmi` needs that to stop its tests, which run in a daemon.
pub async fn run_logged(
    words: &[String],
    log: &Path,
    timeout: Duration,
    interrupt: &CancellationToken,
) -> Result<(), CommandError> {
    let program = words.first().map_or("", String::as_str);
    let io_error = |source| CommandError::Io { program: program.to_owned(), source };
    let spawn = || {
        let file = std::fs::File::create(log)?;
        let mut command = Command::new(find(program, Path::new("")).unwrap_or_else(|| program.into()));
        command.args(words.iter().skip(1)).process_group(0);
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        command.spawn()
    };
    let mut child = spawn().map_err(io_error)?;

    let group = Group(child.id().map(|pid| Pid::from_raw(pid.cast_signed())));
    let ended = tokio::select! {
        status = child.wait() => status.map_err(io_error),
        () = tokio::time::sleep(timeout) => Err(CommandError::Timeout(timeout)),
        () = interrupt.cancelled() => Err(CommandError::Interrupted),
    };
    if ended.is_err() {
        let _ = tokio::time::timeout(STOP_TIME, group.terminate(&mut child)).await;
    }
    drop(group);

    let status = ended?;
    if status.success() {
        return Ok(());
    }

    // Diagnostic tools print a table, in which the last line is seldom the one that failed.
    let text = read(tokio::fs::File::open(log).await.ok()).await.unwrap_or_default();
    let failed = text.lines().find(|line| line.to_ascii_lowercase().contains("fail"));
    let line = failed.or_else(|| text.lines().rfind(|line| line.contains(char::is_alphanumeric)));
    let cause = line.unwrap_or("it printed nothing").split_whitespace().collect::<Vec<_>>().join(" ");
    Err(CommandError::Failed { status, line: cause.replace(char::is_control, "") })
}
