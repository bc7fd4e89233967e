//! The first step of a run with an image. It comes before the run's namespaces and limits, and before its clock starts.
//!
//! A child process does the work. If its socket to the supervisor closes, it stops the engine and cleans up, so a
//! killed supervisor leaves nothing behind.

use crate::local::clock;
use crate::local::container::{Cancel, Image, Pull};
use crate::local::folder::Control;
use crate::local::supervisor::sys;
use adapter_contract::contract::RunRequest;
use cpi::reason::{Reason, ReasonCode};
use nix::poll::{PollFd, PollFlags, poll};
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::sync::Arc;
use std::time::Duration;

/// The engines wait for ever for a registry that stalls.
const PULL_HOURS_MAX: u64 = 4;
/// How long to wait for the child's result once it has begun to arrive, or for its clean-up after a cancellation.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Gets the image, while following the messages on `control`. If the lease has lapsed by then and the run would be
/// frozen, also waits for a renewal. The inner error is why the run cannot start.
pub(super) fn pull(
    pull: &Pull<'_>,
    request: &RunRequest,
    control: &UnixDatagram,
    lease_until_ms: &mut u64,
) -> io::Result<Result<Image, Reason>> {
    if clock::boot_ms() < *lease_until_ms
        && let Some(image) = pull.shared_by_array()
    {
        return Ok(Ok(image));
    }

    let (mut channel, theirs) = UnixStream::pair()?;
    let Some(child) = sys::fork()? else { sys::exit_after(|| i32::from(serve(pull, theirs).is_err())) };
    drop(theirs);
    channel.set_read_timeout(Some(EXIT_TIMEOUT))?;
    let deadline_ms = clock::boot_ms() + PULL_HOURS_MAX * 3_600_000;
    let (mut image, mut buffer) = (None, [0; 256]);
    let reason = 'waiting: loop {
        while let Ok(count) = control.recv(&mut buffer) {
            match serde_json::from_slice(&buffer[..count]) {
                Ok(Control::Renew { ttl_ms }) => *lease_until_ms = clock::boot_ms().saturating_add(ttl_ms),
                Ok(Control::Cancel { .. }) => break 'waiting Reason::new(ReasonCode::Cancelled, "before it began"),
                Ok(Control::Release | Control::Extend { .. }) | Err(_) => {}
            }
        }
        let now = clock::boot_ms();
        if let Some(image) = image.take_if(|_| !request.freeze_on_lapse || now < *lease_until_ms) {
            return Ok(Ok(image));
        }
        if now >= deadline_ms {
            break Reason::new(
                ReasonCode::TransferFailed,
                format!("the image was not ready after {PULL_HOURS_MAX} hours"),
            );
        }
        let sources = [control.as_fd()].into_iter().chain(image.is_none().then(|| channel.as_fd()));
        let mut fds: Vec<_> = sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        match poll(&mut fds, 60_000_u16) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        if fds.get(1).and_then(PollFd::any) == Some(true) {
            let mut reply = Vec::new();
            channel.read_to_end(&mut reply)?;
            let _ = nix::sys::wait::waitpid(child, None);
            match serde_json::from_slice::<Result<Image, Reason>>(&reply) {
                Ok(Ok(pulled)) => image = Some(pulled),
                Ok(Err(reason)) => break reason,
                Err(_) => break Reason::new(ReasonCode::Internal, "the process that pulls the image died"),
            }
        }
    };
    let _ = channel.shutdown(Shutdown::Write);
    let _ = io::copy(&mut channel, &mut io::sink());
    Ok(Err(reason))
}

fn serve(pull: &Pull<'_>, mut channel: UnixStream) -> io::Result<()> {
    sys::close_all_but(channel.as_raw_fd())?;
    let cancel = Arc::new(Cancel::default());
    let (mut lifeline, canceller) = (channel.try_clone()?, Arc::clone(&cancel));
    std::thread::Builder::new().spawn(move || {
        let _ = io::copy(&mut lifeline, &mut io::sink());
        canceller.cancel();
    })?;
    channel.write_all(&serde_json::to_vec(&pull.run(&cancel))?)
}
