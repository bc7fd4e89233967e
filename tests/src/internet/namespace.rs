//! Network namespaces that have no name, and live as long as a file descriptor or a process refers to them.

use anyhow::{Context as _, anyhow, ensure};
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(super) struct Namespace {
    handle: File,
}

impl Namespace {
    pub fn new() -> anyhow::Result<Self> {
        on_new_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET).context("creating a network namespace")?;
            Ok(Self { handle: File::open("/proc/thread-self/ns/net")? })
        })
    }

    /// The path by which other processes refer to it.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.handle.as_raw_fd()).into()
    }

    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path().display())).arg(program).stdin(Stdio::null());
        command
    }

    /// Runs a shell script, and returns its output.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
        let output = self.command(Path::new("sh")).args(["-ec", script]).output().context("starting nsenter")?;
        ensure!(output.status.success(), "`{script}`: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

/// Calls `work` in the namespace at `path`. The sockets, devices and threads that it creates stay there.
pub(super) fn within<T: Send>(path: &Path, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    on_new_thread(|| {
        setns(File::open(path)?, CloneFlags::CLONE_NEWNET).context("entering a network namespace")?;
        work()
    })
}

/// A network namespace is a property of a thread, so the caller's own does not change.
fn on_new_thread<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    std::thread::scope(|scope| scope.spawn(work).join()).map_err(|_| anyhow!("a namespace's thread panicked"))?
}
