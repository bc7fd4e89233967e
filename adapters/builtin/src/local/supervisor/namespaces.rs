//! The namespaces that a supervisor enters before it forks its run, and the helper processes that they need.
//!
//! ```text
//! supervisor      IPC namespace; network namespace unless the pool has `host`; without root, user namespace as its root
//!   uplink        only for `outbound`: stays in the machine's network, and starts slirp4netns
//!   init          only without root: process 1 of the run's PID namespace
//!   main process  mount namespace; then its own user id, or a nested user namespace with the node's user id
//! ```
//!
//! Under root a run has its own user id, which already keeps it from seeing or signalling other processes. Without
//! root the PID namespace does that. The main process is the supervisor's child either way, and never process 1.

use super::uplink::Uplink;
use super::{block, sys};
use crate::local::Network;
use crate::local::firewall::OUTBOUND_GID;
use crate::local::pids::Descent;
use adapter_machine::SandboxOptions;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Gid, Pid, Uid, getegid, geteuid, getpid};
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd as _, AsRawFd as _};

/// The helper processes of one run. The default has none, for a machine without namespaces.
#[derive(Default)]
pub(super) struct Namespaces {
    /// Process 1 exits when the pipe is closed, also by the supervisor's death. The kernel then kills the rest.
    init: Option<(Pid, PipeWriter)>,
    uplink: Option<Uplink>,
}

impl Namespaces {
    /// Moves this process into new namespaces. Without root, its later children are in a new PID namespace.
    pub fn enter(network: Network, options: &SandboxOptions) -> io::Result<Self> {
        let root = geteuid().is_root();
        if !root {
            enter_user_namespace(Uid::from_raw(0), Gid::from_raw(0))?;
        }

        let mut entered = Self::with_network(network, options, root.then_some(OUTBOUND_GID))?;
        create(CloneFlags::CLONE_NEWIPC, "an IPC")?;
        if !root {
            entered.add_pid_namespace()?;
        }
        Ok(entered)
    }

    /// Moves this process into `network`, and into no other namespace. An `outbound` network's connections get the group
    /// `gid`, by which the machine's firewall knows them.
    pub fn with_network(network: Network, options: &SandboxOptions, gid: Option<u32>) -> io::Result<Self> {
        let mut entered = Self::default();
        if network == Network::Outbound {
            entered.uplink = Some(Uplink::fork(options, gid)?);
        }
        if network != Network::Host {
            create(CloneFlags::CLONE_NEWNET, "a network")?;
            sys::raise_loopback()?;
        }
        if let Some(uplink) = &mut entered.uplink {
            uplink.connect()?;
        }
        Ok(entered)
    }

    /// Puts this process's later children into a new PID namespace.
    pub fn add_pid_namespace(&mut self) -> io::Result<()> {
        create(CloneFlags::CLONE_NEWPID, "a PID")?;
        let (reader, writer) = io::pipe()?;
        let Some(pid) = sys::fork()? else { sys::exit_now(i32::from(init(&reader).is_err())) };
        self.init = Some((pid, writer));
        Ok(())
    }

    pub fn init(&self) -> Option<Pid> {
        self.init.as_ref().map(|(pid, _)| *pid)
    }

    pub fn uplink(&self) -> Option<Pid> {
        self.uplink.as_ref().map(Uplink::pid)
    }

    /// The supervisor's process id as its next child sees it: 0 from inside a PID namespace.
    pub fn parent_of_run(&self) -> Pid {
        if self.init.is_some() { Pid::from_raw(0) } else { getpid() }
    }

    /// Which descendants of the supervisor belong to the run. `packer` is the process that saves a checkpoint.
    pub fn descent(&self, packer: Option<Pid>) -> Descent<'static> {
        Descent::Except {
            supervisor: getpid().as_raw(),
            init: self.init().map(Pid::as_raw),
            helpers: [self.uplink(), packer].map(|helper| helper.map(Pid::as_raw)),
        }
    }

    /// Ends the PID namespace, and returns its process 1. Reaping that adds the orphans' resource usage to ours; it
    /// blocks until all processes in the namespace have been reaped.
    pub fn close(&mut self) -> Option<Pid> {
        self.init.take().map(|(pid, _)| pid)
    }
}

pub(super) fn create(flag: CloneFlags, kind: &str) -> io::Result<()> {
    unshare(flag).map_err(|error| io::Error::other(format!("cannot create {kind} namespace: {}", error.desc())))
}

/// Enters a new user namespace in which this process has these ids. Unless `uid` is 0, it loses its capabilities there
/// at the next exec.
pub(super) fn enter_user_namespace(uid: Uid, gid: Gid) -> io::Result<()> {
    let maps = [
        ("setgroups", "deny".to_owned()),
        ("uid_map", format!("{uid} {} 1", geteuid())),
        ("gid_map", format!("{gid} {} 1", getegid())),
    ];
    create(CloneFlags::CLONE_NEWUSER, "a user")?;
    maps.iter().try_for_each(|(file, text)| {
        std::fs::write(format!("/proc/self/{file}"), text)
            .map_err(|error| io::Error::other(format!("cannot write {file} of a user namespace: {error}")))
    })
}

/// Process 1: reaps orphans until `lifeline` is closed.
fn init(lifeline: &PipeReader) -> io::Result<()> {
    sys::close_all_but(lifeline.as_raw_fd())?;
    nix::sys::prctl::set_dumpable(false)?;
    let signals = block(Signal::SIGCHLD)?;
    loop {
        let mut fds = [lifeline.as_fd(), signals.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        while let Ok(Some(_)) = signals.read_signal() {}
        while !matches!(waitpid(None, Some(WaitPidFlag::WNOHANG)), Ok(WaitStatus::StillAlive) | Err(_)) {}
        if fds[0].any() == Some(true) {
            return Ok(());
        }
    }
}
