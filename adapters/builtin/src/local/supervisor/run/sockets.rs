//! Binds a run's sockets. Each is a file on the disk, which a command that ends at once never needs.

use super::Supervision;
use crate::local::clock;
use crate::local::folder::{self, Control, RunRecord};
use nix::sys::socket::{UnixAddr, bind};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

/// How long a command runs before it gets its sockets. The node's messages and streams wait for them.
const BIND_DELAY_MS: u64 = 100;

/// Whether the command is the run's only step.
fn binds_late(record: &RunRecord) -> bool {
    !record.is_slow_to_start() && record.options.uploads.is_empty() && record.options.checkpoint.is_none()
}

/// Creates the control socket of the run `name`.
pub(super) fn open_control(name: &str, record: &RunRecord) -> io::Result<UnixDatagram> {
    let control = UnixDatagram::unbound()?;
    control.set_nonblocking(true)?;

    if !binds_late(record) {
        bind_control(&control, name)?;
    }
    Ok(control)
}

fn bind_control(control: &UnixDatagram, name: &str) -> io::Result<()> {
    // Relative to the working directory (the runs folder), because socket paths are limited to 107 bytes.
    let address = UnixAddr::new(&Path::new(name).join(folder::CONTROL))?;
    Ok(bind(control.as_raw_fd(), &address)?)
}

/// Calls `attempt` once the time `due_ms` has come. Returns whether that has bound the socket.
fn bind_if_due(due_ms: &mut Option<u64>, now_ms: u64, attempt: impl FnOnce() -> io::Result<()>) -> io::Result<bool> {
    if due_ms.take_if(|at_ms| now_ms >= *at_ms).is_none() {
        return Ok(false);
    }

    match attempt() {
        // A socket takes an inode. A run that has used them up must be stopped, and not lose its supervisor.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            *due_ms = Some(now_ms + BIND_DELAY_MS);
            Ok(false)
        }
        bound => bound.map(|()| true),
    }
}

impl Supervision<'_> {
    /// Call this once the command has started.
    pub(super) fn schedule_sockets(&mut self) {
        if binds_late(&self.record) {
            self.bind_at_ms = Some(clock::boot_ms() + BIND_DELAY_MS);
        } else {
            self.bind_entry();
        }
    }

    pub(super) fn bind_sockets_if_due(&mut self) -> io::Result<()> {
        if !bind_if_due(&mut self.bind_at_ms, clock::boot_ms(), || bind_control(&self.control, self.name))? {
            return Ok(());
        }
        self.bind_entry();

        // The node writes these files before it sends to the socket, so no message is missed.
        if let Ok(until_ms) = folder::read_json::<u64>(&self.folder.path(folder::RENEWED)) {
            self.apply(Control::Renew { ttl_ms: until_ms.saturating_sub(clock::boot_ms()) });
        }
        if let Ok(cancel) = folder::read_json(&self.folder.path(folder::CANCEL)) {
            self.apply(cancel);
        }
        Ok(())
    }

    fn bind_entry(&mut self) {
        if let Some(Err(error)) = self.entry.take().map(|entry| entry.listen(self.name)) {
            self.logs.note(&format!("this run cannot be entered: {error}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::errno::Errno;

    #[test]
    fn a_socket_that_finds_no_inode_is_bound_later_and_other_errors_end_the_supervision() {
        let mut due_ms = Some(1_000);
        assert!(!bind_if_due(&mut due_ms, 1_000, || Err(Errno::ENOSPC.into())).unwrap());
        assert!(!bind_if_due(&mut due_ms, 1_001, || Ok(())).unwrap());
        assert!(bind_if_due(&mut due_ms, 1_000 + BIND_DELAY_MS, || Ok(())).unwrap());
        assert_eq!(due_ms, None);

        assert!(bind_if_due(&mut Some(0), 0, || Err(Errno::EACCES.into())).is_err());
    }
}
