//! The entry server of a run, for `exec`, SSH and ports.
//!
//! A Landlock domain cannot be joined from outside, so the command's process leaves a placeholder in the finished
//! sandbox, which starts the server when the first client arrives. Either counts as one of the run's processes.

use super::{placeholder, sys};
use crate::command::variables::Variables;
use crate::local::{Network, folder};
use adapter_entry::{Entry, Listeners, Ranks};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, UnixAddr, bind, getsockopt, listen, socket, sockopt,
};
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd, RawFd};
use std::path::Path;
use std::time::Duration;

const DRAFT: &str = ".entry.sock";
/// The pause between attempts to start the server in a run that has used up its processes.
const FORK_INTERVAL: Duration = Duration::from_millis(100);

/// The server's socket before it is bound. The placeholder sleeps until the supervisor has dropped this.
pub(super) struct EntrySocket {
    socket: OwnedFd,
    gate: (PipeReader, PipeWriter),
}

impl EntrySocket {
    pub fn new() -> io::Result<Self> {
        let socket = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
        Ok(Self { socket, gate: io::pipe()? })
    }

    /// Binds the socket of the run `name`, in a folder that only the node can open.
    pub fn listen(self, name: &str) -> io::Result<()> {
        // A client that found the socket before it listens would be refused.
        let draft = Path::new(name).join(DRAFT);
        bind(self.socket.as_raw_fd(), &UnixAddr::new(&draft)?)?;
        listen(&self.socket, Backlog::MAXALLOWABLE)?;
        std::fs::rename(draft, Path::new(name).join(folder::ENTRY))
    }

    /// Call this in the command's process, just before the `exec`. If it fails, the run cannot be entered.
    pub fn leave_placeholder(&self, variables: &mut Variables, network: Network) -> io::Result<()> {
        let ranks = Ranks::prepare(variables).unwrap_or_else(|error| {
            eprintln!("causeway: causeway-ssh and causeway-mpirun are not available: {error}");
            None
        });

        let server = Server { socket: self.socket.try_clone()?, variables: variables.clone(), network, ranks };
        let kept = server.socket.as_raw_fd();
        placeholder::leave(&self.gate, &|| detach(kept), Box::new(move || server.start_on_first_use()))
    }
}

/// Gives up what the command loses at its `exec`, and what ties this process to the command.
fn detach(kept: RawFd) -> io::Result<()> {
    // It has a copy of the supervisor's memory, with credentials that the command does not get.
    nix::sys::prctl::set_dumpable(false)?;
    sys::close_others(kept)?;
    nix::unistd::setsid()?;
    let _ = nix::sys::prctl::set_name(c"causeway-entry");

    // The command keeps the capabilities of its user namespace only if it is root there.
    if !nix::unistd::geteuid().is_root() {
        sys::drop_capabilities()?;
    }
    Ok(SigSet::empty().thread_set_mask()?)
}

struct Server {
    socket: OwnedFd,
    variables: Variables,
    network: Network,
    ranks: Option<Ranks>,
}

impl Server {
    fn start_on_first_use(self) -> io::Result<()> {
        if !getsockopt(&self.socket, sockopt::AcceptConn)? {
            return Ok(());
        }

        // The other ranks connect to a port that only the server opens.
        if self.ranks.is_none() {
            while poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).is_err() {}
        }

        loop {
            match sys::fork() {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => return self.serve(),
                Err(_) => std::thread::sleep(FORK_INTERVAL),
            }
        }
    }

    fn serve(self) -> io::Result<()> {
        nix::unistd::setsid()?;

        let listeners =
            if self.network == Network::Host { Listeners::OwnedBy(visible_processes) } else { Listeners::Loopback };
        Entry::new(self.variables, std::env::current_dir()?, listeners).serve_blocking(self.socket.into(), self.ranks)
    }
}

/// The sandbox lets this process read the descriptors of the run's processes only.
fn visible_processes() -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}
