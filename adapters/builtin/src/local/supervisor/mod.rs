//! The launcher, and the supervisor that it forks for each run. Both are single-threaded and event-driven, with no
//! async runtime.
//!
//! `main` is called before the program initializes anything else. It reads settings and then folder names from standard
//! input, a socket to the node, and exits when the node does. Supervisors keep running: see `run`.

mod child;
mod entry;
mod environment;
mod etc;
mod filter;
pub(crate) mod guest_view;
pub(crate) mod holder;
mod idmap;
mod image;
mod layers;
mod loader;
mod logs;
mod namespaces;
pub(crate) mod own_mounts;
mod pressure;
mod private;
mod root;
mod run;
mod sandbox;
mod scratch;
mod shared_inputs;
mod sys;
mod syscalls;
mod unlinked;
mod uplink;
mod view;
mod volumes;

use super::folder::{Notice, NoticeState};
use super::group::Controllers;
use super::{ImageOptions, Network, SandboxOptions, Warning};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The node's first message to the launcher. A worker that outlives an upgrade sends it to a newer program, so its
/// fields keep their names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LaunchSettings {
    pub cgroup_parent: String,
    pub read_paths: Vec<PathBuf>,
    pub isolation_required: bool,
    pub log_bytes_max: u64,
    pub processes_max: u32,
    pub time_limit_grace_ms: u64,
    /// The free space below which the region takes no work. It is 0 on a worker, whose disk is not the region's.
    #[serde(default)]
    pub region_free_bytes_min: u64,
    #[serde(default)]
    pub options: Confinement,
}

/// What runs may reach. The fields are those of [`super::LocalConfig`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Confinement {
    pub networks: BTreeMap<String, Network>,
    pub hidden_paths: Vec<PathBuf>,
    /// The `files` of every pool's fabric.
    pub fabric_files: Vec<PathBuf>,
    pub images: ImageOptions,
    pub sandbox: SandboxOptions,
}

/// The launcher's reply: how runs are isolated on this machine.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LaunchHello {
    /// Whether runs can be isolated from the node's files.
    pub isolates: bool,
    pub notes: Vec<String>,
    /// Isolation and limits that cannot be enforced for any run.
    pub gaps: Vec<Warning>,
    /// The same for runs in the machine's network only.
    pub host_network_gap: Option<Warning>,
    /// Whether runs get namespaces, which every network but `host` needs.
    pub namespaces: bool,
    /// Whether a run owns the files of its image, which it needs in order to be root there.
    #[serde(default)]
    pub owns_images: bool,
    /// Whether a run's folder can be an overlay of inputs that it shares.
    #[serde(default)]
    pub shares_inputs: bool,
}

/// The state that every supervisor inherits from the launcher.
struct Launch {
    settings: LaunchSettings,
    runs_dir: PathBuf,
    controllers: Controllers,
    sandbox: sandbox::Sandbox,
}

/// Entry of the hidden subcommand `run-supervisor RUNS_DIR`. Standard input is the socket to the node.
pub fn main(runs_dir: &Path) -> ExitCode {
    match launch(runs_dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("run-supervisor: {error}");
            ExitCode::FAILURE
        }
    }
}

fn launch(runs_dir: &Path) -> io::Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // Keep Ctrl-C at the node's terminal from reaching the launcher.
    let _ = nix::unistd::setsid();
    std::env::set_current_dir(runs_dir)?;
    adapter_files::space::delegate(runs_dir);
    // Cached here once for all supervisors.
    super::clock::boot_id();
    let signals = block(Signal::SIGCHLD)?;
    let mut lines = Lines::default();
    let Some(first) = lines.read_blocking(&mut socket)? else { return Ok(()) };
    let settings: LaunchSettings = serde_json::from_str(&first).map_err(io::Error::other)?;
    let controllers = Controllers::detect(&settings.cgroup_parent);
    let mut sandbox = sandbox::Sandbox::prepare(&settings, runs_dir);
    // The first copy is slow, and must not use up the lease of the first run.
    sandbox.etc.refresh();
    let supervisors = controllers.group_of(".supervisors");
    let mut notes = vec![controllers.describe()];
    notes.extend(sandbox.describe());
    if let Some(group) = &supervisors {
        // Leave the node's cgroup. Set no limits, since they would apply to all supervisors together.
        if group.create_unlimited(&controllers).and_then(|()| group.add(std::process::id() as i32)).is_err() {
            notes.push("supervisors stay in the node's control group".to_owned());
        }
    }
    sandbox.probe_template(runs_dir, supervisors.as_ref());
    let hello = LaunchHello {
        isolates: sandbox.isolates(),
        notes,
        gaps: [sandbox.namespaces_gap(), sandbox.proc_gap(), controllers.gap()].into_iter().flatten().collect(),
        host_network_gap: sandbox.abstract_sockets_gap(),
        namespaces: sandbox.has_namespaces(),
        owns_images: sandbox.shared_images.is_none(),
        shares_inputs: sandbox.can_share_inputs(runs_dir),
    };
    write_message(&mut socket, &hello)?;
    let mut launch = Launch { settings, runs_dir: runs_dir.to_owned(), controllers, sandbox };
    let mut living: BTreeMap<Pid, String> = BTreeMap::new();
    socket.set_nonblocking(true)?;
    loop {
        let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN), PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        let idle = launch.sandbox.etc.refresh_at.saturating_duration_since(std::time::Instant::now());
        match poll(&mut fds, PollTimeout::try_from(idle.as_millis() + 1).unwrap_or(PollTimeout::MAX)) {
            Ok(0) => launch.sandbox.refresh(),
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        while let Ok(Some(_)) = signals.read_signal() {}
        for name in reap(&mut living) {
            // The node may already have exited.
            let _ = write_message(&mut socket, &Notice { run: name, state: NoticeState::Gone });
        }
        let open = lines.fill(&mut socket)?;
        while let Some(name) = lines.next() {
            launch.sandbox.refresh();
            launch.sandbox.renew_template(runs_dir, supervisors.as_ref());
            match sys::fork() {
                Ok(Some(pid)) => {
                    living.insert(pid, name);
                }
                Ok(None) => {
                    drop((socket, signals, living));
                    run::main(&mut launch, &name);
                }
                Err(_) => write_message(&mut socket, &Notice { run: name, state: NoticeState::Gone })?,
            }
        }
        if !open {
            return Ok(());
        }
    }
}

/// Reaps exited supervisors and returns the run names of those that failed.
fn reap(living: &mut BTreeMap<Pid, String>) -> Vec<String> {
    let mut gone = Vec::new();
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, 0)) => {
                living.remove(&pid);
            }
            Ok(WaitStatus::Exited(pid, _) | WaitStatus::Signaled(pid, ..)) => gone.extend(living.remove(&pid)),
            Ok(WaitStatus::StillAlive) | Err(_) => return gone,
            Ok(_) => {}
        }
    }
}

/// Blocks a signal and returns a signalfd for it.
fn block(which: Signal) -> io::Result<SignalFd> {
    let mut set = SigSet::empty();
    set.add(which);
    set.thread_block()?;
    Ok(SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?)
}

fn write_message<T: Serialize>(socket: &mut UnixStream, value: &T) -> io::Result<()> {
    let mut line = serde_json::to_vec(value).map_err(io::Error::other)?;
    line.push(b'\n');
    let mut rest = &line[..];
    while !rest.is_empty() {
        match socket.write(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => rest = &rest[count..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)];
                poll(&mut fds, PollTimeout::NONE)?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A line buffer for a socket.
#[derive(Default)]
struct Lines {
    buffer: Vec<u8>,
}

impl Lines {
    fn next(&mut self) -> Option<String> {
        let end = self.buffer.iter().position(|byte| *byte == b'\n')?;
        let line = self.buffer.drain(..=end).take(end).collect();
        String::from_utf8(line).ok()
    }

    /// Reads the available data. Returns `false` at end of file.
    fn fill(&mut self, socket: &mut UnixStream) -> io::Result<bool> {
        let mut chunk = [0; 16 << 10];
        loop {
            match socket.read(&mut chunk) {
                Ok(0) => return Ok(false),
                Ok(count) => self.buffer.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(true),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    fn read_blocking(&mut self, socket: &mut UnixStream) -> io::Result<Option<String>> {
        let mut chunk = [0; 4 << 10];
        loop {
            if let Some(line) = self.next() {
                return Ok(Some(line));
            }
            match socket.read(&mut chunk)? {
                0 => return Ok(None),
                count => self.buffer.extend_from_slice(&chunk[..count]),
            }
        }
    }
}
