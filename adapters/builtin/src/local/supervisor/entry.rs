//! The entry server of a run, for `exec`, SSH and ports.
//!
//! A Landlock domain cannot be joined from outside, so the server is forked from the command's process, in the finished
//! sandbox. It counts as one of the run's processes, and costs no more than its fork until the first client arrives.

use super::sys;
use crate::command::variables::Variables;
use crate::local::{Network, folder};
use adapter_contract::role::RunRole;
use adapter_entry::{Entry, Listeners, Ranks};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, UnixAddr, bind, getsockopt, listen, socket, sockopt,
};
use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::Path;

const DRAFT: &str = ".entry.sock";

/// The server's socket before it is bound. The server sleeps until the supervisor has dropped this.
pub(super) struct EntrySocket {
    socket: OwnedFd,
    gate: PipeReader,
    _gate_writer: PipeWriter,
}

impl EntrySocket {
    pub fn new() -> io::Result<Self> {
        let socket = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
        let (gate, writer) = io::pipe()?;
        Ok(Self { socket, gate, _gate_writer: writer })
    }

    /// Binds the socket of the run `name`, in a folder that only the node can open.
    pub fn listen(self, name: &str) -> io::Result<()> {
        // A client that found the socket before it listens would be refused.
        let draft = Path::new(name).join(DRAFT);
        bind(self.socket.as_raw_fd(), &UnixAddr::new(&draft)?)?;
        listen(&self.socket, Backlog::MAXALLOWABLE)?;
        std::fs::rename(draft, Path::new(name).join(folder::ENTRY))
    }

    /// Call this just before the `exec`. It forks twice, because a command may wait for all its children.
    pub fn start_server(&self, role: &RunRole, variables: &mut Variables, network: Network) {
        let ranks = Ranks::prepare(variables).unwrap_or_else(|error| {
            eprintln!("causeway: causeway-ssh and causeway-mpirun are not available: {error}");
            None
        });

        match sys::fork() {
            Ok(Some(between)) => {
                let _ = nix::sys::wait::waitpid(between, None);
            }
            Ok(None) => {
                // The server has a copy of the supervisor's memory, with credentials that the command does not get.
                if nix::sys::prctl::set_dumpable(false).is_ok() && matches!(sys::fork(), Ok(None)) {
                    sys::exit_after(|| i32::from(self.serve(role, variables, network, ranks).is_err()));
                }
                sys::exit_now(0)
            }
            Err(_) => {}
        }
    }

    fn serve(&self, role: &RunRole, variables: &Variables, network: Network, ranks: Option<Ranks>) -> io::Result<()> {
        self.detach()?;

        // A socket that does not listen yet cannot be polled.
        io::stdin().read_to_end(&mut Vec::new())?;
        if !getsockopt(&self.socket, sockopt::AcceptConn)? {
            return Ok(());
        }

        // The other ranks connect to a port that is not open yet.
        if ranks.is_none() {
            while poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).is_err() {}
        }

        let listeners =
            if network == Network::Host { Listeners::OwnedBy(visible_processes) } else { Listeners::Loopback };
        let entry = Entry::new(role.clone(), variables.clone(), std::env::current_dir()?, listeners);
        entry.serve_blocking(self.socket.try_clone()?.into(), ranks)
    }

    /// Keeps only the socket, and the gate as the standard input.
    fn detach(&self) -> io::Result<()> {
        // The run ends when its logs are closed, and the supervisor's descriptors must not be reachable through /proc/self.
        nix::unistd::dup2_stdout(io::stdin())?;
        nix::unistd::dup2_stderr(io::stdin())?;
        nix::unistd::dup2_stdin(&self.gate)?;
        sys::close_others(self.socket.as_raw_fd())?;

        nix::unistd::setsid()?;
        let _ = nix::sys::prctl::set_name(c"causeway-entry");

        // The command loses the capabilities of its user namespace at the `exec`, unless it is root there.
        if !nix::unistd::geteuid().is_root() {
            sys::drop_capabilities()?;
        }
        Ok(SigSet::empty().thread_set_mask()?)
    }
}

/// The sandbox lets this process read the descriptors of the run's processes only.
pub(super) fn visible_processes() -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}
