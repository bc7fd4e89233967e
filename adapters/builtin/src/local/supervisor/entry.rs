//! The entry server of a run, for `exec`, SSH and ports.
//!
//! A Landlock domain cannot be joined from outside, so the server is forked from the command's process, in the finished
//! sandbox. It counts as one of the run's processes, and costs no more than its fork until the first client arrives.

use super::sys;
use crate::command::variables::Variables;
use crate::local::{Network, folder};
use adapter_entry::{Entry, Listeners, Ranks};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::UnixListener;
use std::path::Path;

/// Binds the socket of the run `name`, in a folder that only the node can open. A run without one cannot be entered.
pub(super) fn listen(name: &str) -> Option<UnixListener> {
    UnixListener::bind(Path::new(name).join(folder::ENTRY)).ok()
}

/// Starts the server. Call this just before the `exec`. It forks twice, because a command may wait for all its children.
pub(super) fn start(listener: &UnixListener, variables: &mut Variables, network: Network) {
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
                sys::exit_after(|| i32::from(serve(listener, variables, network, ranks).is_err()));
            }
            sys::exit_now(0)
        }
        Err(_) => {}
    }
}

fn serve(listener: &UnixListener, variables: &Variables, network: Network, ranks: Option<Ranks>) -> io::Result<()> {
    // The run ends when its logs are closed, and the supervisor's descriptors must not be reachable through /proc/self.
    nix::unistd::dup2_stdout(io::stdin())?;
    nix::unistd::dup2_stderr(io::stdin())?;
    sys::close_others(listener.as_raw_fd())?;
    nix::unistd::setsid()?;
    let _ = nix::sys::prctl::set_name(c"causeway-entry");
    // The command loses the capabilities of its user namespace at the `exec`, unless it is root there.
    if !nix::unistd::geteuid().is_root() {
        sys::drop_capabilities()?;
    }
    SigSet::empty().thread_set_mask()?;
    while ranks.is_none() && poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).is_err() {
    }
    let listeners = if network == Network::Host { Listeners::OwnedBy(visible_processes) } else { Listeners::Loopback };
    Entry::new(variables.clone(), std::env::current_dir()?, listeners).serve_blocking(listener.try_clone()?, ranks)
}

/// The sandbox lets this process read the descriptors of the run's processes only.
fn visible_processes() -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}
